//! The checks, and their verdicts.

use std::collections::BTreeMap;
use std::fmt;

use process_hub_core::id::ChildId;

/// One promise to users. The premises are the contracts of the manual's page on guarantees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Check {
    /// A message is handled at most once, by its child. A reply is the child's reply to that message, and a message
    /// that was refused is never handled. No premise.
    Calls,
    /// A node never runs two instances of one child. No premise.
    Local,
    /// A start that has succeeded has run, and a start that was refused never runs. No premise.
    Started,
    /// A node never lists or runs a start again after the node has removed or stopped that start. No premise.
    Undone,
    /// A state holds only operations that its child has handled, each once. An instance adopts one state at most, and
    /// merges no state twice. No premise.
    State,
    /// At rest, all nodes of a part give the same lookups. No premise.
    Agree,
    /// At rest, the lookups list exactly the instances that run. Only a successor that
    /// [awaits a state](crate::checks::Part::may_await_state) is not listed yet.
    Truth,
    /// At rest, each declared child has its copies, no other child runs, and no instance begins or ends. No premise.
    Rest,
    /// A node lists a successful start until the child is stopped. Premise: no node is forgotten.
    Listed,
    /// At rest, a child is declared if its start has succeeded, and not if its stop has succeeded. No key of its
    /// metadata has a value that a successful change has replaced. Premise: nodes lose their memory one at a time.
    Survives,
    /// After a stop has succeeded, no instance of the stopped start serves or begins on any node. Premise: that of
    /// [`Survives`](Self::Survives), and a quorum or a healthy network.
    Stopped,
    /// At most one instance of a child is active. Premise: a quorum or a healthy network, and a migration strategy
    /// under which copies do not overlap.
    Single,
    /// An instance begins only after its predecessor has ended. Premise: that of [`Single`](Self::Single), cold swap
    /// and no replicas.
    Cold,
    /// The tokens of a child's active instances only grow. Premise: a quorum.
    Tokens,
    /// A state never returns after the child has gone on without it. Premise: that of [`Single`](Self::Single), and
    /// handover.
    Fresh,
    /// A successor has all operations of its predecessor, unless the predecessor has failed or its node has crashed.
    /// Premise: a healthy network, and handover.
    Moved,
    /// Each message to a started child is handled, and each call gets its reply. Premise: only planned acts.
    Served,
    /// A monitor or a watch is answered once. A reason other than `Lost` comes after the end, and fits that end. At rest
    /// every watched end is reported. No premise; beside `SERVED`, only a leaver may report a running child as `Lost`.
    Monitors,
    /// Each accepted cast is handled or counted as dropped, unless a crash or a broken link can have taken the cast.
    /// Premise: a healthy network, or a history that shows when links may break.
    Counted,
    /// A cast that has reached a started child's mailbox is handled, and no message that a move or a start has delayed
    /// finds the mailbox full. Premise: only planned acts, and drivers that report room.
    Mailbox,
    /// No awaited message overtakes a cast that its sender's node had seen confirmed. Premise: only planned acts, and
    /// handover.
    Ordered,
    /// A state arrives with the belongings that were packed with it, though the marks of watches may have advanced.
    /// No premise.
    Whole,
}

impl Check {
    /// All checks.
    pub const ALL: &'static [Check] = {
        use Check::*;
        &[
            Calls, Local, Started, Undone, State, Agree, Truth, Rest, Monitors, Whole, Listed, Survives, Stopped,
            Single, Cold, Tokens, Fresh, Moved, Served, Counted, Mailbox, Ordered,
        ]
    };

    /// The checks without a premise.
    pub const ALWAYS: &'static [Check] = Self::ALL.split_at(10).0;

    /// The checks that judge each message by itself.
    pub(crate) const OF_MESSAGES: [Check; 4] = [Check::Served, Check::Counted, Check::Mailbox, Check::Ordered];

    /// The check's name in reports and in the manual.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Check::Calls => "CALLS",
            Check::Local => "LOCAL",
            Check::Started => "STARTED",
            Check::Undone => "UNDONE",
            Check::State => "STATE",
            Check::Agree => "AGREE",
            Check::Truth => "TRUTH",
            Check::Rest => "REST",
            Check::Listed => "LISTED",
            Check::Survives => "SURVIVES",
            Check::Stopped => "STOPPED",
            Check::Single => "SINGLE",
            Check::Cold => "COLD",
            Check::Tokens => "TOKENS",
            Check::Fresh => "FRESH",
            Check::Moved => "MOVED",
            Check::Served => "SERVED",
            Check::Monitors => "MONITORS",
            Check::Counted => "COUNTED",
            Check::Mailbox => "MAILBOX",
            Check::Ordered => "ORDERED",
            Check::Whole => "WHOLE",
        }
    }
}

/// A broken promise.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// The check that has failed.
    pub check: Check,
    /// The child concerned.
    pub child: ChildId,
    /// A sentence on the events that break the promise.
    pub text: String,
}

process_hub_core::debug_as_sentence!(Violation);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: child {}: {}", self.check.name(), self.child, self.text)
    }
}

impl std::error::Error for Violation {}

/// Counts the cases that each check judges, and keeps the first failure.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    /// The checks that are on.
    pub(crate) enabled: Vec<Check>,
    pub(crate) judged: BTreeMap<Check, u64>,
    /// The number of the present span of the history, and the first span that a check of messages judges.
    pub(crate) span: u64,
    first_spans: BTreeMap<Check, u64>,
    failure: Option<(Check, String)>,
}

impl Verdict {
    pub(crate) fn check(&mut self, check: Check, holds: bool, text: impl FnOnce() -> String) {
        if self.enabled.contains(&check) {
            *self.judged.entry(check).or_default() += 1;
            if !holds {
                self.failure.get_or_insert_with(|| (check, text()));
            }
        }
    }

    /// Whether a check of messages was on in `span`, if the check is on now.
    pub(crate) fn judges(&self, check: Check, span: u64) -> bool {
        self.first_spans.get(&check).is_none_or(|first| *first <= span)
    }

    /// Like [`Self::check`], for a message that was sent in `span`.
    pub(crate) fn check_message(&mut self, check: Check, span: u64, holds: bool, text: impl FnOnce() -> String) {
        if self.judges(check, span) {
            self.check(check, holds, text);
        }
    }

    /// Begins a span, and turns these checks on for the messages that are sent from now on.
    pub(crate) fn begin_span(&mut self, checks: impl Iterator<Item = Check>) {
        self.span += 1;
        for check in checks {
            if !self.enabled.contains(&check) {
                self.enabled.push(check);
                self.first_spans.insert(check, self.span);
            }
        }
    }

    /// Takes the first failure since the last call.
    pub(crate) fn take_failure(&mut self, child: &ChildId) -> Result<(), Violation> {
        self.failure
            .take()
            .map_or(Ok(()), |(check, text)| Err(Violation { check, child: child.clone(), text }))
    }
}
