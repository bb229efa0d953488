//! The queues of a backlog, which keep their own totals.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use crate::driver::{CallKey, Queued};
use crate::id::NodeId;
use crate::time::Time;
use crate::wire::protocol::Form;

/// The bytes that a message takes at most beside its payload.
pub(super) const MESSAGE_OVERHEAD: usize = 128;

/// The same for a message with a trace.
const TRACED_MESSAGE_OVERHEAD: usize = 768;

/// The bytes that a message takes at most in a backlog or a parcel.
pub(super) fn size_of(message: &Queued) -> usize {
    let overhead = if message.trace.is_some() {
        TRACED_MESSAGE_OVERHEAD
    } else {
        MESSAGE_OVERHEAD
    };
    message.payload.len() + overhead
}

/// Messages in order, with their totals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Queue {
    messages: VecDeque<Queued>,
    bytes: usize,
    casts: usize,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn casts(&self) -> usize {
        self.casts
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Queued> {
        self.messages.iter()
    }

    pub(super) fn push(&mut self, message: Queued) {
        self.bytes += size_of(&message);
        self.casts += usize::from(message.call.is_none());
        self.messages.push_back(message);
    }

    pub(super) fn pop(&mut self) -> Option<Queued> {
        let message = self.messages.pop_front()?;
        self.bytes -= size_of(&message);
        self.casts -= usize::from(message.call.is_none());
        Some(message)
    }

    pub(super) fn prepend(&mut self, earlier: Queue) {
        self.bytes += earlier.bytes;
        self.casts += earlier.casts;
        for message in earlier.messages.into_iter().rev() {
            self.messages.push_front(message);
        }
    }

    /// Removes all calls, and appends their keys to `calls`. A caller's node still has the payload.
    pub(super) fn take_calls(&mut self, calls: &mut Vec<CallKey>) {
        if self.casts == self.len() {
            return;
        }

        for message in core::mem::take(self).messages {
            match message.call {
                Some(call) => calls.push(call),
                None => self.push(message),
            }
        }
    }

    pub(super) fn drop_casts(&mut self) {
        for message in core::mem::take(self).messages {
            if message.call.is_some() {
                self.push(message);
            }
        }
    }
}

/// The messages whose senders wait for room, in the order of their arrival.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Waiters {
    by_turn: BTreeMap<u64, Waiter>,
    /// Each waiter's deadline and turn.
    deadlines: BTreeSet<(Time, u64)>,
    bytes: usize,
    /// How many waiters are casts by name.
    casts: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Waiter {
    pub(super) message: Queued,
    pub(super) form: Form,
    pub(super) deadline: Time,
    /// How many messages that do not wait for room had reached the backlog before this one.
    pub(super) arrivals_before: usize,
}

impl Waiters {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn first(&self) -> Option<&Waiter> {
        self.by_turn.values().next()
    }

    pub(super) fn has_casts_by_name(&self) -> bool {
        self.casts > 0
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub(super) fn push(&mut self, waiter: Waiter) {
        let turn = self.by_turn.last_key_value().map_or(0, |(last, _)| last + 1);
        self.bytes += size_of(&waiter.message);
        self.casts += usize::from(waiter.form == Form::Cast);
        self.deadlines.insert((waiter.deadline, turn));
        self.by_turn.insert(turn, waiter);
    }

    pub(super) fn pop(&mut self) -> Option<Queued> {
        let turn = *self.by_turn.keys().next()?;
        self.remove(turn)
    }

    /// Removes the casts by name, oldest first.
    pub(super) fn take_casts_by_name(&mut self) -> Vec<Queued> {
        let casts = self.by_turn.iter().filter(|(_, waiter)| waiter.form == Form::Cast);
        let turns: Vec<u64> = casts.map(|(turn, _)| *turn).collect();
        turns.into_iter().filter_map(|turn| self.remove(turn)).collect()
    }

    /// Lets the message with this `number` wait no longer than `until`. It keeps its turn.
    pub(super) fn limit_wait(&mut self, caller: &NodeId, number: u64, until: Time) {
        let is_meant = |call: &CallKey| call.number == number && call.caller.node == *caller;
        let mut newest_first = self.by_turn.iter_mut().rev();
        let found = newest_first.find(|(_, waiter)| waiter.message.call.as_ref().is_some_and(is_meant));
        let Some((turn, waiter)) = found else { return };

        self.deadlines.remove(&(waiter.deadline, *turn));
        waiter.deadline = waiter.deadline.min(until);
        self.deadlines.insert((waiter.deadline, *turn));
    }

    pub(super) fn pop_expired(&mut self, now: Time) -> Option<Queued> {
        let &(_, turn) = self.deadlines.first().filter(|(at, _)| *at <= now)?;
        self.remove(turn)
    }

    fn remove(&mut self, turn: u64) -> Option<Queued> {
        let Waiter { message, form, deadline, .. } = self.by_turn.remove(&turn)?;
        self.casts -= usize::from(form == Form::Cast);
        self.deadlines.remove(&(deadline, turn));
        self.bytes -= size_of(&message);
        Some(message)
    }
}
