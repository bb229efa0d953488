//! Open starts, stops and get-or-starts. Each has one deadline and gets exactly one answer.
//!
//! Requests decide what to declare and remove. `coordinator/requests.rs` makes those changes, and broadcasts them.

mod answer;
mod copies;
pub(crate) mod finishing;
mod get_or_start;
mod jobs;
mod metadata;
mod open;
mod start;
mod stop;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::id::{ChildId, NodeId, Pid, RequestId};
use crate::registry::{Dot, Key};
use crate::request::{ChildFailure, OnFailure};
use crate::site::Site;
use crate::time::Time;
pub(crate) use get_or_start::GetOrStarts;
pub(crate) use metadata::MetadataChanges;
use open::{OpenRequest, Outcome, StartRequest, StopRequest, StopSlot};

pub(crate) type RequestNumber = u64;

/// The receiver of the reply to a start, a stop or a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Caller {
    /// A request that was submitted by the driver.
    Driver(RequestId),
    /// The get-or-start, or forwarded start, with this number in [`GetOrStarts`].
    GetOrStart(u64),
}

impl Site {
    /// Whether this node has issued the start.
    pub(crate) fn is_own_start(&self, dot: Dot) -> bool {
        let origin = self.registry.origin_of(dot);
        origin.boot == self.presence().start_boot() && origin.node == self.me.node
    }
}

/// The work that the first unprocessed request needs next.
pub(crate) enum SliceKind {
    /// Check that none of its children exists.
    Check,
    Start,
    Stop,
}

/// A change that an open request has made.
pub(crate) enum IssuedChange<'a> {
    Start(&'a ChildId, Dot),
    Stop(&'a ChildId, &'a [Dot]),
}

/// All open start and stop requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Requests {
    next_number: RequestNumber,
    open: BTreeMap<RequestNumber, OpenRequest>,
    deadlines: BTreeSet<(Time, RequestNumber)>,
    /// The requests with unprocessed children, in arrival order.
    unprocessed: VecDeque<RequestNumber>,
    /// For each start of this node that a request waits for, by the counter in the start's id: the request's number,
    /// and the child's index in its `slots`.
    start_waiters: BTreeMap<u64, (RequestNumber, usize)>,
    /// Like `start_waiters`, for the starts that look stopped, but may be jobs that have finished.
    uncertain_starts: BTreeMap<u64, (RequestNumber, usize)>,
    /// The counters of this node's starts that were answered with `Superseded`, but are still declared and have not
    /// come up.
    superseded: BTreeSet<u64>,
    /// For each child, the stop requests that wait for its instances to leave the registry, each with the child's index
    /// in its `slots`.
    stop_waiters: BTreeMap<Key, SmallVec<(RequestNumber, usize), 1>>,
    /// The requests that have changed, and may be ready for an answer.
    touched: BTreeSet<RequestNumber>,
    /// The requests that wait only for acknowledgements, by the operation to be acknowledged.
    unacked: BTreeSet<(u64, RequestNumber)>,
}

