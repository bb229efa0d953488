//! Moves under way at this node: copies that are given away (`source`), and copies that take over (`taker`). The argument
//! is in `docs/ALGORITHM.md`, "Handover".

mod give;
mod line;
mod source;
mod sources;
mod take;
mod taker;
#[cfg(test)]
mod tests;
mod way;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use smol_str::SmolStr;

use crate::id::Member;
use crate::registry::Key;
use crate::time::Time;

use line::Line;
pub(crate) use source::{Sending, Source, Stage};
use sources::{Sources, Tally};
pub(crate) use taker::{Offer, Taker, Transfer, TransferStage};

/// How long a child waits after a move that failed before the next is tried.
pub(crate) const RETRY: Duration = Duration::from_secs(1);

/// How long without progress until what was sent last is sent again.
pub(crate) const REPEAT: Duration = Duration::from_millis(500);

/// States that are offered again at once.
const OFFERED: usize = 512;

/// Bytes of a state that a receiver grants beyond those it has.
pub(crate) const WINDOW: usize = 1 << 20;

/// Bytes of states beyond which no further one is taken, or granted room for.
const ROOM: usize = 4 << 20;

/// States that are asked for at once before anybody knows how large they are.
const BLIND: usize = 4;

/// States of other copies that one copy has taken and that are remembered.
const TAKEN: usize = 64;

/// States of other copies that wait until one copy has merged that of another.
const OFFERS: usize = 64;

/// An instance elsewhere.
pub(crate) type Target = (Member, u64);

/// An instance elsewhere and the checksum of the state of its that a copy here was given: it may have gone on since.
type Whose = (Target, u64);

/// A state that a copy here was given, and whether it has taken it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Given {
    pub(crate) whose: Whose,
    pub(crate) result: Result<(), SmolStr>,
    /// It was merged into what the copy had; else the copy began with it, and whose it was may have gone on since.
    pub(crate) merged: bool,
}

/// What a child that is to move waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Room {
    /// That one more copy may be asked for its state.
    Take,
    /// The same of a copy that another one goes before.
    Yield,
    /// That one more copy may stand by for one that serves.
    StandBy,
    /// The same for one that has ended, whose state its node keeps: it takes no other meanwhile, maybe.
    Inherit,
    /// That fewer copies are starting to take the place of others.
    Start,
    /// That one more copy may be ended before another starts.
    Leave,
}

impl Room {
    pub(crate) const ALL: [Room; 6] = [Room::Take, Room::Yield, Room::StandBy, Room::Inherit, Room::Start, Room::Leave];
}

/// Moves under way at this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Migrations {
    attempt: u32,
    sources: Sources,
    takers: BTreeMap<u64, Taker>,
    /// Children that wait until fewer are on their way. None waits for room of another sort than it needs.
    waiting: [Line; Room::ALL.len()],
    /// Children that were ended here so as to run elsewhere, and until when each counts as on its way.
    left: BTreeMap<Key, Time>,
    /// Copies that start here while another serves elsewhere that ends for them, without its state, and until when each counts.
    coming: BTreeMap<u64, Time>,
    /// About how large the states were that were taken of late.
    usual: Option<usize>,
    /// Instances elsewhere that were told to commit, and whose fate made a copy here serve again: never told again.
    burned: BTreeMap<u64, BTreeSet<Target>>,
    /// How often copies here have stood still for moves that came to nothing.
    in_vain: BTreeMap<u64, u32>,
    /// Whose states a copy here was given, and whether it has taken them.
    taken: BTreeMap<u64, Vec<Given>>,
    /// States that were offered to a copy here while it merged that of another, the last at the end.
    offers: BTreeMap<u64, Vec<Offer>>,
}

impl Migrations {
    /// A mark that was not used before.
    pub(crate) fn next_attempt(&mut self) -> u32 {
        self.attempt = self.attempt.wrapping_add(1);
        self.attempt
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sources.len() == 0 && self.takers.is_empty() && self.waiting_len() == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.sources.len() + self.takers.len() + self.waiting_len()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let left = self.left.values().copied().filter(|_| self.has_waiting_for(Room::Leave));
        let standing = self.takers.values().filter_map(|taker| taker.patience);
        let waits = self.has_waiting_for(Room::StandBy) || self.has_waiting_for(Room::Inherit);
        let standing = standing.filter(|_| waits);
        let coming = self.coming.values().copied().filter(|_| self.has_waiting_for(Room::Start));
        let takers = self.takers.values().filter_map(Taker::deadline);
        self.sources.deadline().into_iter().chain(takers).chain(left).chain(standing).chain(coming).min()
    }

    /// The copies and kept states, the first `most` of them, and those that take over, whose time has come.
    pub(crate) fn due(&mut self, now: Time, most: usize) -> (Vec<u64>, Vec<u64>) {
        let takers = self.takers.iter().filter(|(_, taker)| taker.deadline().is_some_and(|at| at <= now));
        (self.sources.due(now, most), takers.map(|(sequence, _)| *sequence).collect())
    }

