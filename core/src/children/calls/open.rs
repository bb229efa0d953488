//! The table of this node's open calls: their numbers, their timers, and how long they delay a leave.

use alloc::boxed::Box;
use core::time::Duration;

use super::call::Call;
use super::{Calls, Routes};
use crate::config::limits;
use crate::id::Member;
use crate::registry::Key;
use crate::time::{Time, earlier};

/// How long a leave waits for the answers to its own node's messages: the default timeout of a call.
const LEAVE_GRACE: Duration = Duration::from_secs(5);

/// The interval at which a node asks about its calls that have no answer.
pub(super) const INQUIRY_INTERVAL: Duration = Duration::from_millis(500);

/// When this node next asks about its unanswered calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct PlannedInquiry {
    pub(super) at: Time,
    /// The highest call number that the node will ask about. Later calls will not have waited a whole interval.
    pub(super) upto: u64,
}

impl Calls {
    pub(super) fn is_full(&self, routes: &Routes<'_>) -> bool {
        self.len() + routes.other_request_count >= limits::OPEN_REQUESTS
    }

    /// Whether the call is open, and `member` is the other node that owes its reply.
    pub(super) fn is_with(&self, member: &Member, number: u64) -> bool {
        self.open.get(&number).is_some_and(|call| call.host() == Some(member))
    }

    /// Whether the call is in its child's queue on this node.
    pub(super) fn is_waiting(&self, key: &Key, number: u64) -> bool {
        self.waiting_for_copy.get(key).is_some_and(|waiting| waiting.contains(&number))
    }

    pub(super) fn fresh_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    /// Opens a call under a fresh number, and returns the number.
    pub(super) fn insert(&mut self, call: Box<Call>) -> u64 {
        let number = self.fresh_number();
        self.insert_as(number, call);
        number
    }

    /// Opens a call under a number that was drawn for it earlier.
    pub(super) fn insert_as(&mut self, number: u64, call: Box<Call>) {
        self.deadlines.insert((call.deadline, number));
        self.room_waiters.extend(call.room_waiter().map(|request| (request, number)));
        self.open.insert(number, call);
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Box<Call>> {
        let call = self.open.remove(&number)?;
        self.deadlines.remove(&(call.deadline, number));
        if let Some(request) = call.room_waiter() {
            self.room_waiters.remove(&request);
        }
        invariant!(self.deadlines.len() == self.open.len(), "each open call has one deadline");

        if let Some(waiting) = self.waiting_for_copy.get_mut(&call.key) {
            waiting.remove(&number);
            if waiting.is_empty() {
                self.waiting_for_copy.remove(&call.key);
            }
        }

        if self.open.is_empty() {
            invariant!(self.waiting_for_copy.is_empty(), "only open calls wait for a child");
            self.next_inquiry = None;
        }
        Some(call)
    }

    /// Prepares a message that no instance has handled to be sent again, and returns its new number. A node that has
    /// seen the old number would drop the message as a duplicate. `None` if the call is no longer open.
    #[must_use]
    pub(super) fn renumber(&mut self, number: u64) -> Option<u64> {
        let mut call = self.remove(number)?;
        call.is_remote = false;
        call.is_delayed = true;
        Some(self.insert(call))
    }

    /// Schedules an inquiry about unanswered calls, unless one is already scheduled.
    pub(super) fn plan_inquiry(&mut self, now: Time) {
        self.next_inquiry
            .get_or_insert(PlannedInquiry { at: now + INQUIRY_INTERVAL, upto: self.next_number });
    }

    pub(crate) fn inquiry_at(&self) -> Option<Time> {
        self.next_inquiry.map(|inquiry| inquiry.at)
    }

    /// When the next call times out, or a backlog, an offer, a receipt, a goodbye or a delayed move is due. The end of a
    /// leave's grace counts while a call is open.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let call = self
            .deadlines
            .first()
            .and_then(|(at, _)| earlier(Some(*at), self.running_grace_end()));
        let others = [
            self.backlogs.next_deadline(),
            self.offers.deadline(),
            self.receipts.deadline(),
            self.goodbye.as_ref().and_then(|round| round.repeat_at),
            self.move_delay.deadline(),
        ];
        others.into_iter().fold(call, earlier)
    }

    pub(crate) fn set_leaving(&mut self, now: Time, is_leaving: bool) {
        self.leave_grace_end = is_leaving.then(|| self.leave_grace_end.unwrap_or(now + LEAVE_GRACE));
        self.is_in_leave_grace = Some(now) < self.leave_grace_end;
    }

    /// Whether the end of a leave would cut short a message by name that is older than the leave, or is due within the
    /// grace. Busy callers would make any other message hold up each leave.
    pub(crate) fn delays_leave(&self) -> bool {
        let Some(end) = self.running_grace_end() else { return false };

        let is_awaited = |call: &Call| call.deadline <= end + call.options.timeout.saturating_sub(LEAVE_GRACE);
        let is_by_name = |call: &Call| call.pid.is_none() || call.is_bundle();
        self.open.values().any(|call| is_by_name(call) && is_awaited(call))
    }

    fn running_grace_end(&self) -> Option<Time> {
        self.leave_grace_end.filter(|_| self.is_in_leave_grace)
    }
}
