//! The limits on concurrent moves, and the children that wait for them.

use crate::config::HubConfig;
use crate::migration::sources::{Backlog, Tally};
use crate::migration::wait_queue::WaitQueue;
use crate::migration::{MAX_KEPT_BYTES, MAX_TOTAL_STATE_BYTES, MAX_UNSIZED_SNAPSHOTS, Migrations, MoveBudget, Taker};
use crate::registry::Key;
use crate::site::Site;
use crate::time::Time;
use crate::wire::protocol::Act;

/// How many snapshots a node that deposits its states requests at once. Those that take a while do not count, once their
/// usual size is known.
const MAX_DEPOSIT_SNAPSHOTS: usize = 256;

/// How many states may await their deposit before the node takes no further snapshot. If the transfers are the bottleneck,
/// more snapshots would only take processor time from them.
const MAX_READY_DEPOSITS: usize = 4_096;

impl Migrations {
    /// Queues a child until this budget has room for its move.
    pub(crate) fn enqueue(&mut self, budget: MoveBudget, key: &Key) {
        self.waiting[budget as usize].push(key);
    }

    /// Takes the child that has waited longest for this budget.
    pub(crate) fn next_waiting(&mut self, budget: MoveBudget) -> Option<Key> {
        self.waiting[budget as usize].pop()
    }

    pub(crate) fn is_queued(&self, key: &Key) -> bool {
        self.waiting.iter().any(|waiting| waiting.has(key))
    }

    pub(crate) fn has_waiting_for(&self, budget: MoveBudget) -> bool {
        self.waiting[budget as usize].len() > 0
    }

    pub(super) fn waiting_len(&self) -> usize {
        self.waiting.iter().map(WaitQueue::len).sum()
    }

    /// Whether the budget of `most` moves and `bytes` bytes allows one more snapshot.
    ///
    /// A copy that `yields` (has lost a conflict with a duplicate) waits only for copies that are taking a snapshot or
    /// ending. Waiting for other moves could deadlock, because they may themselves be waiting for this copy. For the
    /// same reason its kept state counts against no budget.
    pub(super) fn may_take_snapshot(&self, most: usize, bytes: usize, yields: bool) -> bool {
        let Tally { len, pending_snapshots: asked, bytes_held } = self.sources.tally(yields);
        let blind = match self.usual_snapshot_size {
            Some(usual) => (bytes / usual.max(1)).max(1),
            None => MAX_UNSIZED_SNAPSHOTS,
        };
        len == 0 || asked < blind && bytes_held < bytes && len < most
    }

    /// A node that deposits its states waits for no callback, but only for its processor, its links and its memory.
    pub(super) fn may_snapshot_for_deposit(&self) -> bool {
        let asked = self.sources.tally(false).pending_snapshots;
        let has_memory = match self.usual_snapshot_size {
            Some(usual) => self.sources.kept_bytes().saturating_add(asked.saturating_mul(usual)) < MAX_KEPT_BYTES,
            None => asked < MAX_DEPOSIT_SNAPSHOTS,
        };

        let Backlog { prompt_snapshots, ready_states } = self.sources.backlog();
        has_memory && prompt_snapshots < MAX_DEPOSIT_SNAPSHOTS && ready_states < MAX_READY_DEPOSITS
    }

    /// Whether one more copy may be ended so that another can start elsewhere.
    pub(super) fn may_end_for_move(&self, most: usize) -> bool {
        self.leave_slots.len() < most
    }

    /// Counts a child against the budget [`MoveBudget::Leave`] until it serves elsewhere or the time `until` has
    /// passed.
    pub(crate) fn take_leave_slot(&mut self, key: &Key, until: Time) {
        self.leave_slots.insert(key.clone(), until);
    }

    /// Whether a child counts against [`MoveBudget::Leave`].
    pub(crate) fn has_leave_slot(&self, key: &Key) -> bool {
        self.leave_slots.contains_key(key)
    }

    /// Frees a child's slot in [`MoveBudget::Leave`]: it serves somewhere, or is no longer meant to run.
    pub(crate) fn free_leave_slot(&mut self, key: &Key) {
        if !self.leave_slots.is_empty() {
            self.leave_slots.remove(key);
        }
    }

