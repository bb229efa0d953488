//! The messages that a node keeps for one child in front of the child's mailbox.
//!
//! A backlog knows the order of its messages, and the waits that hold them up: for room in the mailbox, for the reply
//! to its parcel, and for other nodes' flushes. It sees no registry and emits no effect. `keep` and `parcels` decide.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::detour::Detour;
use super::queue::{Queue, Waiter, Waiters};
use crate::config::limits;
use crate::driver::{CallKey, Queued};
use crate::id::{Kind, Member, NodeId, Token};
use crate::time::{Time, earlier};
use crate::wire::protocol::Form;

/// How often a node looks for a destination for casts. Most changes cause a review at once.
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);

/// One child's messages on this node that are in no mailbox. The mailbox gets `older` first, and then `newer` and
/// `waiters` in the order of their arrival.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Backlog {
    /// The kind that the casts are meant for.
    kind: Option<Kind>,
    /// The messages that a mailbox has returned, followed by the casts from other nodes' backlogs.
    older: Queue,
    /// The messages that came straight from their senders.
    newer: Queue,
    waiters: Waiters,
    /// How many messages have entered `newer`.
    arrivals: usize,
    /// The most room that the mailbox has reported. The backlog leaves as much unused, and so may be that much longer.
    largest_room: usize,
    /// How many of the messages are due to a pause, and not to senders that outrun the child.
    delayed: usize,
    awaited_room: Option<AwaitedRoom>,
    /// An instance that has returned its mailbox for good, although its exit is not reported yet.
    ended_instance: Option<u64>,
    /// How many flushes of other nodes this node awaits. Until they end, only `older` enters the mailbox.
    awaited_flushes: u32,
    /// The flushes that other nodes await from this one.
    owed_flushes: Vec<CallKey>,
    has_parcel_under_way: bool,
    /// Set from the first parcel until the last one has arrived.
    detour: Option<Box<Detour>>,
    /// The copy that was still listed for the leaver that sent the last parcel, and so no longer serves.
    stale_copy: Option<Token>,
    /// No parcel leaves before this time, since the last one was refused.
    next_parcel_at: Time,
    /// The member that knows of the casts.
    announced_to: Option<Member>,
    /// Whether messages of local senders wait until [`Backlog::holds_back_senders`] ends.
    has_held_senders: bool,
    /// Set while the casts make no progress: when they are dropped.
    expires_at: Option<Time>,
    review_at: Option<Time>,
    /// When the waiters stop waiting for the end of a freeze.
    admits_at: Option<Time>,
}

/// The room that this node has asked its driver to report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct AwaitedRoom {
    pub(super) sequence: u64,
    /// Whether only half of the mailbox counts.
    pub(super) is_half: bool,
}

/// The message that enters the mailbox next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// The oldest message whose sender does not wait for room.
    Queued,
    /// The oldest message whose sender does.
    Waiter(Form),
}

/// Queries.
impl Backlog {
    pub(super) fn kind(&self) -> Option<&Kind> {
        self.kind.as_ref()
    }

    /// The number of messages, without the waiters.
    fn len(&self) -> usize {
        self.returned().map_or(0, Queue::len) + self.older.len() + self.newer.len()
    }

    fn returned(&self) -> Option<&Queue> {
        self.detour.as_ref().map(|detour| &detour.returned)
    }

    pub(super) fn casts(&self) -> usize {
        self.returned().map_or(0, Queue::casts) + self.older.casts() + self.newer.casts()
    }

    pub(super) fn bytes(&self) -> usize {
        self.returned().map_or(0, Queue::bytes) + self.older.bytes() + self.new_bytes()
    }

    /// The number of messages that came straight from their senders, without the waiters.
    pub(super) fn new_len(&self) -> usize {
        self.newer.len()
    }

    /// The bytes of the messages that came straight from their senders.
    pub(super) fn new_bytes(&self) -> usize {
        self.newer.bytes() + self.waiters.bytes()
    }

    /// Whether the senders outrun the child, as they would at a full mailbox.
    pub(super) fn is_overrun(&self) -> bool {
        self.len() >= self.delayed + self.largest_room.max(limits::WAITING_MESSAGES)
    }

    /// Whether this node still answers for casts.
    pub(super) fn owns_casts(&self) -> bool {
        self.casts() > 0 || self.has_parcel_under_way
    }

    pub(super) fn awaits_flush(&self) -> bool {
        self.awaited_flushes > 0
    }

    /// Whether a message that this node sent to another node now could overtake a cast.
    pub(super) fn holds_back_senders(&self) -> bool {
        self.owns_casts() || self.awaits_flush()
    }

    /// Whether a message that entered the mailbox now could overtake another.
    pub(super) fn holds_back_arrivals(&self) -> bool {
        self.len() > 0 || self.holds_back_senders()
    }

