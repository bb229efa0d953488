//! A hub's backlog: ranges of the registry, processed in bounded slices.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use crate::registry::{HostIx, Key, RangeStart, Registry};

/// One pass over a range of the registry, which applies `job` to each child in the range.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Pass {
    pub(crate) from: RangeStart,
    pub(crate) to: u64,
    pub(crate) job: Job,
}

/// The action to apply to each child in a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Job {
    /// Start or stop local instances so that they match the child's placement.
    Reconcile,
    /// Delete from the registry the rows that came from this member (host), and any other records that are already
    /// hidden from readers.
    Sweep(HostIx),
    /// Find the children whose starts a loss of members has interrupted.
    Suspect,
}

/// The hub's work queue. It records only where to look, not what has changed, so processing a child or range twice is
/// harmless.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Work {
    passes: VecDeque<Pass>,
    /// Children that must be reconciled again once the view is complete.
    awaiting_view: BTreeSet<Key>,
    /// `awaiting_view` has overflowed, so all children are reconciled.
    has_awaiting_overflow: bool,
    /// Children whose misplaced copies stay where they are until the view changes.
    misplaced: BTreeSet<Key>,
    has_misplaced_overflow: bool,
    /// The buckets with children that wait for a comparison, because this node is stale there.
    postponed_buckets: BTreeSet<usize>,
    /// Set while a locked hub stops its instances, which takes several steps. Instances whose sequence number is above
    /// this value are still to be stopped.
    pub(crate) lock_cursor: Option<u64>,
}

/// The most children tracked individually in `awaiting_view` or `misplaced`. After an overflow, all children are
/// reconciled.
const MAX_TRACKED_CHILDREN: usize = 4_096;

fn take_key_ranges(keys: &mut BTreeSet<Key>, many: &mut bool) -> Vec<(u64, u64)> {
    let keys = core::mem::take(keys);
    if core::mem::take(many) {
        return alloc::vec![(0, u64::MAX)];
    }
    keys.into_iter().map(|key| (key.hash, key.hash)).collect()
}

impl Work {
    pub(crate) fn is_empty(&self) -> bool {
        self.passes.is_empty()
    }

    /// Whether no work is queued or postponed.
    pub(crate) fn is_done(&self) -> bool {
        self.passes.is_empty() && self.postponed_buckets.is_empty()
    }

    /// Records that a child must be reconciled once this node is no longer stale for it.
    pub(crate) fn postpone(&mut self, key: &Key) {
        self.postponed_buckets.insert(Registry::bucket_of(key.hash));
    }

    pub(crate) fn resume_postponed(&mut self, is_stale: impl Fn(u64) -> bool) {
        let due = self
            .postponed_buckets
            .extract_if(.., |bucket| !is_stale(Registry::bucket_range(*bucket).0));
        let due: Vec<(u64, u64)> = due.map(Registry::bucket_range).collect();
        self.add_ranges(due, Job::Reconcile);
    }

    /// Records that a child must be reconciled once the view is complete.
    pub(crate) fn await_view(&mut self, key: &Key) {
        if self.awaiting_view.len() < MAX_TRACKED_CHILDREN {
            self.awaiting_view.insert(key.clone());
        } else if !self.awaiting_view.contains(key) {
            self.has_awaiting_overflow = true;
        }
    }

    /// Records that a child's misplaced copy stays where it is until all members have confirmed the next view.
    pub(crate) fn keep_misplaced(&mut self, key: &Key) {
        if self.misplaced.len() < MAX_TRACKED_CHILDREN {
            self.misplaced.insert(key.clone());
        } else if !self.misplaced.contains(key) {
            self.has_misplaced_overflow = true;
        }
    }

    /// Removes and returns the hash ranges of the children that were waiting for all members to confirm the view.
    pub(crate) fn take_awaiting_view(&mut self) -> Vec<(u64, u64)> {
        take_key_ranges(&mut self.awaiting_view, &mut self.has_awaiting_overflow)
    }

    /// Removes and returns the hash ranges of the children recorded by `keep_misplaced`. Called once all members have
    /// confirmed a view.
    pub(crate) fn take_misplaced(&mut self) -> Vec<(u64, u64)> {
        take_key_ranges(&mut self.misplaced, &mut self.has_misplaced_overflow)
    }

    pub(crate) fn add_ranges(&mut self, ranges: impl IntoIterator<Item = (u64, u64)>, job: Job) {
        self.passes.extend(
            ranges
                .into_iter()
                .map(|(from, to)| Pass { from: RangeStart::Hash(from), to, job }),
        );
    }

    /// Queues a pass over all children ahead of the others, in place of any earlier pass with this job.
    pub(crate) fn begin_with(&mut self, job: Job) {
        self.passes.retain(|pass| pass.job != job);
        self.passes.push_front(Pass { from: RangeStart::Hash(0), to: u64::MAX, job });
    }

    pub(crate) fn next_pass(&mut self) -> Option<Pass> {
        self.passes.pop_front()
    }

    /// Requeues an unfinished pass at the front, to continue after `key`.
    pub(crate) fn requeue_pass(&mut self, pass: Pass, key: Key) {
        self.passes.push_front(Pass { from: RangeStart::After(key), ..pass });
    }

    /// Drops the queued passes that would delete the instance records of `host`.
    pub(crate) fn cancel_sweeps(&mut self, host: HostIx) {
        self.passes.retain(|pass| pass.job != Job::Sweep(host));
    }

    pub(crate) fn reconcile_all(&mut self) {
        self.add_ranges([(0, u64::MAX)], Job::Reconcile);
    }
}
