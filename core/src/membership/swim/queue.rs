//! The timer queue of membership. Its order is deterministic.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::time::Time;

/// Identifies an entry, so that it can be cancelled.
pub(super) type TimerId = (Time, u64);

/// Entries ordered by deadline. Entries with the same deadline keep their insertion order.
#[derive(Debug)]
pub(super) struct TimerQueue<T> {
    due: BTreeMap<TimerId, T>,
    last_sequence: u64,
}

impl<T> TimerQueue<T> {
    pub(super) fn new() -> Self {
        Self { due: BTreeMap::new(), last_sequence: 0 }
    }

    pub(super) fn push(&mut self, at: Time, entry: T) -> TimerId {
        self.last_sequence += 1;
        let ticket = (at, self.last_sequence);
        self.due.insert(ticket, entry);
        ticket
    }

    pub(super) fn cancel(&mut self, ticket: TimerId) {
        self.due.remove(&ticket);
    }

    /// Removes and returns the first entry, if it is due at `now`.
    pub(super) fn pop(&mut self, now: Time) -> Option<T> {
        Some(self.due.first_entry().filter(|first| first.key().0 <= now)?.remove())
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.due.first_key_value().map(|(ticket, _)| ticket.0)
    }

    pub(super) fn clear(&mut self) {
        self.due.clear();
    }
}

impl<T> TimerQueue<T> {
    /// Postpones all entries by `span`, and calls `moved` with each entry and its new ticket.
    pub(super) fn shift(&mut self, span: Duration, mut moved: impl FnMut(&T, TimerId)) {
        let due = core::mem::take(&mut self.due);
        for ((at, number), entry) in due {
            let ticket = (at + span, number);
            moved(&entry, ticket);
            self.due.insert(ticket, entry);
        }
    }
}