    /// Whether one more copy may be started to take the place of another.
    pub(super) fn may_start_replacement(&self, most: usize) -> bool {
        self.start_slots.len() < most
    }

    /// Counts a replacement against the budget [`MoveBudget::Start`] until it has started or the time `until` has
    /// passed.
    pub(super) fn take_start_slot(&mut self, sequence: u64, until: Time) {
        self.start_slots.insert(sequence, until);
    }

    /// Frees a replacement's slot in [`MoveBudget::Start`]: it is up, or never will be.
    pub(crate) fn free_start_slot(&mut self, sequence: u64) {
        if !self.start_slots.is_empty() {
            self.start_slots.remove(&sequence);
        }
    }

    /// Frees the budget slots of moves that are stuck, so that they do not block the queues.
    pub(crate) fn expire_slots(&mut self, now: Time) {
        self.leave_slots.retain(|_, until| *until > now);
        self.start_slots.retain(|_, until| *until > now);
        self.takers.expire_slots(now);
    }

    /// Updates the usual snapshot size with a new sample.
    pub(super) fn record_snapshot_size(&mut self, len: usize) {
        self.usual_snapshot_size = Some(len.max(self.usual_snapshot_size.map_or(0, |usual| usual - usual / 8)));
    }

    /// Whether the budget allows one more standby. Standbys that take over the kept state of an ended copy (`inherits`)
    /// have a separate budget, since moves of serving copies may be waiting for them.
    pub(super) fn may_stand_by(&self, most: usize, inherits: bool) -> bool {
        self.takers.slots(inherits) < most
    }

    /// Whether there is room to receive a state of this size.
    pub(super) fn may_receive(&self, config: &HubConfig, len: usize) -> bool {
        let coming = self.takers.incoming_bytes();
        coming == 0 || coming.saturating_add(len) <= config.scaled_limit(MAX_TOTAL_STATE_BYTES)
    }

    /// Whether a child's move may begin now. If not, queues the child until the budget has room.
    pub(crate) fn admit_or_queue(&mut self, config: &HubConfig, budget: MoveBudget, key: &Key) -> bool {
        let has_room = self.has_room_in(config, budget);
        if !has_room {
            self.enqueue(budget, key);
        }
        has_room
    }

    /// Whether this budget allows one more move.
    pub(crate) fn has_room_in(&self, config: &HubConfig, budget: MoveBudget) -> bool {
        let most = config.concurrent_moves as usize;
        match budget {
            // A copy that serves is safer than one more state that may have to wait.
            MoveBudget::Snapshot if self.sources.kept_bytes() >= MAX_KEPT_BYTES => false,
            MoveBudget::Snapshot if self.is_depositing() => self.may_snapshot_for_deposit(),
            MoveBudget::Snapshot => self.may_take_snapshot(most, config.scaled_limit(MAX_TOTAL_STATE_BYTES), false),
            MoveBudget::Yield => self.may_take_snapshot(most, config.scaled_limit(MAX_TOTAL_STATE_BYTES), true),
            MoveBudget::StandBy => self.may_stand_by(most, false),
            MoveBudget::Inherit => self.may_stand_by(most, true),
            MoveBudget::Start => self.may_start_replacement(most),
            MoveBudget::Leave => self.is_depositing() || self.may_end_for_move(most),
            MoveBudget::Hold => self.holders.has_room(),
        }
    }

    /// Whether a child is queued for a budget that has room.
    pub(crate) fn has_moves_to_begin(&self, config: &HubConfig) -> bool {
        MoveBudget::ALL
            .into_iter()
            .any(|budget| self.has_waiting_for(budget) && self.has_room_in(config, budget))
    }

    /// Counts a new instance against its budget. Unless it is a standby, it makes the states that others keep stale.
    pub(crate) fn note_instance_start(&mut self, now: Time, site: &Site, key: &Key, sequence: u64, act: &Act) {
        let until = now + 2 * site.config().stop_timeout;
        match *act {
            Act::StandBy { inherits } => {
                return self.add_taker(sequence, Taker::standby(key.clone(), inherits, site.view.serial(), until));
            }
            Act::Replace => self.take_start_slot(sequence, until),
            _ => {}
        }
        self.heal.copy_began(now, site, sequence);
        self.note_serving(key, sequence);
    }
}
