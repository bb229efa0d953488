//! The limits on concurrent moves, and the children that wait for them.

use crate::config::HubConfig;
use crate::migration::line::Line;
use crate::migration::sources::Tally;
use crate::migration::{BLIND, Migrations, ROOM, Room, Taker};
use crate::protocol::Act;
use crate::registry::Key;
use crate::site::Site;
use crate::time::Time;

impl Migrations {
    /// Queues a child until this budget has room for its move.
    pub(crate) fn wait(&mut self, room: Room, key: &Key) {
        self.waiting[room as usize].push(key);
    }

    /// Takes the child that has waited longest for this budget.
    pub(crate) fn next_waiting(&mut self, room: Room) -> Option<Key> {
        self.waiting[room as usize].pop()
    }

    pub(crate) fn waits(&self, key: &Key) -> bool {
        self.waiting.iter().any(|waiting| waiting.has(key))
    }

    pub(crate) fn has_waiting_for(&self, room: Room) -> bool {
        self.waiting[room as usize].len() > 0
    }

    pub(super) fn waiting_len(&self) -> usize {
        self.waiting.iter().map(Line::len).sum()
    }

    /// Whether the budget of `most` moves and `bytes` bytes allows one more snapshot.
    ///
    /// A copy that `yields` (has lost a conflict with a duplicate) waits only for copies that are taking a snapshot or
    /// ending. Waiting for other moves could deadlock, because they may themselves be waiting for this copy. For the
    /// same reason its kept state counts against no budget.
    pub(super) fn may_take_one(&self, most: usize, bytes: usize, yields: bool) -> bool {
        let Tally { len, asked, bytes_held } = self.sources.tally(yields);
        let blind = match self.usual {
            Some(usual) => (bytes / usual.max(1)).max(1),
            None => BLIND,
        };
        len == 0 || asked < blind && bytes_held < bytes && len < most
    }

    /// Whether one more copy may be ended so that another can start elsewhere.
    pub(super) fn may_leave(&self, most: usize) -> bool {
        self.left.len() < most
    }

    /// Counts a child against the budget [`Room::Leave`] until it serves elsewhere or the time `until` has passed.
    pub(crate) fn leaves(&mut self, key: &Key, until: Time) {
        self.left.insert(key.clone(), until);
    }

    /// Whether a child counts against [`Room::Leave`].
    pub(crate) fn has_left(&self, key: &Key) -> bool {
        self.left.contains_key(key)
    }

    /// Frees a child's slot in [`Room::Leave`]: it serves somewhere, or is no longer meant to run.
    pub(crate) fn arrived(&mut self, key: &Key) {
        if !self.left.is_empty() {
            self.left.remove(key);
        }
    }

    /// Whether one more copy may be started to take the place of another.
    pub(super) fn may_start_replacement(&self, most: usize) -> bool {
        self.coming.len() < most
    }

    /// Counts a replacement against the budget [`Room::Start`] until it has started or the time `until` has passed.
    pub(super) fn comes(&mut self, sequence: u64, until: Time) {
        self.coming.insert(sequence, until);
    }

    /// Frees a replacement's slot in [`Room::Start`]: it is up, or never will be.
    pub(crate) fn came(&mut self, sequence: u64) {
        if !self.coming.is_empty() {
            self.coming.remove(&sequence);
        }
    }

    /// Frees the budget slots of moves that are stuck, so that they do not block the queues.
    pub(crate) fn expire_slots(&mut self, now: Time) {
        self.left.retain(|_, until| *until > now);
        self.coming.retain(|_, until| *until > now);
        self.takers.values_mut().for_each(|taker| taker.counts_until = taker.counts_until.filter(|until| *until > now));
    }

    /// Updates the usual snapshot size with a new sample.
    pub(super) fn note_size(&mut self, len: usize) {
        self.usual = Some(len.max(self.usual.map_or(0, |usual| usual - usual / 8)));
    }

    /// Whether the budget allows one more standby. Standbys that take over the kept state of an ended copy (`inherits`)
    /// have a separate budget, since moves of serving copies may be waiting for them.
    pub(super) fn may_stand_by(&self, most: usize, inherits: bool) -> bool {
        let alike = |taker: &&Taker| taker.inherits == inherits && taker.is_under_way();
        self.takers.values().filter(alike).count() < most
    }

    /// Whether there is room to receive a state of this size.
    pub(super) fn may_receive(&self, config: &HubConfig, len: usize) -> bool {
        let coming: usize = self.takers.values().map(Taker::coming).sum();
        coming == 0 || coming.saturating_add(len) <= config.scaled(ROOM)
    }

    /// Whether a child's move may begin now. If not, queues the child until the budget has room.
    pub(crate) fn admit(&mut self, config: &HubConfig, room: Room, key: &Key) -> bool {
        let has_room = self.has_room_to(config, room);
        if !has_room {
            self.wait(room, key);
        }
        has_room
    }

    /// Whether this budget allows one more move.
    pub(crate) fn has_room_to(&self, config: &HubConfig, room: Room) -> bool {
        let most = config.concurrent_moves as usize;
        match room {
            Room::Take => self.may_take_one(most, config.scaled(ROOM), false),
            Room::Yield => self.may_take_one(most, config.scaled(ROOM), true),
            Room::StandBy => self.may_stand_by(most, false),
            Room::Inherit => self.may_stand_by(most, true),
            Room::Start => self.may_start_replacement(most),
            Room::Leave => self.may_leave(most),
        }
    }

    /// Whether a child is queued for a budget that has room.
    pub(crate) fn has_moves_to_begin(&self, config: &HubConfig) -> bool {
        Room::ALL.into_iter().any(|room| self.has_waiting_for(room) && self.has_room_to(config, room))
    }

    /// Counts a new instance against its budget. Unless it is a standby, it makes the states that others keep stale.
    pub(crate) fn instance_starts(&mut self, now: Time, site: &Site<'_>, key: &Key, sequence: u64, act: &Act) {
        let until = now + 2 * site.config.stop_timeout;
        match *act {
            Act::StandBy { inherits } => {
                return self.add_taker(sequence, Taker::standby(key.clone(), inherits, site.view.serial(), until));
            }
            Act::Replace => self.comes(sequence, until),
            _ => {}
        }
        self.note_serving(key, sequence);
    }
}