    pub(super) fn has_held_senders(&self) -> bool {
        self.has_held_senders
    }

    /// Whether the instance `sequence` has returned its mailbox for good.
    pub(super) fn has_seen_end_of(&self, sequence: u64) -> bool {
        self.ended_instance == Some(sequence)
    }

    /// When the backlog needs a review, even if nothing else changes.
    pub(super) fn deadline(&self) -> Option<Time> {
        earlier(earlier(self.review_at, self.admits_at), self.waiters.next_deadline())
    }

    /// Whether the table must keep the backlog.
    pub(super) fn is_needed(&self) -> bool {
        self.bytes() > 0 || self.holds_back_senders() || self.has_held_senders || !self.owed_flushes.is_empty()
    }
}

/// Messages come in.
impl Backlog {
    /// Adds a message from its sender. One that `is_delayed` does not count as outrunning the child.
    pub(super) fn message_arrived(&mut self, message: Queued, is_delayed: bool) {
        self.delayed += usize::from(is_delayed);
        self.arrivals += 1;
        self.newer.push(message);
    }

    /// Adds a message whose sender waits for room until `deadline`.
    pub(super) fn waiter_arrived(&mut self, message: Queued, form: Form, deadline: Time) {
        self.waiters
            .push(Waiter { message, form, deadline, arrivals_before: self.arrivals });
    }

    /// Lets a keeper take the casts by name that wait for room, once they have waited `wait`. Returns the casts to
    /// confirm. The other waiters stay: their senders have sent nothing since.
    pub(super) fn admit_waiting_casts(&mut self, now: Time, wait: Option<Duration>) -> Vec<CallKey> {
        let wait = wait.filter(|_| self.waiters.has_casts_by_name());
        self.admits_at = wait.map(|wait| self.admits_at.unwrap_or(now + wait));

        let mut admitted = Vec::new();
        if self.admits_at.take_if(|at| *at <= now).is_some() {
            for mut cast in self.waiters.take_casts_by_name() {
                admitted.extend(cast.call.take());
                let is_delayed = true;
                self.message_arrived(cast, is_delayed);
            }
        }
        admitted
    }

    /// Puts a mailbox's messages in front of all others. `ended_instance` is set unless the instance may yet resume.
    pub(super) fn mailbox_returned(&mut self, messages: Queue, ended_instance: Option<u64>) {
        self.delayed += messages.len();
        self.older.prepend(messages);
        self.ended_instance = ended_instance;
        self.awaited_room = None;
    }

    /// Adds another node's casts. They must not go back to `stale_copy`, which that node no longer runs.
    pub(super) fn parcel_arrived(&mut self, from: &Member, casts: Vec<Queued>, stale_copy: Option<Token>) {
        self.stale_copy = stale_copy;
        self.delayed += casts.len();

        let queue = match &mut self.detour {
            Some(detour) if detour.receiver == *from => &mut detour.returned,
            _ => &mut self.older,
        };
        for cast in casts {
            queue.push(cast);
        }
    }

    /// Records that a local sender's message waits until [`Backlog::finish_change`] frees it.
    pub(super) fn sender_held(&mut self) {
        self.has_held_senders = true;
    }
}

/// Messages enter the mailbox.
impl Backlog {
    /// `None` if no message may enter the mailbox now. An instance that is not active takes only waiters.
    pub(super) fn next_turn(&self, is_active: bool) -> Option<Turn> {
        // The oldest casts may yet come back.
        if is_active && (self.has_parcel_under_way || self.detour.is_some()) {
            return None;
        }
        if is_active && self.older.len() > 0 {
            return Some(Turn::Queued);
        }
        if self.awaits_flush() {
            return None;
        }

        match self.due_waiter() {
            Some(form) => Some(Turn::Waiter(form)),
            None => (is_active && self.newer.len() > 0).then_some(Turn::Queued),
        }
    }

    /// The first waiter's form, unless a message in `newer` came earlier.
    fn due_waiter(&self) -> Option<Form> {
        let first = self.waiters.first()?;
        let later_arrivals = self.arrivals - first.arrivals_before;
        (later_arrivals >= self.newer.len()).then_some(first.form)
    }

    pub(super) fn pop_turn(&mut self, turn: Turn) -> Option<Queued> {
        match turn {
            Turn::Queued => self.pop_oldest(),
            Turn::Waiter(_) => self.waiters.pop(),
        }
    }

    /// Removes the oldest message that is no waiter.
    pub(super) fn pop_oldest(&mut self) -> Option<Queued> {
        self.older.pop().or_else(|| self.newer.pop())
    }

    /// Begins to wait for `room`. Returns false if the driver has been asked for it already.
    pub(super) fn await_room(&mut self, room: AwaitedRoom) -> bool {
        self.awaited_room.replace(room) != Some(room)
    }

