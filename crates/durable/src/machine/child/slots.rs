//! Decides which deliveries of a child may begin, so that no receiver waits behind another (rule 94).
//!
//! A delivery takes one of a few *slots*, until it is answered or has been silent for a moment. Silent deliveries have a
//! much higher limit, of which retries get half.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_typed::core::Time;

use super::Step;
use crate::machine::Delivery;
use crate::record::{Receiver, Sent};

/// A delivery without an answer frees its slot after this long.
const SILENCE: Duration = Duration::from_millis(100);
/// How many deliveries may be under way for each slot.
const PER_SLOT: usize = 32;
/// The messages under way may have the size of this many full records.
const RECORDS: usize = 4;

/// The next messages to one receiver, with their numbers. There is at least one.
pub(super) type Queue<'a> = Vec<(u64, &'a Sent)>;

fn is_retry(queue: &Queue<'_>) -> bool {
    queue[0].1.retry.attempts > 0
}

#[derive(Debug, Default)]
pub(super) struct Deliveries {
    under_way: BTreeMap<Receiver, Flight>,
    all: Load,
    retries: Load,
    /// The slots that were taken after the last look, less the receipts since then.
    taken: usize,
    /// The receiver after which the others have had to wait.
    last: Option<Receiver>,
    /// The memory of the deliveries under way, besides their messages.
    overhead: usize,
    may_begin: bool,
    /// When to look for waiting messages, even if no receipt arrives.
    looks_at: Option<Time>,
}

/// A delivery that is under way.
#[derive(Debug)]
struct Flight {
    silent_at: Time,
    /// The number of its last message.
    last: u64,
    bytes: usize,
    is_retry: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    count: usize,
    bytes: usize,
}

impl Deliveries {
    pub(super) fn is_idle(&self) -> bool {
        self.under_way.is_empty()
    }

    pub(super) fn goes_to(&self, receiver: &Receiver) -> bool {
        self.under_way.contains_key(receiver)
    }

    /// The number of the last message that is under way to a receiver.
    pub(super) fn last_to(&self, receiver: &Receiver) -> Option<u64> {
        self.under_way.get(receiver).map(|flight| flight.last)
    }

    pub(super) fn bytes(&self) -> usize {
        self.overhead
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.looks_at
    }

    /// An empty B-tree keeps its last node.
    pub(super) fn shrink(&mut self) {
        self.under_way = BTreeMap::new();
    }

    pub(super) fn look_again(&mut self) {
        self.may_begin = true;
    }

    /// Whether the child must look for waiting messages now.
    pub(super) fn take_look(&mut self, now: Time) -> bool {
        let must_look = std::mem::take(&mut self.may_begin) || self.looks_at.is_some_and(|at| at <= now);
        self.looks_at.take_if(|_| must_look);
        must_look
    }

    /// Puts the queues, which come in the order of their receivers, into the order in which they get slots. Receivers
    /// take turns, and retries come last. One slot goes to a retry, so that a busy sender still retries.
    pub(super) fn sort(&mut self, queues: &mut [Queue<'_>], step: &Step<'_>) {
        let in_slots = || self.under_way.values().filter(|flight| flight.silent_at > step.now.time);
        let taken = in_slots().count();
        let has_retry = in_slots().any(|flight| flight.is_retry);
        self.taken = taken;
        queues.sort_by_key(|queue| match is_retry(queue) {
            false => (false, u64::from(Some(&queue[0].1.to) <= self.last.as_ref())),
            true => (true, queue[0].1.retry.at_ms),
        });

        if let Some(at) = queues.iter().position(is_retry)
            && !has_retry
        {
            queues[..=at].rotate_right(1);
        }
    }

    /// Whether the limits for silent deliveries allow one more.
    fn has_room(&self, is_retry: bool, step: &Step<'_>) -> bool {
        let slots = step.sizes().deliveries;
        let most_bytes = RECORDS * step.sizes().record;
        let fits = |load: Load, parts: usize| load.count < slots * PER_SLOT / parts && load.bytes < most_bytes / parts;
        let has_memory = self.all.count < slots || !step.is_over_budget;
        has_memory && fits(self.all, 1) && (!is_retry || fits(self.retries, 2))
    }

    /// Whether a delivery of this queue may begin. If it only lacks a slot, the child looks again once one is free.
    pub(super) fn admits(&mut self, queue: &Queue<'_>, step: &Step<'_>) -> bool {
        if !self.has_room(is_retry(queue), step) {
            return false;
        }

        let slots = step.sizes().deliveries;
        reached!(Deliveries, if self.taken >= slots);
        if self.taken >= slots {
            self.looks_at = Some(step.now.time + SILENCE);
        }

        self.taken < slots
    }

    pub(super) fn begin(&mut self, delivery: &Delivery, queue: &Queue<'_>, step: &Step<'_>) {
        let bytes = queue
            .iter()
            .take(delivery.batch.more.len() + 1)
            .map(|(_, sent)| sent.size())
            .sum();
        let last = delivery.batch.more.last().unwrap_or(&delivery.first).0;
        let flight = Flight { silent_at: step.now.time + SILENCE, last, bytes, is_retry: is_retry(queue) };

        for load in std::iter::once(&mut self.all).chain(flight.is_retry.then_some(&mut self.retries)) {
            load.count += 1;
            load.bytes += bytes;
        }

        self.taken += 1;
        self.overhead = self.all.count * step.sizes().delivery;
        reached!(Silent, if self.all.count > step.sizes().deliveries);

        if !flight.is_retry && (self.taken >= step.sizes().deliveries || !self.has_room(false, step)) {
            self.last = Some(delivery.to.clone());
        }
        self.under_way.insert(delivery.to.clone(), flight);
    }

    pub(super) fn end(&mut self, receiver: &Receiver, step: &Step<'_>) {
        let Some(flight) = self.under_way.remove(receiver) else { return };
        for load in std::iter::once(&mut self.all).chain(flight.is_retry.then_some(&mut self.retries)) {
            load.count -= 1;
            load.bytes -= flight.bytes;
        }

        self.taken = self.taken.saturating_sub(1);
        self.overhead = self.all.count * step.sizes().delivery;
        // Looking takes a pass over the outbox, so a child with many receivers lets some receipts gather first.
        self.may_begin |= self.taken <= step.sizes().deliveries / 2;
        self.looks_at.get_or_insert(step.now.time + SILENCE);
    }
}
