//! The collection of takers, with an index by deadline and running totals.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::Taker;
use super::indexed::{Index, Indexed};
use crate::time::{Time, earlier};

pub(super) type Takers = Indexed<Taker, TakerIndex>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct TakerIndex {
    due: BTreeSet<(Time, u64)>,
    slot_ends: BTreeSet<(Time, u64)>,
    /// How many takers hold a slot, by whether they inherit a kept state.
    slots: [usize; 2],
    incoming_bytes: usize,
}

impl Index<Taker> for TakerIndex {
    fn add(&mut self, sequence: u64, taker: &Taker) {
        self.due.extend(taker.deadline().map(|at| (at, sequence)));
        self.slot_ends.extend(taker.holds_slot_until.map(|at| (at, sequence)));
        self.slots[usize::from(taker.inherits_kept_state)] += usize::from(taker.holds_slot());
        self.incoming_bytes += taker.incoming_bytes();
    }

    fn subtract(&mut self, sequence: u64, taker: &Taker) {
        if let Some(at) = taker.deadline() {
            self.due.remove(&(at, sequence));
        }
        if let Some(at) = taker.holds_slot_until {
            self.slot_ends.remove(&(at, sequence));
        }
        self.slots[usize::from(taker.inherits_kept_state)] -= usize::from(taker.holds_slot());
        self.incoming_bytes -= taker.incoming_bytes();
    }
}

impl Takers {
    pub(super) fn deadline(&self) -> Option<Time> {
        let (index, changing) = self.index();
        earlier(index.due.first().map(|(at, _)| *at), changing.and_then(Taker::deadline))
    }

    /// The takers whose deadlines have passed, the earliest first.
    pub(super) fn due(&mut self, now: Time) -> Vec<u64> {
        let due = self.reindex().due.iter().take_while(|(at, _)| *at <= now);
        due.map(|(_, sequence)| *sequence).collect()
    }

    pub(super) fn next_slot_end(&self) -> Option<Time> {
        let (index, changing) = self.index();
        earlier(index.slot_ends.first().map(|(at, _)| *at), changing.and_then(|taker| taker.holds_slot_until))
    }

    pub(super) fn expire_slots(&mut self, now: Time) {
        while let Some(&(at, sequence)) = self.reindex().slot_ends.first()
            && at <= now
            && let Some(taker) = self.get_mut(sequence)
        {
            taker.holds_slot_until = None;
        }
    }

    /// How many takers count against the budget for standbys that do, or do not, inherit a kept state.
    pub(super) fn slots(&self, inherits: bool) -> usize {
        let (index, changing) = self.index();
        let changing = changing.filter(|taker| taker.inherits_kept_state == inherits && taker.holds_slot());
        index.slots[usize::from(inherits)] + usize::from(changing.is_some())
    }

    pub(super) fn incoming_bytes(&self) -> usize {
        let (index, changing) = self.index();
        index.incoming_bytes + changing.map_or(0, Taker::incoming_bytes)
    }
}