    /// Ends the wait for room in the instance `sequence`, and returns that wait. `None` if the report is outdated.
    pub(super) fn room_reported(&mut self, sequence: u64, free: usize) -> Option<AwaitedRoom> {
        let awaited = self.awaited_room.take_if(|awaited| awaited.sequence == sequence)?;
        self.largest_room = self.largest_room.max(free);
        Some(awaited)
    }

    pub(super) fn stop_awaiting_room(&mut self) {
        self.awaited_room = None;
    }
}

/// Calls go back to their callers.
impl Backlog {
    /// Lets a waiter of the node `caller` expire at `until`, or earlier.
    pub(super) fn limit_wait(&mut self, caller: &NodeId, number: u64, until: Time) {
        self.waiters.limit_wait(caller, number, until);
    }

    pub(super) fn pop_expired_waiter(&mut self, now: Time) -> Option<CallKey> {
        self.waiters.pop_expired(now)?.call
    }

    /// Removes all calls but those of the waiters.
    pub(super) fn take_calls(&mut self) -> Vec<CallKey> {
        let mut calls = Vec::new();
        self.older.take_calls(&mut calls);
        self.newer.take_calls(&mut calls);
        calls
    }

    /// Removes all messages whose senders await a reply.
    pub(super) fn take_calls_and_waiters(&mut self) -> Vec<CallKey> {
        let mut calls = self.take_calls();
        while let Some(call) = self.waiters.pop().and_then(|message| message.call) {
            calls.push(call);
        }
        calls
    }
}

/// Casts follow the child.
impl Backlog {
    pub(super) fn is_announced_to(&self, member: &Member) -> bool {
        self.announced_to.as_ref() == Some(member)
    }

    pub(super) fn casts_announced(&mut self, to: &Member) {
        self.announced_to = Some(to.clone());
    }

    pub(super) fn is_stale_copy(&self, token: Token) -> bool {
        self.stale_copy == Some(token)
    }

    pub(super) fn may_send_parcel(&self, now: Time) -> bool {
        self.casts() > 0 && !self.has_parcel_under_way && !self.is_recalling() && now >= self.next_parcel_at
    }

    fn is_recalling(&self) -> bool {
        self.detour.as_ref().is_some_and(|detour| detour.is_recalled)
    }

    /// Notes that the casts go to `receiver` now. Returns the member that must first be asked for a flush.
    pub(super) fn redirect(&mut self, receiver: &Member) -> Option<Member> {
        let detour = self.detour.as_mut().filter(|detour| !detour.is_recalled)?;
        if detour.receiver == *receiver {
            self.end_detour();
            return None;
        }

        detour.is_recalled = true;
        Some(detour.receiver.clone())
    }

    pub(super) fn end_detour(&mut self) {
        if let Some(detour) = self.detour.take() {
            self.older.prepend(detour.returned);
        }
    }

    pub(super) fn parcel_sent(&mut self, to: &Member) {
        self.has_parcel_under_way = true;

        // Two nodes that each recalled casts from the other would wait for each other.
        if !self.awaits_flush() {
            self.detour = Some(Box::new(Detour::to(to)));
        }
    }

    /// The receiver has the parcel. That is progress, so the remaining casts get their full time again.
    pub(super) fn parcel_confirmed(&mut self) {
        self.has_parcel_under_way = false;
        self.expires_at = None;
        if self.casts() == 0 && !self.is_recalling() {
            self.detour = None;
        }
    }

    /// The link has lost the parcel, so its casts may leave again at once.
    pub(super) fn parcel_missed(&mut self, casts: Queue) {
        self.has_parcel_under_way = false;
        self.older.prepend(casts);
    }

    /// The receiver has refused the parcel, so its casts leave again after a pause.
    pub(super) fn parcel_refused(&mut self, now: Time, casts: Queue) {
        self.parcel_missed(casts);
        self.next_parcel_at = now + REVIEW_INTERVAL;
    }

    /// The parcel has failed, and its casts do not come back.
    pub(super) fn parcel_dropped(&mut self) {
        self.has_parcel_under_way = false;
    }

    /// This node has asked another for a flush.
    pub(super) fn flush_requested(&mut self) {
        self.awaited_flushes += 1;
    }

    pub(super) fn flush_ended(&mut self, from: &Member) {
        self.awaited_flushes -= 1;
        self.end_recall_from(from);
    }

    fn end_recall_from(&mut self, member: &Member) {
        if self
            .detour
            .as_ref()
            .is_some_and(|detour| detour.is_recalled && detour.receiver == *member)
        {
            self.end_detour();
        }
    }

    pub(super) fn may_owe_flush(&self) -> bool {
        self.owed_flushes.len() < limits::MEMBERS
    }