    /// How long without progress until a state is offered again: of many, so few a second as a receiver can answer.
    pub(crate) fn repeat_after(&self) -> Duration {
        let times = 1 + self.sources.len() / OFFERED;
        REPEAT * u32::try_from(times).unwrap_or(u32::MAX)
    }

    /// What a member was sent last may be lost: it is sent again at once.
    pub(crate) fn repeat_to(&mut self, member: &Member, now: Time) {
        for sequence in self.sources.sending_to(member) {
            if let Some(sending) = self.sources.get_mut(sequence).and_then(|source| source.sending.as_mut()) {
                sending.repeat_at = now;
            }
        }
    }

    /// A step is over: the copy that was changed last is counted again.
    pub(crate) fn count(&mut self) {
        self.sources.count();
    }

    pub(crate) fn source(&self, sequence: u64) -> Option<&Source> {
        self.sources.get(sequence)
    }

    pub(crate) fn source_mut(&mut self, sequence: u64) -> Option<&mut Source> {
        self.sources.get_mut(sequence)
    }

    pub(crate) fn add_source(&mut self, sequence: u64, source: Source) {
        self.sources.insert(sequence, source);
    }

    pub(crate) fn end_source(&mut self, sequence: u64) -> Option<Source> {
        self.sources.remove(sequence)
    }

    pub(crate) fn taker(&self, sequence: u64) -> Option<&Taker> {
        if self.takers.is_empty() { None } else { self.takers.get(&sequence) }
    }

    pub(crate) fn taker_mut(&mut self, sequence: u64) -> Option<&mut Taker> {
        if self.takers.is_empty() { None } else { self.takers.get_mut(&sequence) }
    }

    pub(crate) fn add_taker(&mut self, sequence: u64, taker: Taker) {
        self.takers.insert(sequence, taker);
    }

    pub(crate) fn end_taker(&mut self, sequence: u64) -> Option<Taker> {
        if self.takers.is_empty() { None } else { self.takers.remove(&sequence) }
    }

    /// Whether a copy of this node stands by.
    pub(crate) fn stands_by(&self, sequence: u64) -> bool {
        self.taker(sequence).is_some_and(|taker| taker.stands_by)
    }

    /// An instance has ended: what was remembered for its sake goes. What it gave away is kept by its source.
    pub(crate) fn forget(&mut self, sequence: u64) {
        self.end_taker(sequence);
        self.came(sequence);
        self.burned.remove(&sequence);
        self.in_vain.remove(&sequence);
        self.taken.remove(&sequence);
        self.offers.remove(&sequence);
    }

    /// An instance elsewhere is never told anything by this copy's node again.
    pub(crate) fn burn(&mut self, sequence: u64, target: Target) {
        self.burned.entry(sequence).or_default().insert(target);
    }

    /// That instance is gone.
    pub(crate) fn burned_down(&mut self, sequence: u64, target: &Target) {
        if let Some(burned) = self.burned.get_mut(&sequence) {
            burned.remove(target);
        }
    }

    /// A copy here has stood still for a move that came to nothing. For how long it is not asked again: ever longer.
    pub(crate) fn stood_still(&mut self, sequence: u64) -> Duration {
        let times = self.in_vain.entry(sequence).or_default();
        let wait = RETRY * (1 << *times);
        *times = (*times + 1).min(5);
        wait
    }

    /// Whether a copy here may be spared for longer than others.
    pub(crate) fn has_stood_still(&self, sequence: u64) -> bool {
        self.in_vain.contains_key(&sequence)
    }

    pub(crate) fn is_burned(&self, sequence: u64, target: &Target) -> bool {
        self.burned.get(&sequence).is_some_and(|burned| burned.contains(target))
    }

    /// A copy of this node was given the state of another, and has taken it or not.
    pub(crate) fn took(&mut self, sequence: u64, given: Given) {
        let taken = self.taken.entry(sequence).or_default();
        if taken.len() >= TAKEN {
            drop(taken.remove(0));
        }
        taken.push(given);
    }

    /// What came of that, if it was given that state.
    pub(crate) fn has_taken(&self, sequence: u64, of: &Whose) -> Option<&Result<(), SmolStr>> {
        let taken = self.taken.get(&sequence)?;
        taken.iter().find(|given| given.whose == *of).map(|given| &given.result)
    }

    /// Whether it has merged the state of that instance.
    pub(crate) fn has_merged(&self, sequence: u64, from: &Target) -> bool {
        let its = |given: &Given| given.merged && given.whose.0 == *from && given.result.is_ok();
        self.taken.get(&sequence).is_some_and(|taken| taken.iter().any(its))
    }

