//! The instances on this node that take the place of others, and do not serve yet.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use crate::id::{ChildId, Kind};
use crate::registry::Key;
use crate::time::Time;

/// A `start` or `begin_serving` in a move counts as slow after this time. The callback goes on.
pub(crate) const SLOW_CALLBACK: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Successors {
    all: BTreeMap<u64, Successor>,
    slow_at: BTreeSet<(Time, u64)>,
    slow: BTreeSet<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Successor {
    pub(super) key: Key,
    pub(super) kind: Kind,
    pub(super) origin: Origin,
    pace: Pace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Pace {
    /// The successor waits for its predecessor, or takes its state, which has a timeout.
    Waiting,
    Working {
        slow_at: Time,
    },
    Overdue,
}

/// Where a successor's predecessor ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Origin {
    OtherNode,
    /// The successor takes back a state that this node has kept.
    ThisNode,
}

impl Successors {
    /// Adds a successor whose `start` begins now.
    pub(super) fn add(&mut self, now: Time, sequence: u64, key: &Key, kind: &Kind) {
        let successor = Successor {
            key: key.clone(),
            kind: kind.clone(),
            origin: Origin::OtherNode,
            pace: Pace::Waiting,
        };
        self.all.insert(sequence, successor);
        self.callback_begins(now, sequence);
    }

    pub(super) fn contains(&self, sequence: u64) -> bool {
        self.all.contains_key(&sequence)
    }

    pub(super) fn remove(&mut self, sequence: u64) -> Option<Successor> {
        if self.all.is_empty() {
            return None;
        }

        self.callback_ends(sequence);
        self.slow.remove(&sequence);
        self.all.remove(&sequence)
    }

    pub(crate) fn set_origin(&mut self, sequence: u64, origin: Origin) {
        if let Some(successor) = self.all.get_mut(&sequence) {
            successor.origin = origin;
        }
    }

    pub(crate) fn callback_begins(&mut self, now: Time, sequence: u64) {
        self.callback_ends(sequence);
        if let Some(successor) = self.all.get_mut(&sequence) {
            successor.pace = Pace::Working { slow_at: now + SLOW_CALLBACK };
            self.slow_at.insert((now + SLOW_CALLBACK, sequence));
        }
    }

    /// A successor that was slow remains so until it serves, since its next callback may hang as well.
    pub(super) fn callback_ends(&mut self, sequence: u64) {
        let Some(successor) = self.all.get_mut(&sequence) else { return };
        if let Pace::Working { slow_at } = core::mem::replace(&mut successor.pace, Pace::Waiting) {
            self.slow_at.remove(&(slow_at, sequence));
        }
    }

    pub(super) fn runs_callback(&self, sequence: u64) -> bool {
        self.all.get(&sequence).is_some_and(|successor| successor.pace != Pace::Waiting)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.slow_at.first().map(|(at, _)| *at)
    }

    pub(super) fn next_slow(&mut self, now: Time) -> Option<&Successor> {
        let (_, sequence) = *self.slow_at.first().filter(|(at, _)| *at <= now)?;
        self.callback_ends(sequence);
        self.slow.insert(sequence);

        let successor = self.all.get_mut(&sequence)?;
        successor.pace = Pace::Overdue;
        Some(successor)
    }

    /// The successor's kind, if the successor is slow.
    pub(super) fn slow_kind(&self, sequence: u64) -> Option<&Kind> {
        self.all.get(self.slow.get(&sequence)?).map(|successor| &successor.kind)
    }

    /// The children of a kind that are slow to come from another node.
    pub(super) fn slow_children(&self, kind: &Kind) -> impl Iterator<Item = &Key> {
        let slow = self.slow.iter().filter_map(|sequence| self.all.get(sequence));
        slow.filter(move |successor| successor.kind == *kind && successor.origin == Origin::OtherNode)
            .map(|successor| &successor.key)
    }

    pub(super) fn slow_example(&self) -> Option<(&ChildId, usize)> {
        let oldest = self.all.get(self.slow.first()?)?;
        Some((&oldest.key.id, self.slow.len()))
    }

    /// The kind of each child that is moving here from another node.
    pub(super) fn arriving_kinds(&self) -> impl Iterator<Item = &Kind> {
        let arriving = self.all.values().filter(|successor| successor.origin == Origin::OtherNode);
        arriving.map(|successor| &successor.kind)
    }
}
