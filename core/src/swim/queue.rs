//! The timer queue of membership. Its order is deterministic.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::time::Time;

/// Identifies an entry, so that it can be cancelled.
pub(super) type Ticket = (Time, u64);

/// Entries ordered by deadline. Entries with the same deadline keep their insertion order.
#[derive(Debug)]
pub(super) struct Queue<T> {
    due: BTreeMap<Ticket, T>,
    last: u64,
}

impl<T> Queue<T> {
    pub(super) fn new() -> Self {
        Self { due: BTreeMap::new(), last: 0 }
    }

    pub(super) fn push(&mut self, at: Time, what: T) -> Ticket {
        self.last += 1;
        let ticket = (at, self.last);
        self.due.insert(ticket, what);
        ticket
    }

    pub(super) fn cancel(&mut self, ticket: Ticket) {
        self.due.remove(&ticket);
    }

    /// Removes and returns the first entry, if it is due at `now`.
    pub(super) fn pop(&mut self, now: Time) -> Option<T> {
        Some(self.due.first_entry().filter(|first| first.key().0 <= now)?.remove())
    }

    pub(super) fn next(&self) -> Option<Time> {
        self.due.first_key_value().map(|(ticket, _)| ticket.0)
    }

    pub(super) fn clear(&mut self) {
        self.due.clear();
    }
}

impl<T> Queue<T> {
    /// Postpones all entries by `span`, and calls `moved` with each entry and its new ticket.
    pub(super) fn shift(&mut self, span: Duration, mut moved: impl FnMut(&T, Ticket)) {
        let due = core::mem::take(&mut self.due);
        for ((at, number), what) in due {
            let ticket = (at + span, number);
            moved(&what, ticket);
            self.due.insert(ticket, what);
        }
    }
}
