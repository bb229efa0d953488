//! Five checks of children that work long, and send from their own callbacks.
//!
//! The children and their operator fill in a [`History`], which [`judge`] reads after the run. Unlike a
//! `Checker`, these checks need times, and they look at all children at once.
//!
//! The premise is that of planned acts. So no check judges a case that overlaps one of [`History::partitions`].

mod accounted;
mod belongings;
mod history;
mod kept;
mod outages;
mod pauses;
mod readiness;
mod successors;
mod tests;
mod truthful;
mod unblocked;

use std::collections::BTreeMap;
use std::fmt;

pub use history::*;

/// One promise to the users of busy children.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// Nothing vanishes: all that was accepted is done, refused to its sender, or in an account.
    Accounted,
    /// Nothing waits for itself: a leave or a request takes only the time that the children's own work needs.
    Unblocked,
    /// Nothing is reported that did not happen.
    Truthful,
    /// An outage of successors costs no state, disturbs few children, and leaves no trace.
    Harmless,
    /// While one member stays, planned acts lose no state that could be snapshotted.
    Kept,
}

/// The sort of case that a check judges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Messages,
    Casts,
    States,
    Callbacks,
    Tasks,
    Timers,
    Watches,
    Subscriptions,
    Leaves,
    Requests,
    Idleness,
    Order,
    Successors,
    Readiness,
    Pauses,
    Tries,
    Places,
}

/// A promise, applied to one subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic(pub Promise, pub Subject);

impl Topic {
    /// All topics that [`judge`] judges.
    pub const ALL: &'static [Topic] = {
        use Promise::*;
        use Subject::{Readiness, *};
        &[
            Topic(Accounted, Messages),
            Topic(Accounted, Casts),
            Topic(Accounted, Order),
            Topic(Accounted, States),
            Topic(Accounted, Leaves),
            Topic(Accounted, Callbacks),
            Topic(Accounted, Tasks),
            Topic(Accounted, Timers),
            Topic(Accounted, Watches),
            Topic(Accounted, Subscriptions),
            Topic(Unblocked, Leaves),
            Topic(Unblocked, Requests),
            Topic(Truthful, Timers),
            Topic(Truthful, Watches),
            Topic(Truthful, Subscriptions),
            Topic(Truthful, Leaves),
            Topic(Truthful, Idleness),
            Topic(Truthful, Successors),
            Topic(Truthful, Readiness),
            Topic(Harmless, States),
            Topic(Harmless, Pauses),
            Topic(Harmless, Tries),
            Topic(Harmless, Readiness),
            Topic(Harmless, Places),
            Topic(Kept, States),
            Topic(Kept, Casts),
        ]
    };
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let promise = format!("{:?}", self.0).to_uppercase();
        let subject = format!("{:?}", self.1).to_lowercase();
        write!(f, "{promise}.{subject}")
    }
}

/// The result of [`judge`].
#[derive(Debug, Default)]
pub struct Report {
    judged: BTreeMap<Topic, u64>,
    /// The first violation of each rule, by the rule's topic and place in the source.
    violations: BTreeMap<(Topic, u32), String>,
}

impl Report {
    /// How many cases of this topic the history had.
    #[must_use]
    pub fn judged(&self, topic: Topic) -> u64 {
        self.judged.get(&topic).copied().unwrap_or(0)
    }

    /// The first violation of each rule that was broken.
    pub fn violations(&self) -> impl Iterator<Item = (Topic, &str)> {
        self.violations.iter().map(|((topic, _), text)| (*topic, text.as_str()))
    }

    #[track_caller]
    fn check(&mut self, topic: Topic, holds: bool, text: impl FnOnce() -> String) {
        *self.judged.entry(topic).or_default() += 1;
        if !holds {
            let rule = std::panic::Location::caller().line();
            self.violations.entry((topic, rule)).or_insert_with(text);
        }
    }
}

/// Judges a run in which the children have finished their work, or their nodes have left.
#[must_use]
pub fn judge(history: &History) -> Report {
    let mut report = Report::default();
    accounted::judge(history, &mut report);
    unblocked::judge(history, &mut report);
    truthful::judge(history, &mut report);
    belongings::judge(history, &mut report);
    kept::judge(history, &mut report);
    outages::judge(history, &mut report);
    readiness::judge(history, &mut report);
    report
}