    /// Another node has asked for a flush, which [`Backlog::casts_settled`] ends.
    pub(super) fn flush_arrived(&mut self, call: CallKey) {
        // After their parcels have crossed, two nodes recall casts from each other. Neither would ever answer.
        self.end_recall_from(&call.caller);
        self.owed_flushes.push(call);
    }
}

/// The beginning and the end of a change.
impl Backlog {
    /// Adopts the child's present kind. If that is new, drops the casts and returns their number.
    pub(super) fn kind_declared(&mut self, kind: Option<&Kind>) -> usize {
        if self.kind.as_ref() == kind {
            return 0;
        }

        self.kind = kind.cloned();
        self.drop_casts()
    }

    /// The child's state waits without a time limit, and so do its casts.
    pub(super) fn casts_await_state(&mut self) {
        self.expires_at = None;
    }

    /// Drops the casts if they have been stranded for too long, and returns their number.
    pub(super) fn drop_expired_casts(&mut self, now: Time) -> usize {
        if self.expires_at.is_some_and(|at| at <= now) {
            self.drop_casts()
        } else {
            0
        }
    }

    fn drop_casts(&mut self) -> usize {
        let casts = self.casts();
        self.detour = None;
        self.older.drop_casts();
        self.newer.drop_casts();
        casts
    }

    /// No cast is left, or the active copy is on this node. Returns the flushes that are now complete.
    pub(super) fn casts_settled(&mut self) -> Vec<CallKey> {
        self.expires_at = None;
        self.review_at = None;
        self.announced_to = None;
        core::mem::take(&mut self.owed_flushes)
    }

    /// Casts remain, and no local instance takes them. Their time runs, and the node keeps looking for a destination.
    pub(super) fn casts_stranded(&mut self, now: Time) {
        self.expires_at.get_or_insert(now + limits::BACKLOG_TIME);
        self.review_at = Some(now + REVIEW_INTERVAL);
    }

    /// Accounts for the messages that have left. Returns whether that frees the held senders.
    pub(super) fn finish_change(&mut self) -> bool {
        self.delayed = self.delayed.min(self.len());

        let frees_senders = self.has_held_senders && !self.holds_back_senders();
        if frees_senders {
            self.has_held_senders = false;
        }
        frees_senders
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Boot;

    fn member(name: &str) -> Member {
        Member { node: NodeId::new(name).unwrap(), boot: Boot(1) }
    }

    fn cast(text: &'static str) -> Queued {
        Queued::new(None, text.into(), None)
    }

    fn queue(text: &'static str) -> Queue {
        let mut casts = Queue::default();
        casts.push(cast(text));
        casts
    }

    #[test]
    fn casts_that_come_back_go_in_front_of_those_that_never_left() {
        let leaver = member("n2");
        let mut backlog = Backlog::default();
        backlog.mailbox_returned(queue("d"), Some(1));
        backlog.parcel_sent(&leaver);
        backlog.parcel_arrived(&leaver, Vec::from([cast("a")]), None);
        backlog.parcel_refused(Time::ZERO, queue("c"));

        assert_eq!(backlog.redirect(&member("n1")), Some(leaver.clone()));
        backlog.flush_requested();
        backlog.parcel_arrived(&leaver, Vec::from([cast("b")]), None);
        assert!(backlog.next_turn(true).is_none() && !backlog.may_send_parcel(Time::ZERO + REVIEW_INTERVAL));

        backlog.flush_ended(&leaver);
        let order = Vec::from_iter(core::iter::from_fn(|| backlog.pop_oldest()).map(|cast| cast.payload));
        assert_eq!(order, ["a", "b", "c", "d"]);
    }

    #[test]
    fn nodes_whose_parcels_have_crossed_do_not_wait_for_each_other() {
        let other = member("n2");
        let mut backlog = Backlog::default();
        backlog.parcel_sent(&other);
        backlog.parcel_arrived(&other, Vec::from([cast("a")]), None);
        backlog.parcel_confirmed();

        assert_eq!(backlog.redirect(&member("n3")), Some(other.clone()));
        backlog.flush_requested();
        assert!(!backlog.may_send_parcel(Time::ZERO));

        backlog.flush_arrived(CallKey { caller: other, number: 1 });
        assert!(backlog.may_send_parcel(Time::ZERO));
    }

    #[test]
    fn refused_parcel_keeps_its_casts_and_leaves_again_after_a_pause() {
        let mut backlog = Backlog::default();
        backlog.parcel_sent(&member("n2"));
        backlog.parcel_refused(Time::ZERO, queue("x"));

        let times = [Time::ZERO, Time::ZERO + REVIEW_INTERVAL];
        assert_eq!(times.map(|now| backlog.may_send_parcel(now)), [false, true]);
        assert_eq!(backlog.casts(), 1);
    }
}