impl Requests {
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    fn insert(&mut self, open: OpenRequest) -> RequestNumber {
        self.next_number += 1;
        self.deadlines.insert((open.deadline(), self.next_number));
        if open.has_work() {
            self.unprocessed.push_back(self.next_number);
        }

        self.open.insert(self.next_number, open);
        self.touched.insert(self.next_number);
        self.next_number
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub(crate) fn next_expired(&self, now: Time) -> Option<RequestNumber> {
        self.deadlines.first().filter(|(at, _)| *at <= now).map(|(_, number)| *number)
    }

    /// Like [`Requests::insert`], but the request is processed before all others.
    fn insert_at_front(&mut self, open: OpenRequest) -> RequestNumber {
        let number = self.insert(open);
        if self.unprocessed.back() == Some(&number) {
            self.unprocessed.pop_back();
            self.unprocessed.push_front(number);
        }
        number
    }

    /// Whether this request is a rollback that still has starts to remove.
    pub(crate) fn is_rolling_back(&self, number: RequestNumber) -> bool {
        self.open
            .get(&number)
            .is_some_and(|open| matches!(open, OpenRequest::Stop(stop) if stop.is_rollback) && open.has_work())
    }

    fn next_unprocessed(&self) -> Option<RequestNumber> {
        self.unprocessed.front().copied()
    }

    /// The first request with unprocessed children, and the work that it needs.
    pub(crate) fn next_slice(&self) -> Option<(RequestNumber, SliceKind)> {
        let number = self.next_unprocessed()?;
        invariant!(
            self.open.get(&number).is_some_and(OpenRequest::has_work),
            "request {number} is queued, but has no work"
        );

        match self.open.get(&number)? {
            OpenRequest::Start(start) if start.existence_checked_count.is_some() => Some((number, SliceKind::Check)),
            OpenRequest::Start(_) => Some((number, SliceKind::Start)),
            OpenRequest::Stop(_) => Some((number, SliceKind::Stop)),
        }
    }

    /// The ids of all starts that open requests refer to.
    pub(crate) fn dots(&self) -> impl Iterator<Item = Dot> {
        self.open.values().flat_map(|open| {
            let (start, stop) = match open {
                OpenRequest::Start(start) => (Some(start), None),
                OpenRequest::Stop(stop) => (None, Some(stop)),
            };
            let started = start.into_iter().flat_map(|start| start.dots().map(|(_, dot)| dot));
            let to_undo = stop.into_iter().flat_map(|stop| stop.todo.iter().filter_map(|(_, dot)| *dot));
            let stopped = stop
                .into_iter()
                .flat_map(|stop| &stop.slots)
                .flat_map(|slot| slot.dots.iter().copied());
            started.chain(to_undo).chain(stopped)
        })
    }

    /// Lists the changes of up to `most` children of the open requests, from a request number and child index on.
    /// Returns the position at which to continue, if any children may remain.
    pub(crate) fn list_changes(
        &self,
        (first, from): (RequestNumber, usize),
        mut most: usize,
        mut each: impl FnMut(IssuedChange<'_>),
    ) -> Option<(RequestNumber, usize)> {
        for (number, open) in self.open.range(first..) {
            let at = if *number == first { from } else { 0 };
            let looked = match open {
                OpenRequest::Start(start) => {
                    let slots = start.slots.iter().skip(at).take(most);
                    slots
                        .clone()
                        .filter_map(|(id, dot, _)| Some(IssuedChange::Start(id, (*dot)?)))
                        .for_each(&mut each);
                    slots.len()
                }
                OpenRequest::Stop(stop) => {
                    let slots = stop.slots.iter().skip(at).take(most);
                    let found = slots.clone().filter(|slot| !slot.dots.is_empty());
                    for slot in found {
                        each(IssuedChange::Stop(&slot.id, &slot.dots));
                    }
                    slots.len()
                }
            };

            most -= looked;
            if most == 0 {
                return Some((*number, at + looked));
            }
        }

        None
    }

    /// Records that all children of a request have been processed.
    fn finish_processing(&mut self, number: RequestNumber) {
        self.dequeue(number);
        self.touched.insert(number);
    }

    fn dequeue(&mut self, number: RequestNumber) {
        if self.unprocessed.front() == Some(&number) {
            self.unprocessed.pop_front();
        } else {
            self.unprocessed.retain(|busy| *busy != number);
        }
    }

    /// Records the outcome of a start. Returns whether a request waited for it.
    fn resolve_start(&mut self, site: &Site, dot: Dot, outcome: impl FnOnce() -> Outcome) -> bool {
        if !site.is_own_start(dot) {
            return false;
        }
        let Some((number, at)) = self.start_waiters.remove(&dot.counter()) else { return false };

        if let Some(OpenRequest::Start(start)) = self.open.get_mut(&number) {
            start.resolve(at, outcome());
            if start.is_resolved() {
                self.touched.insert(number);
            }
        }

        true
    }

    /// Records that `node` failed to start its copy of a local start.
    fn record_failure(&mut self, counter: u64, node: NodeId, why: ChildFailure) {
        let Some((at, start)) = self.start_of(counter) else { return };
        let failed = start.failed_copies.entry(at).or_default();
        match failed.iter_mut().find(|(other, _)| *other == node) {
            Some((_, known)) => *known = why,
            None => failed.push((node, why)),
        }
    }

    /// The nodes that failed to start their copies of a local start, with the reasons.
    fn failed_copies(&self, counter: u64) -> &[(NodeId, ChildFailure)] {
        let Some((number, at)) = self.start_waiters.get(&counter) else { return &[] };
        let Some(OpenRequest::Start(start)) = self.open.get(number) else { return &[] };
        start.failed_copies.get(at).map_or(&[], Vec::as_slice)
    }

    /// Clears the recorded failures of copies that have since come up.
    fn clear_failures(&mut self, counter: u64, up: &[Pid]) {
        let Some((at, start)) = self.start_of(counter) else { return };
        if let Some(failed) = start.failed_copies.get_mut(&at) {
            failed.retain(|(node, _)| !up.iter().any(|pid| pid.node == *node));
            if failed.is_empty() {
                start.failed_copies.remove(&at);
            }
        }
    }

    fn start_of(&mut self, counter: u64) -> Option<(usize, &mut StartRequest)> {
        let (number, at) = *self.start_waiters.get(&counter)?;
        match self.open.get_mut(&number)? {
            OpenRequest::Start(start) => Some((at, start)),
            OpenRequest::Stop(_) => None,
        }
    }

    /// Applies `change` to every open request, and reindexes those that wait for acknowledgements.
    fn edit_all(&mut self, change: impl FnMut(&mut OpenRequest)) {
        self.open.values_mut().for_each(change);
        let open = &self.open;
        let unacked = core::mem::take(&mut self.unacked).into_iter();
        self.unacked = unacked
            .filter_map(|(_, number)| Some((open.get(&number)?.op(), number)))
            .collect();
    }

    /// Makes the open starts wait for operation `op`, which broadcasts them again.
    pub(crate) fn await_rebroadcast(&mut self, op: u64) {
        self.edit_all(|open| {
            if let OpenRequest::Start(start) = open {
                start.op = op;
            }
        });
    }

    /// Whether any open request is a rollback, or a start that is rolled back on failure.
    pub(crate) fn may_roll_back(&self) -> bool {
        self.open.values().any(|open| match open {
            OpenRequest::Start(start) => start.on_failure == OnFailure::Rollback,
            OpenRequest::Stop(stop) => stop.is_rollback,
        })
    }

    /// Whether any start request is waiting for one of its children to come up.
    pub(crate) fn awaits_starts(&self) -> bool {
        !self.start_waiters.is_empty()
    }

    /// The stop requests that wait for a child's instances to leave the registry, each with the child's index in its
    /// `slots`.
    fn stops_of(&self, key: &Key) -> SmallVec<(RequestNumber, usize), 1> {
        self.stop_waiters.get(key).cloned().unwrap_or_default()
    }

    /// Records that a request now waits only for acknowledgements.
    fn await_ack(&mut self, number: RequestNumber) {
        if let Some(open) = self.open.get(&number) {
            self.unacked.insert((open.op(), number));
        }
    }

    /// Wakes the requests that wait for an operation after `from` and up to `upto`, which a member has just
    /// acknowledged.
    pub(crate) fn wake_acked(&mut self, from: u64, upto: u64) {
        let these: Vec<(u64, RequestNumber)> = self
            .unacked
            .range((from.saturating_add(1), 0)..(upto.saturating_add(1), 0))
            .copied()
            .collect();

        for waiting in these {
            self.unacked.remove(&waiting);
            self.touched.insert(waiting.1);
        }
    }

    /// Wakes all requests that wait for acknowledgements, since the members may have changed.
    pub(crate) fn wake_unacked(&mut self) {
        self.touched
            .extend(core::mem::take(&mut self.unacked).into_iter().map(|(_, number)| number));
    }

    /// Removes a request from all tables, so that it can be answered.
    fn remove(&mut self, number: RequestNumber) -> Option<OpenRequest> {
        let open = self.open.remove(&number)?;
        self.deadlines.remove(&(open.deadline(), number));
        self.unacked.remove(&(open.op(), number));
        self.touched.remove(&number);

        if open.has_work() {
            self.dequeue(number);
        }

        match &open {
            OpenRequest::Start(start) => {
                for (_, dot) in start.unresolved() {
                    self.start_waiters.remove(&dot.counter());
                }
                if start.uncertain_outcome_count > 0 {
                    self.uncertain_starts.retain(|_, (waiter, _)| *waiter != number);
                }
            }
            OpenRequest::Stop(stop) => {
                for slot in &stop.slots {
                    let key = Key::new(&slot.id);
                    if let Some(waiting) = self.stop_waiters.get_mut(&key) {
                        waiting.retain(|(waiter, _)| *waiter != number);
                        if waiting.is_empty() {
                            self.stop_waiters.remove(&key);
                        }
                    }
                }
            }
        }

        invariant!(self.deadlines.len() == self.open.len(), "each open request has one deadline");
        invariant!(
            !self.open.is_empty()
                || self.unprocessed.is_empty() && self.start_waiters.is_empty() && self.stop_waiters.is_empty(),
            "an index outlives the last request: {self:?}"
        );

        Some(open)
    }
}
