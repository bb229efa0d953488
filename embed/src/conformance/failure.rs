//! The report of a failed run.

use core::fmt;
use std::string::{String, ToString};
use std::vec::Vec;

use process_hub_core::status::{Awaited, BreachKind};
use process_hub_history::checks::Check;

use super::CASE_ENV_VAR;
use super::case::{Act, CHILD_NAMES, Case};

/// The rule that a driver or a child has broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rule {
    /// The core lists a mistake in [`Node::breaches`](process_hub_core::Node::breaches).
    Breach(BreachKind),
    /// The core lists an effect in [`Node::overdue`](process_hub_core::Node::overdue).
    Overdue(Awaited),
    /// The history breaks a guarantee.
    Check(Check),
    /// The hub was opened without `Input::Disk`.
    NoDisk,
    /// The driver has confirmed a write that is not on the disk.
    ConfirmedEarly,
    /// An instance that should serve does not.
    NotServing,
    /// A standby or a frozen instance has handled a message.
    NotFrozen,
    /// The driver asks for turns without end, or does not read its sockets.
    BusyLoop,
    /// The cluster does not come to rest, although all faults have ended.
    Stuck,
    /// The driver has panicked or returned an error, or the text of the case is invalid.
    Error,
    /// A joining node has lost its only peer before the registry arrived, and has founded a cluster.
    SecondCluster,
    /// A move, or an aborted move, has changed a child's [`Scenario::state`](super::Scenario::state).
    StateChanged,
    /// A method of your [`Scenario`](super::Scenario), or a check of your [`Loop`](super::Loop), has returned an error.
    Scenario,
    /// One of your children has failed to start, to save, or to load a saved state.
    Child,
    /// Your [`Loop`](super::Loop) sleeps although its node needs a pump, or its own timer is due.
    Overslept,
    /// Your [`Loop`](super::Loop) exits before its node has left.
    ExitedEarly,
}

/// A rule, and a sentence on how it was broken.
pub(super) type BrokenRule = (Rule, String);

/// A run has broken a rule. `Display` and `Debug` both show the run, and how to repeat it.
#[derive(Clone, PartialEq, Eq)]
pub struct Failure {
    broken: BrokenRule,
    seed: u64,
    pub(super) acts: Vec<Act>,
    story: Vec<String>,
    /// Whether a second run of the case has ended differently.
    pub(super) is_erratic: bool,
}

impl Failure {
    pub(super) fn new(broken: BrokenRule, case: &Case, story: Vec<String>) -> Self {
        Self { broken, seed: case.seed, acts: case.acts.clone(), story, is_erratic: false }
    }

    /// Whether both runs fail in the same way. All of a user's checks and panics share a rule, so their words decide.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let is_users = matches!(self.rule(), Rule::Scenario | Rule::Child | Rule::Error);
        self.rule() == other.rule() && (!is_users || self.fixed_words().eq(other.fixed_words()))
    }

    /// The words of the text without those that vary from run to run: quoted messages, children, nodes and numbers.
    fn fixed_words(&self) -> impl Iterator<Item = &str> {
        let unquoted = self.broken.1.split('`').step_by(2);
        let words = unquoted.flat_map(|text| text.split(|c: char| !c.is_alphanumeric()));
        words.filter(|word| !word.is_empty() && !word.contains(char::is_numeric) && !CHILD_NAMES.contains(word))
    }

    /// The broken rule.
    #[must_use]
    pub fn rule(&self) -> Rule {
        self.broken.0
    }

    /// The run as one word, for [`Conformance::case`](super::Conformance::case).
    #[must_use]
    pub fn case(&self) -> String {
        Case { seed: self.seed, acts: self.acts.clone() }.to_string()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (rule, text) = &self.broken;
        write!(f, "{rule:?}: {text}")?;
        if self.story.is_empty() {
            return Ok(());
        }

        writeln!(f, "\n")?;
        self.story.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        if self.is_erratic {
            let causes = "the order of a `HashMap`, a real clock, random numbers, or a value that outlives a run";
            writeln!(f, "\nA second run of this case went differently. Look in your code for {causes}.")?;
        }
        write!(f, "\nTo repeat this run: {CASE_ENV_VAR}={} cargo test", self.case())?;

        // The test harness names each thread after its test.
        std::thread::current()
            .name()
            .filter(|name| *name != "main")
            .map_or(Ok(()), |test| write!(f, " {test}"))
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl core::error::Error for Failure {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_different_checks_are_not_alike() {
        let failure = |text: &str| Failure::new((Rule::Scenario, text.into()), &Case::draw(0), Vec::new());
        let first = failure("the call `join` to ann on n1: the score is 3");
        assert!(first.is_like(&failure("the call `goal` to bob on n2: the score is 14")));
        assert!(!first.is_like(&failure("the call `join` to ann on n1: the room is empty")));
    }
}
