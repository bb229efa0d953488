//! Tombstones: the recently removed starts of jobs (children that can finish for good). A node that starts such a job
//! again broadcasts those removals along with the new start.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use crate::registry::{Dot, Key, Registry, Row};
use crate::time::Time;

/// How long a tombstone is kept. By then, any member that has missed the removal has been dropped from the hub.
const TOMBSTONE_TTL: Duration = Duration::from_secs(60);
const MAX_TOMBSTONES: usize = 4_096;
/// The maximum number of tombstones that are broadcast with the next start of a job, that is, of a child that is not
/// permanent.
const MAX_TOMBSTONES_PER_START: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Tombstones {
    starts: BTreeMap<Key, Vec<(Time, Dot)>>,
    order: VecDeque<(Time, Key)>,
}

impl Tombstones {
    pub(crate) fn add(&mut self, key: &Key, dot: Dot, now: Time) {
        if self.order.len() >= MAX_TOMBSTONES {
            self.drop_oldest();
        }
        self.starts.entry(key.clone()).or_default().push((now, dot));
        self.order.push_back((now, key.clone()));
    }

    /// The removed starts of a child, the oldest first.
    fn of(&self, key: &Key) -> impl DoubleEndedIterator<Item = Dot> {
        self.starts.get(key).into_iter().flatten().map(|(_, dot)| *dot)
    }

    /// The removed starts of a child that some node may still run. They are broadcast with a new start: a node that
    /// missed their stop would treat the new start as concurrent, and remove it when the old instance finishes. They
    /// are found in the rows and, for a job that left no row here, in the tombstones.
    pub(crate) fn recently_removed(&self, registry: &Registry, key: &Key) -> SmallVec<Dot, 1> {
        let record = registry.record(key);
        let run = record.map_or(&[][..], |record| record.rows()).iter().map(Row::dot);
        let jobs = self.of(key).rev().take(MAX_TOMBSTONES_PER_START);
        let mut removed = SmallVec::new();
        for dot in run.chain(jobs) {
            // Stopping a start that is still declared, or not seen yet, would end a child that should run.
            let is_declared = record.is_some_and(|record| record.has(dot));
            if registry.context().covers(dot) && !is_declared && !removed.contains(&dot) {
                removed.push(dot);
            }
        }

        removed
    }

    /// Drops the tombstones that `is_kept` rejects, so that the indices of the incarnations that issued those starts
    /// can be reused.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(Dot) -> bool) {
        self.starts.retain(|_, removed| {
            removed.retain(|(_, dot)| is_kept(*dot));
            !removed.is_empty()
        });
    }

    pub(crate) fn expire(&mut self, now: Time) {
        while self.order.front().is_some_and(|(at, _)| *at + TOMBSTONE_TTL <= now) {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        let Some((at, key)) = self.order.pop_front() else { return };
        let Some(removed) = self.starts.get_mut(&key) else { return };
        removed.retain(|(since, _)| *since > at);
        if removed.is_empty() {
            self.starts.remove(&key);
        }
    }
}