    /// A state is to be merged once the copy has merged that of another. Of what one copy offers the last counts; of too many
    /// the first, and the others are offered again.
    pub(crate) fn defer(&mut self, sequence: u64, offer: Offer) {
        let offers = self.offers.entry(sequence).or_default();
        offers.retain(|other| other.from != offer.from);
        if offers.len() < OFFERS {
            offers.push(offer);
        }
    }

    /// An offer is off.
    pub(crate) fn withdraw(&mut self, sequence: u64, from: &Target) {
        if let Some(offers) = self.offers.get_mut(&sequence) {
            offers.retain(|offer| offer.from != *from);
        }
    }

    /// What a copy may merge next: what was offered last. One that is not offered again may have been given up.
    pub(crate) fn next_offer(&mut self, sequence: u64) -> Option<Offer> {
        let offers = self.offers.get_mut(&sequence)?;
        let next = offers.pop();
        if offers.is_empty() {
            self.offers.remove(&sequence);
        }
        next
    }

    // ---- the budget

    /// A child waits until there is room for its move.
    pub(crate) fn wait(&mut self, room: Room, key: &Key) {
        self.waiting[room as usize].push(key);
    }

    /// Takes the child that has waited for such room for longest.
    pub(crate) fn next_waiting(&mut self, room: Room) -> Option<Key> {
        self.waiting[room as usize].pop()
    }

    pub(crate) fn waits(&self, key: &Key) -> bool {
        self.waiting.iter().any(|waiting| waiting.has(key))
    }

    pub(crate) fn has_waiting_for(&self, room: Room) -> bool {
        self.waiting[room as usize].len() > 0
    }

    fn waiting_len(&self) -> usize {
        self.waiting.iter().map(Line::len).sum()
    }

    /// Whether one more copy may be asked for its state. Few are at a time: states are taken late and dropped early.
    ///
    /// One that `yields` to another copy of its child waits only for those that are about to end: whoever is to have the child may
    /// wait for it, and hold up all others meanwhile. What is left of it holds up nobody either.
    pub(crate) fn may_take_one(&self, most: usize, yields: bool) -> bool {
        let Tally { len, asked, held } = self.sources.tally(yields);
        let blind = match self.usual {
            Some(usual) => (ROOM / usual.max(1)).max(1),
            None => BLIND,
        };
        len == 0 || asked < blind && held < ROOM && len < most
    }

    /// Whether one more copy may be ended so that another can start elsewhere.
    pub(crate) fn may_leave(&self, most: usize) -> bool {
        self.left.len() < most
    }

    /// A copy is ended so that another can start elsewhere: until that serves, and at most until then, it is on its way.
    pub(crate) fn leaves(&mut self, key: &Key, until: Time) {
        self.left.insert(key.clone(), until);
    }

    /// A child that was on its way serves somewhere, or is not to run any more.
    pub(crate) fn arrived(&mut self, key: &Key) {
        if !self.left.is_empty() {
            self.left.remove(key);
        }
    }

    /// Whether one more copy may be started to take the place of another.
    pub(crate) fn may_come(&self, most: usize) -> bool {
        self.coming.len() < most
    }

    /// A copy starts to take the place of another: until it is up, and at most until then, it is on its way.
    pub(crate) fn comes(&mut self, sequence: u64, until: Time) {
        self.coming.insert(sequence, until);
    }

    /// A copy is up, or never will be.
    pub(crate) fn came(&mut self, sequence: u64) {
        if !self.coming.is_empty() {
            self.coming.remove(&sequence);
        }
    }

    /// Whatever has become of those that have been on their way for so long, they do not hold up others.
    pub(crate) fn give_up_waiting(&mut self, now: Time) {
        if ![Room::Leave, Room::StandBy, Room::Inherit, Room::Start].into_iter().any(|room| self.has_waiting_for(room))
        {
            return;
        }
        self.left.retain(|_, until| *until > now);
        self.coming.retain(|_, until| *until > now);
        self.takers.values_mut().for_each(|taker| taker.patience = taker.patience.filter(|until| *until > now));
    }

    /// A copy has given a state of this size.
    pub(crate) fn note_size(&mut self, len: usize) {
        self.usual = Some(len.max(self.usual.map_or(0, |usual| usual - usual / 8)));
    }

    /// Whether one more copy may be started beside one that serves elsewhere, or for what one has left (`inherits`). Neither sort waits
    /// for the other: the copies that serve may wait for those that have ended.
    pub(crate) fn may_stand_by(&self, most: usize, inherits: bool) -> bool {
        let alike = |taker: &&Taker| taker.inherits == inherits && taker.is_under_way();
        self.takers.values().filter(alike).count() < most
    }

    /// Whether there is room to receive a state of this size.
    pub(crate) fn may_receive(&self, len: usize) -> bool {
        let coming: usize = self.takers.values().map(Taker::coming).sum();
        coming == 0 || coming.saturating_add(len) <= ROOM
    }
}
