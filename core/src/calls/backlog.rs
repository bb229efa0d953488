//! The messages that a node keeps for one child in front of the child's mailbox, and the table of all such backlogs.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use crate::config::limits;
use crate::driver::{CallKey, QueuedMessage};
use crate::id::{Kind, Member, Token};
use crate::protocol::Form;
use crate::registry::Key;
use crate::time::{Time, earlier};

/// The bytes that a message takes at most in a backlog or a parcel.
pub(super) fn size_of(message: &QueuedMessage) -> usize {
    message.payload.len() + if message.trace.is_some() { 768 } else { 128 }
}

/// Messages in order, with their totals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Queue {
    messages: VecDeque<QueuedMessage>,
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

    pub(super) fn iter(&self) -> impl Iterator<Item = &QueuedMessage> {
        self.messages.iter()
    }

    pub(super) fn push(&mut self, message: QueuedMessage) {
        self.bytes += size_of(&message);
        self.casts += usize::from(message.call.is_none());
        self.messages.push_back(message);
    }

    pub(super) fn pop(&mut self) -> Option<QueuedMessage> {
        let message = self.messages.pop_front()?;
        self.bytes -= size_of(&message);
        self.casts -= usize::from(message.call.is_none());
        Some(message)
    }

    pub(super) fn prepend(&mut self, earlier: Queue) {
        (self.bytes, self.casts) = (self.bytes + earlier.bytes, self.casts + earlier.casts);
        earlier.messages.into_iter().rev().for_each(|message| self.messages.push_front(message));
    }

    fn take_calls(&mut self, calls: &mut Vec<CallKey>) {
        if self.casts < self.len() {
            for message in core::mem::take(self).messages {
                match message.call {
                    Some(call) => calls.push(call),
                    None => self.push(message),
                }
            }
        }
    }

    fn drop_casts(&mut self) {
        core::mem::take(self).messages.into_iter().filter(|it| it.call.is_some()).for_each(|it| self.push(it));
    }
}

/// The messages whose senders wait for room, in the order of their arrival.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Waiters {
    by_turn: BTreeMap<u64, Waiter>,
    deadlines: BTreeSet<(Time, u64)>,
    bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Waiter {
    message: QueuedMessage,
    form: Form,
    deadline: Time,
    /// [`Backlog::arrivals`] when this message came.
    arrivals_before: usize,
}

impl Waiters {
    fn push(&mut self, waiter: Waiter) {
        let turn = self.by_turn.last_key_value().map_or(0, |(last, _)| last + 1);
        self.bytes += size_of(&waiter.message);
        self.deadlines.insert((waiter.deadline, turn));
        self.by_turn.insert(turn, waiter);
    }

    pub(super) fn pop(&mut self) -> Option<QueuedMessage> {
        self.remove(*self.by_turn.keys().next()?)
    }

    pub(super) fn pop_expired(&mut self, now: Time) -> Option<QueuedMessage> {
        self.remove(self.deadlines.first().filter(|(at, _)| *at <= now)?.1)
    }

    fn remove(&mut self, turn: u64) -> Option<QueuedMessage> {
        let Waiter { message, deadline, .. } = self.by_turn.remove(&turn)?;
        self.deadlines.remove(&(deadline, turn));
        self.bytes -= size_of(&message);
        Some(message)
    }
}

/// One child's messages on this node that are in no mailbox. The mailbox gets `older` first, and then `newer` and
/// `waiters` in the order of their arrival.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Backlog {
    /// The kind that the casts are meant for.
    pub(super) kind: Option<Kind>,
    /// The messages that a mailbox has returned, followed by the casts from other nodes' backlogs.
    pub(super) older: Queue,
    /// The messages that came straight from their senders.
    pub(super) newer: Queue,
    pub(super) waiters: Waiters,
    /// How many messages have entered `newer`.
    arrivals: usize,
    /// The most room that the mailbox has reported. The backlog leaves as much unused, and so may be that much longer.
    pub(super) largest_room: usize,
    /// How many of the messages are due to a pause, and not to senders that outrun the child.
    pub(super) delayed: usize,
    /// The instance whose room this node awaits, and whether only half of the mailbox counts.
    pub(super) awaited_room: Option<(u64, bool)>,
    /// An instance that has returned its mailbox for good, although its exit is not reported yet.
    pub(super) ended_instance: Option<u64>,
    /// How many flushes of other nodes this node awaits. Until they end, only `older` enters the mailbox.
    pub(super) awaited_flushes: u32,
    /// The flushes that other nodes await from this one.
    pub(super) owed_flushes: Vec<CallKey>,
    pub(super) has_parcel_under_way: bool,
    /// The copy that was still listed for the leaver that sent the last parcel, and so no longer serves.
    pub(super) stale_copy: Option<Token>,
    /// No parcel leaves before this time, since the last one was refused.
    pub(super) next_parcel_at: Time,
    /// The member that knows of the casts.
    pub(super) announced_to: Option<Member>,
    /// Whether messages of local senders wait until [`Backlog::holds_back_senders`] ends.
    pub(super) has_held_senders: bool,
    /// Set while the casts make no progress: when they are dropped.
    pub(super) expires_at: Option<Time>,
    pub(super) review_at: Option<Time>,
}

