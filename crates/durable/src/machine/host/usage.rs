//! The use of node capacity by children, and their shares of it.
//!
//! A share is a multiple of the capacity that is still free. So the shares shrink as more children or kinds ask for
//! theirs, and some capacity always remains for a newcomer.

use crate::machine::Config;
use crate::machine::child::Child;

/// The resources of one child, one kind or all kinds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) awake: usize,
    pub(super) bytes: usize,
    /// The children that cannot sleep now, and their bytes.
    busy: usize,
    busy_bytes: usize,
    /// The busy children that have their record or room for it. They free that room sooner or later.
    pub(super) holders: usize,
    pub(super) reserved: usize,
    waiting_bytes: usize,
    /// The children that handle scheduled work, and their bytes.
    waking: usize,
    waking_bytes: usize,
    /// The children that only wait for the receipts of their deliveries, and their bytes.
    sending: usize,
    sending_bytes: usize,
}

impl Usage {
    pub(super) fn of(child: &Child) -> Self {
        let bytes = child.bytes();
        let busy = usize::from(!child.is_idle());
        let sending = busy * usize::from(child.is_settled());
        Self {
            awake: 1,
            bytes,
            busy,
            busy_bytes: busy * bytes,
            holders: busy * usize::from(child.is_loaded() || child.reserved() > 0),
            reserved: child.reserved(),
            waiting_bytes: child.waiting_bytes(),
            waking: child.is_waking().into(),
            waking_bytes: usize::from(child.is_waking()) * bytes,
            sending,
            sending_bytes: sending * bytes,
        }
    }

    /// Accounts for a child or a stripe whose usage has changed.
    pub(super) fn change(&mut self, before: Self, after: Self) {
        self.awake = self.awake + after.awake - before.awake;
        self.bytes = self.bytes + after.bytes - before.bytes;
        self.busy = self.busy + after.busy - before.busy;
        self.busy_bytes = self.busy_bytes + after.busy_bytes - before.busy_bytes;
        self.holders = self.holders + after.holders - before.holders;
        self.reserved = self.reserved + after.reserved - before.reserved;
        self.waiting_bytes = self.waiting_bytes + after.waiting_bytes - before.waiting_bytes;
        self.waking = self.waking + after.waking - before.waking;
        self.waking_bytes = self.waking_bytes + after.waking_bytes - before.waking_bytes;
        self.sending = self.sending + after.sending - before.sending;
        self.sending_bytes = self.sending_bytes + after.sending_bytes - before.sending_bytes;
    }

    /// Whether the busy children of a node with this usage take more than a quarter of a limit. Up to there, and with the
    /// growth that [`Usage::has_outgrown`] allows, the node takes every call, and only slots limit its wake-ups.
    pub(super) fn is_tight(&self, Config { budget, .. }: &Config) -> bool {
        self.busy > budget.children / 4
            || self.busy_bytes > budget.bytes / 4
            || self.waiting_bytes > budget.waiting_bytes / 4
    }

    /// Whether a stripe must report its growth. All stripes together hold back at most a 64th of each limit.
    pub(super) fn has_outgrown(&self, reported: &Self, Config { budget, sizes, .. }: &Config) -> bool {
        let exceeds = |own: usize, known: usize, limit: usize| {
            own.saturating_sub(known).saturating_mul(64 * sizes.stripes) > limit
        };
        exceeds(self.busy, reported.busy, budget.children)
            || exceeds(self.bytes, reported.bytes, budget.bytes)
            || exceeds(self.busy_bytes, reported.busy_bytes, budget.bytes)
            || exceeds(self.waiting_bytes, reported.waiting_bytes, budget.waiting_bytes)
    }

    /// Whether children have taken or freed slots for which others may wait, however far the node is from its budget.
    pub(super) fn has_other_slots(&self, reported: &Self) -> bool {
        (self.awake, self.waking, self.reserved) != (reported.awake, reported.waking, reported.reserved)
    }

    /// Whether a node with this usage takes another call for a child whose calls have `child_waiting` bytes.
    pub(super) fn admits(&self, kind: &Self, child_waiting: usize, config: &Config) -> bool {
        let budget = config.budget;
        let has_share = |own: usize, all: usize, limit: usize| own <= limit.saturating_sub(all).saturating_mul(3);
        let kind_has_share = has_share(kind.waiting_bytes, self.waiting_bytes, budget.waiting_bytes)
            && has_share(kind.busy_bytes, self.busy_bytes, budget.bytes)
            && has_share(kind.busy, self.busy, budget.children);
        self.waiting_bytes + child_waiting <= budget.waiting_bytes && (config.kinds.len() == 1 || kind_has_share)
    }

    /// Whether a node with this usage may wake one more child of this kind for scheduled work. The limit keeps a
    /// backlog of alarms from starving calls, and the alarms of other kinds. Under a small budget there are fewer slots,
    /// so that a kind's alarms take about half of it.
    pub(super) fn may_wake(&self, kind: &Self, config: &Config) -> bool {
        self.waking + kind.waking < config.sizes.alarms.min(config.budget.children)
            && self.waking_bytes + kind.waking_bytes <= config.budget.bytes
            && self.busy < config.budget.children.saturating_add(config.sizes.alarms)
            && !self.has_senders_beyond(kind, 2, config)
    }

    /// Whether the waiting senders of a kind take more than this many quarters of the budget that the senders of other
    /// kinds have left. They cannot sleep before their receivers have answered, so they must leave room in which these
    /// can wake.
    pub(super) fn has_senders_beyond(&self, kind: &Self, quarters: usize, config: &Config) -> bool {
        let is_beyond = |own: usize, all: usize, limit: usize| {
            own.saturating_mul(4) > limit.saturating_sub(all - own).saturating_mul(quarters)
        };
        let has_too_many = is_beyond(kind.sending, self.sending, config.budget.children);
        reached!(Senders, if has_too_many);
        has_too_many || is_beyond(kind.sending_bytes, self.sending_bytes, config.budget.bytes)
    }

    /// Whether more senders wait than may wake at once, or they take a quarter of the budget. A lone sender that leaves
    /// room for a receiver is not many: its receivers only wait for each other, which is no reason for a long pause.
    pub(super) fn has_many_senders(&self, config: &Config) -> bool {
        let budget = config.budget;
        let leaves_room = self.sending == 1 && budget.children > 1 && self.sending_bytes <= budget.bytes / 4;
        self.sending > config.sizes.alarms || !leaves_room && self.has_senders_beyond(self, 1, config)
    }
}
