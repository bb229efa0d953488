//! Gives the calls their routes, for messages to children and for [shortcuts](crate::__private::shortcut).

use alloc::vec::Vec;

use crate::children::calls::shortcut::Shortcut;
use crate::children::calls::{Calls, Routes};
use crate::coordinator::Hub;
use crate::driver::{CallKey, DropCause, Queued};
use crate::id::{ChildId, RequestId};
use crate::registry::Key;
use crate::step::Step;
use crate::time::Time;

impl Hub {
    pub(super) fn with_routes<T>(&mut self, act: impl FnOnce(&mut Calls, &Routes<'_>) -> T) -> T {
        let routes = Routes {
            site: &self.site,
            other_request_count: self.open_requests() - self.calls.len(),
            migrations: &self.migrations,
            placement: &self.placement,
        };
        act(&mut self.calls, &routes)
    }

    pub(super) fn expire_calls(&mut self, step: &mut Step<'_>, now: Time, most: usize) {
        self.with_routes(|calls, routes| calls.expire(step, routes, now, most));
    }

    /// Sends the messages that wait for a serving copy of the child.
    pub(super) fn retry_waiting_calls(&mut self, step: &mut Step<'_>, key: &Key) {
        self.with_routes(|calls, routes| calls.retry_waiting(step, routes, key));
    }

    /// Moves on the messages that this node keeps for a child.
    pub(super) fn review_backlog(&mut self, step: &mut Step<'_>, key: &Key) {
        if self.calls.has_backlog(key) {
            self.with_routes(|calls, routes| calls.review_backlog(step, routes, key));
        }
    }

    /// Takes back the messages that an instance has not handled, with its snapshot or because it `has_ended`.
    pub(super) fn take_mailbox_back(
        &mut self,
        step: &mut Step<'_>,
        sequence: u64,
        queued: Vec<Queued>,
        has_ended: bool,
    ) {
        self.with_routes(|calls, routes| calls.mailbox_returned(step, routes, sequence, queued, has_ended));
    }

    /// How many messages this node has dropped without their senders' knowledge, for each cause that has occurred.
    pub fn dropped(&self) -> impl Iterator<Item = (DropCause, u64)> {
        self.calls.dropped()
    }

    /// Whether a message that bypassed the core could overtake one that the core keeps or expects for the child.
    #[must_use]
    pub(crate) fn keeps_messages_for(&self, id: &ChildId) -> bool {
        let key = Key::new(id);
        let is_held = || {
            self.site
                .registry
                .own_row(&key)
                .is_some_and(|row| self.migrations.heal.holds(row.sequence))
        };
        self.calls.has_backlog(&key) || is_held()
    }

    /// The sequence number of the child's instance on this node, in whatever state.
    #[must_use]
    pub(crate) fn local_instance(&self, id: &ChildId) -> Option<u64> {
        self.site.registry.own_row(&Key::new(id)).map(|row| row.sequence)
    }

    /// Whether a move of the child completes only after the running callback of its instance has ended.
    #[must_use]
    pub(crate) fn move_awaits_callback(&self, id: &ChildId) -> bool {
        let key = Key::new(id);
        self.site.move_settings(&key).hands_over || self.site.moves_cold(&key)
    }

    /// The latest time until which an instance that must move may still wait for its running work.
    #[must_use]
    pub(crate) fn work_deadline(&self, sequence: u64) -> Time {
        // The snapshots of a locked hub and of a duplicate get no extra time.
        let is_duplicate = self.migrations.source(sequence).is_some_and(|source| source.has_lost_conflict);
        if is_duplicate || self.site.quorum().is_locked() {
            return Time::ZERO;
        }
        self.migrations.end_of_work()
    }

    /// When the caller gives up on a call that was delivered to this instance.
    #[must_use]
    pub(crate) fn call_deadline(&self, sequence: u64, call: &CallKey) -> Option<Time> {
        self.calls.deadline_of(sequence, call)
    }

    pub(crate) fn lend_shortcut<T>(&mut self, shortcut: &mut Shortcut<T>) -> bool {
        if self.site.presence().incarnations().is_past(shortcut.peer()) {
            return false;
        }
        self.with_routes(|calls, routes| calls.lend(routes, shortcut))
    }

    pub(crate) fn recall_shortcut<T>(
        &mut self,
        now: Time,
        shortcut: &mut Shortcut<T>,
        request: impl FnMut(T) -> RequestId,
    ) {
        self.calls.recall(now, &self.site, shortcut, request);
    }

    /// The reverse of [`Hub::local_instance`].
    #[must_use]
    pub(crate) fn local_child(&self, sequence: u64) -> Option<&ChildId> {
        self.site.supervisor.get(sequence).map(|local| &local.key.id)
    }
}