impl Backlog {
    /// The number of messages, without the waiters.
    pub(super) fn len(&self) -> usize {
        self.older.len() + self.newer.len()
    }

    pub(super) fn push(&mut self, message: QueuedMessage, is_delayed: bool) {
        self.delayed += usize::from(is_delayed);
        self.arrivals += 1;
        self.newer.push(message);
    }

    pub(super) fn push_waiter(&mut self, message: QueuedMessage, form: Form, deadline: Time) {
        self.waiters.push(Waiter { message, form, deadline, arrivals_before: self.arrivals });
    }

    /// The first waiter's form, unless a message in `newer` came earlier.
    pub(super) fn due_waiter(&self) -> Option<Form> {
        let first = self.waiters.by_turn.values().next()?;
        (self.arrivals - first.arrivals_before >= self.newer.len()).then_some(first.form)
    }

    /// Whether the senders outrun the child, as they would at a full mailbox.
    pub(super) fn is_overrun(&self) -> bool {
        self.len() >= self.delayed + self.largest_room.max(limits::WAITING_MESSAGES)
    }

    pub(super) fn casts(&self) -> usize {
        self.older.casts + self.newer.casts
    }

    /// Whether this node still answers for casts.
    pub(super) fn owns_casts(&self) -> bool {
        self.casts() > 0 || self.has_parcel_under_way
    }

    /// Whether a message that this node sent to another node now could overtake a cast.
    pub(super) fn holds_back_senders(&self) -> bool {
        self.owns_casts() || self.awaited_flushes > 0
    }

    /// Whether a message that entered the mailbox now could overtake another.
    pub(super) fn holds_back_arrivals(&self) -> bool {
        self.len() > 0 || self.holds_back_senders()
    }

    /// Whether a new message fits beside the `others`. A first one always does, so that no child blocks another.
    pub(super) fn fits(&self, message: &QueuedMessage, others: &Backlogs) -> bool {
        let bytes = self.new_bytes() + size_of(message);
        self.new_bytes() == 0
            || bytes <= limits::BACKLOG_BYTES / 16 && others.new_bytes + bytes <= limits::BACKLOG_BYTES / 4
    }

    fn new_bytes(&self) -> usize {
        self.newer.bytes + self.waiters.bytes
    }

    /// Removes all calls but those of the waiters.
    pub(super) fn take_calls(&mut self) -> Vec<CallKey> {
        let mut calls = Vec::new();
        self.older.take_calls(&mut calls);
        self.newer.take_calls(&mut calls);
        calls
    }

    /// Removes all casts, and returns their number.
    pub(super) fn drop_casts(&mut self) -> usize {
        let casts = self.casts();
        self.older.drop_casts();
        self.newer.drop_casts();
        casts
    }

    pub(super) fn bytes(&self) -> usize {
        self.older.bytes + self.new_bytes()
    }

    fn deadline(&self) -> Option<Time> {
        earlier(self.review_at, self.waiters.deadlines.first().map(|(at, _)| *at))
    }

    fn is_needed(&self) -> bool {
        self.bytes() > 0 || self.holds_back_senders() || self.has_held_senders || !self.owed_flushes.is_empty()
    }
}

/// All backlogs of a hub. A backlog is taken out for each change, so that the totals cannot go wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Backlogs {
    by_child: BTreeMap<Key, Box<Backlog>>,
    deadlines: BTreeSet<(Time, Key)>,
    bytes: usize,
    new_bytes: usize,
    owning_casts: usize,
}

impl Backlogs {
    pub(super) fn get(&self, key: &Key) -> Option<&Backlog> {
        self.by_child.get(key).map(|backlog| &**backlog)
    }

    pub(super) fn first(&self) -> Option<&Key> {
        self.by_child.keys().next()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn owns_casts(&self) -> bool {
        self.owning_casts > 0
    }

    pub(super) fn next_due(&self) -> Option<&(Time, Key)> {
        self.deadlines.first()
    }

    /// Takes out a child's backlog, or an empty one.
    pub(super) fn take(&mut self, key: &Key) -> Box<Backlog> {
        let Some(backlog) = self.by_child.remove(key) else { return Box::default() };
        self.bytes -= backlog.bytes();
        self.new_bytes -= backlog.new_bytes();
        self.owning_casts -= usize::from(backlog.owns_casts());
        if let Some(at) = backlog.deadline() {
            self.deadlines.remove(&(at, key.clone()));
        }
        backlog
    }

    pub(super) fn put(&mut self, key: &Key, backlog: Box<Backlog>) {
        invariant!(self.get(key).is_none(), "the backlog of {} has changed while it was taken out", key.id);
        if backlog.is_needed() {
            self.bytes += backlog.bytes();
            self.new_bytes += backlog.new_bytes();
            self.owning_casts += usize::from(backlog.owns_casts());
            self.deadlines.extend(backlog.deadline().map(|at| (at, key.clone())));
            self.by_child.insert(key.clone(), backlog);
        }
    }

    pub(super) fn edit(&mut self, key: &Key, change: impl FnOnce(&mut Backlog)) {
        let mut backlog = self.take(key);
        change(&mut backlog);
        self.put(key, backlog);
    }
}
