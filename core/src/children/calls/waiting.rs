//! The messages of local callers that wait for a copy of their child, or behind the casts in its backlog.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::Calls;
use super::backlog::Backlog;
use crate::config::limits;
use crate::registry::{Key, Record, Registry};
use crate::request::CallError;
use crate::site::Site;
use crate::step::Step;

/// The most casts to one child that are offered together. A keeper without room refuses each of them again and again.
const OFFERS_AT_ONCE: usize = 16;

/// No further cast is offered together with this many bytes.
const OFFERED_BYTES_AT_ONCE: usize = 64 << 10;

/// A pass over a child's waiting messages, at the message that it has sent last.
pub(super) struct Retry {
    pub(super) key: Key,
    /// The number under which that message has waited.
    pub(super) number: u64,
    /// The number under which it was sent.
    pub(super) renumbered: u64,
    /// The messages that the pass has not reached.
    pub(super) later: BTreeSet<u64>,
}

impl Calls {
    /// Queues a message for the child's next instance, or rejects it if the queue is full.
    pub(super) fn enqueue(&mut self, step: &mut Step<'_>, site: &Site, key: Key, number: u64) {
        if let Some(cast) = self.open.get(&number).filter(|call| call.may_be_offered()) {
            self.offers.cast_waits(step.now, site, &key, cast);
        }

        let waiting = self.waiting_for_copy.entry(key).or_default();
        if waiting.len() >= limits::WAITING_MESSAGES && !self.open.get(&number).is_some_and(|call| call.may_wait()) {
            return self.fail(step, number, CallError::Overloaded);
        }
        waiting.insert(number);
    }

    /// The oldest casts that wait for a child and can be offered to its keeper together.
    pub(super) fn casts_to_offer(&self, key: &Key) -> Vec<u64> {
        let mut casts = Vec::new();
        let mut bytes = 0;
        for number in self.waiting_for_copy.get(key).into_iter().flatten() {
            let Some(cast) = self.open.get(number).filter(|call| call.may_be_offered()) else { continue };
            casts.push(*number);
            bytes += cast.payload.len();
            if casts.len() == OFFERS_AT_ONCE || bytes >= OFFERED_BYTES_AT_ONCE {
                break;
            }
        }
        casts
    }

    /// Takes all messages that wait for a child, oldest first.
    pub(super) fn take_waiting(&mut self, key: &Key) -> BTreeSet<u64> {
        self.waiting_for_copy.remove(key).unwrap_or_default()
    }

    /// Whether the child's backlog has put the message that `retry` sent last back into the queue.
    pub(super) fn is_held_back(&self, retry: &Retry) -> bool {
        self.backlogs.get(&retry.key).is_some_and(Backlog::has_held_senders)
            && self.is_waiting(&retry.key, retry.renumbered)
    }

    /// Lets the messages of a pass wait again. The queue is ordered by number, so the message that was held back gets
    /// its former number, and with it its place in front of the later ones.
    pub(super) fn abandon_retry(&mut self, retry: Retry) {
        let Retry { key, number, renumbered, later } = retry;
        if let Some(call) = self.remove(renumbered) {
            self.insert_as(number, call);
        }

        let mut waiting = later;
        waiting.extend(self.take_waiting(&key));
        waiting.insert(number);
        self.waiting_for_copy.insert(key, waiting);
    }

    /// Rejects the messages that wait for a child which is no longer declared.
    pub(crate) fn reject_waiting(&mut self, step: &mut Step<'_>, key: &Key) {
        for number in self.take_waiting(key) {
            self.fail(step, number, CallError::NotFound);
        }
    }

    /// After joining, rejects the messages that wait for undeclared children.
    pub(crate) fn reject_undeclared(&mut self, step: &mut Step<'_>, registry: &Registry) {
        let is_declared = |key: &Key| registry.record(key).is_some_and(Record::is_declared);
        let undeclared: Vec<Key> = self.waiting_for_copy.keys().filter(|key| !is_declared(key)).cloned().collect();

        for key in &undeclared {
            self.reject_waiting(step, key);
        }
    }

    /// Rejects the messages that wait for a successor which cannot come. Their senders may be stopping children.
    pub(crate) fn reject_without_successor(&mut self, step: &mut Step<'_>, site: &Site) {
        if self.waiting_for_copy.is_empty() || !site.leaves_without_taker() {
            return;
        }

        let ended: Vec<Key> = self
            .waiting_for_copy
            .keys()
            .filter(|key| site.has_ended_for_good(key))
            .cloned()
            .collect();
        for key in &ended {
            self.reject_waiting(step, key);
        }
    }

    /// The largest number of new messages that wait for any one child.
    pub(crate) fn longest_queue(&self) -> usize {
        let is_new = |number: &&u64| self.open.get(number).is_some_and(|call| !call.may_wait());
        self.waiting_for_copy
            .values()
            .map(|waiting| waiting.iter().filter(is_new).count())
            .max()
            .unwrap_or(0)
    }
}
