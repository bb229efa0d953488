//! The table of all backlogs of a hub, with the totals that they share.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};

use super::Calls;
use super::backlog::Backlog;
use super::queue::size_of;
use crate::config::limits;
use crate::driver::Queued;
use crate::registry::Key;
use crate::step::work::Work;
use crate::time::Time;

/// The most bytes of new messages in all backlogs. The rest of the limit is left for returned mailboxes and parcels.
const MAX_NEW_BYTES: usize = limits::BACKLOG_BYTES / 4;

/// The most bytes of new messages in one backlog.
const MAX_NEW_BYTES_PER_CHILD: usize = limits::BACKLOG_BYTES / 16;

/// The most bytes of new messages in a short backlog. They may have to follow their child before a leave's deadline.
const MAX_SHORT_BYTES: usize = 1 << 20;

/// The backlogs that are needed. They change only in [`Calls::with_backlog`], so that the totals cannot go wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Backlogs {
    by_child: BTreeMap<Key, Box<Backlog>>,
    deadlines: BTreeSet<(Time, Key)>,
    bytes: usize,
    new_bytes: usize,
    /// How many backlogs own casts.
    owning_casts: usize,
}

/// How long a move waits for the casts that still follow its child to this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum MoveDelay {
    /// The node stays, so waiting costs nothing.
    #[default]
    Unlimited,
    /// The node leaves, and has time to spare.
    Until(Time),
    /// The states need the rest of the leave's time, and matter more than the order of the casts.
    Over,
}

impl MoveDelay {
    pub(super) fn deadline(self) -> Option<Time> {
        match self {
            Self::Until(until) => Some(until),
            Self::Unlimited | Self::Over => None,
        }
    }
}

impl Calls {
    /// Lends a child's backlog to `change`, or an empty one. Meanwhile the table and its totals lack that backlog.
    pub(super) fn with_backlog<T>(&mut self, key: &Key, change: impl FnOnce(&mut Self, &mut Backlog) -> T) -> T {
        let mut backlog = self.backlogs.take(key);
        let result = change(self, &mut backlog);
        self.backlogs.put(key, backlog);
        result
    }

    pub(crate) fn has_backlog(&self, key: &Key) -> bool {
        self.backlogs.get(key).is_some()
    }

    /// Whether this node or its driver keeps casts that no mailbox and no other node has taken yet.
    pub(crate) fn has_queued_casts(&self) -> bool {
        self.backlogs.owning_casts > 0 || !self.owed.is_empty()
    }

    /// Whether casts may still arrive that precede the child's newer messages.
    pub(super) fn awaits_flush(&self, key: &Key) -> bool {
        self.backlogs.get(key).is_some_and(Backlog::awaits_flush)
    }

    /// Whether a child's move waits for the casts that follow its last move. A further move would mix them up.
    pub(crate) fn delays_move(&self, key: &Key) -> bool {
        self.move_delay != MoveDelay::Over && self.awaits_flush(key)
    }

    /// Lets no move wait for casts beyond `until`, because this node leaves.
    pub(crate) fn limit_move_delay(&mut self, until: Time) {
        self.move_delay = match self.move_delay {
            MoveDelay::Unlimited => MoveDelay::Until(until),
            MoveDelay::Until(earlier) => MoveDelay::Until(until.min(earlier)),
            MoveDelay::Over => MoveDelay::Over,
        };
    }

    /// Ends that wait once its time has come, and queues the children that it may have held.
    pub(crate) fn expire_move_delay(&mut self, now: Time, work: &mut Work) {
        if self.move_delay.deadline().is_some_and(|until| until <= now) {
            self.move_delay = MoveDelay::Over;
            if self.backlogs.by_child.values().any(|backlog| backlog.awaits_flush()) {
                work.reconcile_all();
            }
        }
    }
}

impl Backlogs {
    pub(super) fn get(&self, key: &Key) -> Option<&Backlog> {
        self.by_child.get(key).map(|backlog| &**backlog)
    }

    /// The bytes in all backlogs, including the one that is `lent`.
    pub(super) fn bytes_with(&self, lent: &Backlog) -> usize {
        self.bytes + lent.bytes()
    }

    /// Whether a new message fits into the `lent` backlog. A first one always does, so that no child blocks another.
    pub(super) fn has_room_for(&self, lent: &Backlog, message: &Queued) -> bool {
        let bytes = lent.new_bytes() + size_of(message);
        lent.new_bytes() == 0 || bytes <= MAX_NEW_BYTES_PER_CHILD && self.new_bytes + bytes <= MAX_NEW_BYTES
    }

    /// Whether the `lent` backlog is so short, with further `bytes`, that its senders need not wait for an instance.
    pub(super) fn is_short(&self, lent: &Backlog, bytes: usize) -> bool {
        let bytes = lent.new_bytes() + bytes;
        lent.new_len() < limits::WAITING_MESSAGES && bytes <= MAX_SHORT_BYTES && self.new_bytes + bytes <= MAX_NEW_BYTES
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// The child whose backlog has been due for longest.
    pub(super) fn first_due(&self, now: Time) -> Option<&Key> {
        self.deadlines.first().filter(|(at, _)| *at <= now).map(|(_, key)| key)
    }

    /// Removes the first backlog for good.
    pub(super) fn pop_first(&mut self) -> Option<(Key, Box<Backlog>)> {
        let key = self.by_child.keys().next()?.clone();
        let backlog = self.take(&key);
        Some((key, backlog))
    }

    fn take(&mut self, key: &Key) -> Box<Backlog> {
        let Some(backlog) = self.by_child.remove(key) else { return Box::default() };

        self.bytes -= backlog.bytes();
        self.new_bytes -= backlog.new_bytes();
        self.owning_casts -= usize::from(backlog.owns_casts());
        if let Some(at) = backlog.deadline() {
            self.deadlines.remove(&(at, key.clone()));
        }
        backlog
    }

    fn put(&mut self, key: &Key, backlog: Box<Backlog>) {
        invariant!(self.get(key).is_none(), "the backlog of {} has changed while it was taken out", key.id);
        if !backlog.is_needed() {
            return;
        }

        self.bytes += backlog.bytes();
        self.new_bytes += backlog.new_bytes();
        self.owning_casts += usize::from(backlog.owns_casts());
        if let Some(at) = backlog.deadline() {
            self.deadlines.insert((at, key.clone()));
        }
        self.by_child.insert(key.clone(), backlog);
    }
}
