//! Counts the situations that runs have tested.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde_json::Value;

use crate::world::{World, lock};

/// A situation that `Simulation::require` can ask for. Apart from marks, only those count that
/// occur after the scenario has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Reached {
    /// A child becomes active on another node, because its owner is lost or cut off.
    Takeover,
    /// An instance ends because its child has moved.
    Move,
    /// An instance resumes after it was frozen for a move.
    AbortedMove,
    /// A node loses its quorum.
    Lock,
    /// A call through the [`Cluster`](crate::Cluster), such as `call` or `ask`, gets a reply that is no `Err`.
    Success,
    /// A child, a host or the scenario reaches this [mark](process_hub_typed::mark).
    Mark(&'static str),
    /// A child's call to a child fails, and was certainly not handled.
    RefusedCall,
    /// A child's call to a child fails, and may have been handled.
    UncertainCall,
}

impl Reached {
    pub(crate) fn advice(self) -> &'static str {
        match self {
            Self::Takeover => "start children before the faults, allow crashes or partitions, or run more seeds",
            Self::Move => "start children before the faults, allow `Fault::Migration`, or run more seeds",
            Self::AbortedMove => "give the hub handover, allow `Fault::AbortedMove`, or run more seeds",
            Self::Lock => "give the hub a quorum, allow `Fault::Partition`, or run more seeds",
            Self::Mark(_) => {
                "check the mark's spelling and the scenario's calls, and take deadlines from `cluster.wall_clock()`"
            }
            Self::RefusedCall | Self::UncertainCall => {
                "let children call each other during the faults, allow `Fault::FailedCall`, or run more seeds"
            }
            Self::Success => "check the scenario's calls, and take its deadlines from `cluster.wall_clock()`",
        }
    }
}

/// The plural, as in a summary.
impl fmt::Display for Reached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Takeover => "takeovers",
            Self::Move => "moves",
            Self::AbortedMove => "aborted moves",
            Self::Lock => "locks",
            Self::Success => "successful calls",
            Self::RefusedCall => "refused calls between children",
            Self::UncertainCall => "uncertain calls between children",
            Self::Mark(mark) => return write!(f, "visits to the mark {mark:?}"),
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Coverage(BTreeMap<Reached, u64>);

impl Coverage {
    pub(crate) fn add(&mut self, reached: Reached, count: u64) {
        *self.0.entry(reached).or_default() += count;
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (reached, count) in other.0 {
            self.add(reached, count);
        }
    }

    pub(crate) fn count(&self, reached: Reached) -> u64 {
        self.0.get(&reached).copied().unwrap_or(0)
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [Reached::Takeover, Reached::Move, Reached::AbortedMove, Reached::Lock, Reached::Success];
        f.write_str(&all.map(|it| format!("{} {it}", self.count(it))).join(", "))?;

        let refused = self.count(Reached::RefusedCall);
        let uncertain = self.count(Reached::UncertainCall);
        write!(f, ", and between children {refused} refused and {uncertain} uncertain calls")
    }
}

impl World {
    pub(crate) fn count(&self, reached: Reached) {
        lock(&self.log).coverage.add(reached, 1);
    }

    pub(crate) fn count_reply(&self, reply: &impl Serialize) {
        if !serde_json::to_value(reply).is_ok_and(|reply| is_error(&reply)) {
            self.count(Reached::Success);
        }
    }
}

/// Whether a reply is an `Err`, also inside a variant of the child's reply type.
fn is_error(reply: &Value) -> bool {
    reply
        .as_object()
        .is_some_and(|it| it.len() == 1 && it.iter().any(|(name, inner)| name == "Err" || is_error(inner)))
}
