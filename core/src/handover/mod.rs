//! The moves of children that are under way on this node: copies that migrate away (`source`), and copies that take
//! over a state (`taker`). The correctness argument is in `docs/ALGORITHM.md`, "Handover".

mod give;
mod history;
mod kept;
mod line;
mod locked;
mod outage;
mod proof;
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

use crate::driver::QueuedMessage;
use crate::hashing::stable_hash;
use crate::id::{ChildId, Member, Token};
use crate::registry::Key;
use crate::request::CallError;
use crate::time::{Time, earlier};

use line::Line;
use outage::Outage;
use proof::Proof;
pub(crate) use source::{Sending, Source, Stage};
use sources::{Sources, Tally};
pub(crate) use taker::{Offer, Taker, Transfer, TransferStage};

/// The back-off after a failed move.
pub(crate) const RETRY: Duration = Duration::from_secs(1);

/// How long a transfer may make no progress before the source retransmits.
pub(crate) const REPEAT: Duration = Duration::from_millis(500);

/// The retransmission interval grows by [`REPEAT`] for every `OFFERED` states that this node is handing over at once.
const OFFERED: usize = 512;

/// The receive window of a transfer, in bytes.
pub(crate) const WINDOW: usize = 1 << 20;

/// The memory budget for states, in bytes. Beyond it, this node neither takes snapshots nor receives more states.
const ROOM: usize = 4 << 20;

/// The memory limit, in bytes, for the states that a hub keeps while it has no quorum. States beyond it are dropped.
const KEPT: usize = 1 << 30;

/// How many snapshots are requested at once while their usual size is unknown.
const BLIND: usize = 4;

/// How many received states are remembered for one copy, to detect repeated offers.
const TAKEN: usize = 64;

/// How many offers may queue for one copy while it merges another state.
const OFFERS: usize = 64;

/// The sender or receiver of a handover: a member, and the sequence number of its instance.
pub(crate) type Target = (Member, u64);

/// Identifies a state, and the earlier states that were adopted or merged into it. The identity is the same whichever
/// instance offers the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Identity {
    id: u64,
    /// The ids of the most recent states that were adopted or merged into this state, by its instance or by a
    /// predecessor; oldest first.
    includes: Vec<u64>,
}

impl Identity {
    /// The identity of a snapshot. The checksum is part of its id, since the instance may resume and change its state.
    fn of((member, sequence): &Target, checksum: u64, includes: Vec<u64>) -> Self {
        let text = alloc::format!("{}/{}/{sequence}/{checksum}", member.node, member.boot);
        Self { id: stable_hash(text.as_bytes()), includes }
    }
}

/// A state that was given to a local copy, and whether the copy accepted it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Given {
    id: u64,
    /// The instance that offered the state.
    from: Target,
    checksum: u64,
    /// The fencing token of the copy that produced the state. Before protocol version 4, offers carry no id, so only
    /// this token identifies a kept state that is offered again in the name of another instance.
    token: Option<Token>,
    result: Result<(), SmolStr>,
    /// True if the state was given for a merge. False for a handover, whose sender may have resumed serving since.
    merged: bool,
    /// After `Commit`, the fencing token that the receiver had as a standby; otherwise 0. A sender with a lower token
    /// is still frozen, since it takes a higher token when it resumes.
    frozen_below: u64,
}

/// The kinds of move that each have a separate concurrency budget. With a single budget, two nodes could each fill
/// theirs with moves that wait for the other node, and deadlock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Room {
    /// Snapshots of copies that move to another node.
    Take,
    /// Snapshots of copies that have lost a conflict with another copy, which is to merge their state.
    Yield,
    /// Standbys that will take over from a serving copy.
    StandBy,
    /// Standbys that will take over the kept state of an ended copy. Until they do, the node that keeps the state may
    /// be unable to take further snapshots.
    Inherit,
    /// Copies that start as replacements.
    Start,
    /// Copies that end before their successors start.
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
    /// The children whose moves wait for room in a budget, with one queue for each `Room`.
    waiting: [Line; Room::ALL.len()],
    /// Children that were ended here to run elsewhere, and until when each counts against the budget.
    left: BTreeMap<Key, Time>,
    /// Replacements that start here (hot swap without handover), and until when each counts against the budget.
    coming: BTreeMap<u64, Time>,
    /// A decaying maximum of recent snapshot sizes.
    usual: Option<usize>,
    /// For each local copy, the standbys that it has aborted or presumed dead. It never sends them a state again.
    abandoned: BTreeMap<u64, BTreeSet<Target>>,
    /// For each local copy, how many moves failed after a long freeze.
    long_freezes: BTreeMap<u64, u32>,
    /// For each local copy, the states that it was given, with the results.
    taken: BTreeMap<u64, Vec<Given>>,
    /// For each local copy, the offers that arrived during another merge, the newest last.
    offers: BTreeMap<u64, Vec<Offer>>,
    /// For each local copy, the ids of the states that were adopted or merged into its state. Filled only in hubs that
    /// merge states.
    includes: BTreeMap<u64, Vec<u64>>,
    proof: Proof,
    outage: Outage,
    /// How many states this node has lost.
    lost: u64,
}

impl Migrations {
    /// A fresh attempt number.
    pub(crate) fn next_attempt(&mut self) -> u32 {
        self.attempt = self.attempt.wrapping_add(1);
        self.attempt
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sources.len() == 0 && self.takers.is_empty() && self.waiting_len() == 0
    }

    /// Whether the starts of any children are delayed until members return from an outage.
    pub(crate) fn delays_starts(&self) -> bool {
        self.outage.delays_starts()
    }

    pub(crate) fn len(&self) -> usize {
        self.sources.len() + self.takers.len() + self.waiting_len()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let mut next = self.takers.values().map(Taker::deadline).fold(self.sources.deadline(), earlier);
        next = earlier(next, earlier(self.proof.deadline(), self.outage.deadline()));
        // Budget slots need an expiry timer only while a child waits for one.
        if self.has_waiting_for(Room::Leave) {
            next = earlier(next, self.left.values().copied().min());
        }
        if self.has_waiting_for(Room::StandBy) || self.has_waiting_for(Room::Inherit) {
            next = self.takers.values().map(|taker| taker.counts_until).fold(next, earlier);
        }
        if self.has_waiting_for(Room::Start) {
            next = earlier(next, self.coming.values().copied().min());
        }
        next
    }

    /// Returns the sequence numbers of the senders (at most `most`) and of the receivers of states whose deadlines have
    /// passed.
    pub(crate) fn due(&mut self, now: Time, most: usize) -> (Vec<u64>, Vec<u64>) {
        let takers = self.takers.iter().filter(|(_, taker)| taker.deadline().is_some_and(|at| at <= now));
        (self.sources.due(now, most), takers.map(|(sequence, _)| *sequence).collect())
    }

    /// The retransmission interval. It grows with the number of states that this node is handing over, so that
    /// receivers can keep up.
    pub(crate) fn repeat_after(&self) -> Duration {
        let times = 1 + self.sources.len() / OFFERED;
        REPEAT * u32::try_from(times).unwrap_or(u32::MAX)
    }

    /// Retransmits to a member at once: a broken link may have lost the last messages.
    pub(crate) fn repeat_to(&mut self, member: &Member, now: Time) {
        for sequence in self.sources.sending_to(member) {
            if let Some(sending) = self.sources.get_mut(sequence).and_then(|source| source.sending.as_mut()) {
                sending.repeat_at = now;
            }
        }
    }

    /// Called at the end of a step: updates the totals and the deadline index for the source that was changed last.
    pub(crate) fn count(&mut self) {
        self.sources.count();
    }

    pub(crate) fn source(&self, sequence: u64) -> Option<&Source> {
        self.sources.get(sequence)
    }

    pub(crate) fn source_mut(&mut self, sequence: u64) -> Option<&mut Source> {
        self.sources.get_mut(sequence)
    }

    pub(crate) fn buffers(&mut self) -> Buffers<'_> {
        Buffers(self)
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

    /// Whether a local copy is a standby.
    pub(crate) fn stands_by(&self, sequence: u64) -> bool {
        self.taker(sequence).is_some_and(|taker| taker.stands_by)
    }

    /// Forgets an instance that has ended. Its [`Source`], if it has one, stays.
    pub(crate) fn forget(&mut self, sequence: u64) {
        self.end_taker(sequence);
        self.came(sequence);
        self.abandoned.remove(&sequence);
        self.long_freezes.remove(&sequence);
        self.taken.remove(&sequence);
        self.offers.remove(&sequence);
        self.includes.remove(&sequence);
        self.proof.forget(sequence);
    }

    /// Rules out a standby as this copy's successor: it may hold an outdated state.
    pub(crate) fn abandon(&mut self, sequence: u64, target: Target) {
        self.abandoned.entry(sequence).or_default().insert(target);
    }

    /// Forgets an abandoned standby once it has been removed from the registry.
    pub(crate) fn forget_abandoned(&mut self, sequence: u64, target: &Target) {
        if let Some(abandoned) = self.abandoned.get_mut(&sequence) {
            abandoned.remove(target);
        }
    }

    /// Counts a move that failed after a long freeze. Returns the back-off, which doubles up to 32 s.
    pub(crate) fn count_long_freeze(&mut self, sequence: u64) -> Duration {
        let times = self.long_freezes.entry(sequence).or_default();
        let wait = RETRY * (1 << *times);
        *times = (*times + 1).min(5);
        wait
    }

    /// Whether a move of this copy has failed after a long freeze.
    pub(crate) fn had_long_freeze(&self, sequence: u64) -> bool {
        self.long_freezes.contains_key(&sequence)
    }

    pub(crate) fn is_abandoned(&self, sequence: u64, target: &Target) -> bool {
        self.abandoned.get(&sequence).is_some_and(|abandoned| abandoned.contains(target))
    }

    /// Records that a local copy was given a state, and the result.
    pub(crate) fn took(&mut self, sequence: u64, given: Given) {
        let taken = self.taken.entry(sequence).or_default();
        if taken.len() >= TAKEN {
            drop(taken.remove(0));
        }
        taken.push(given);
    }

    /// Records that the state of a local copy now includes `state`.
    fn include(&mut self, sequence: u64, state: &Identity) {
        let ids = self.includes.entry(sequence).or_default();
        for id in state.includes.iter().chain([&state.id]) {
            ids.retain(|known| known != id);
            ids.push(*id);
        }
        ids.drain(..ids.len().saturating_sub(TAKEN));
    }

    /// If this copy or a predecessor was already given the offered state, returns the result of that attempt.
    fn has_taken(&self, sequence: u64, offer: &Offer, token: &Token) -> Option<Result<(), SmolStr>> {
        if self.includes.get(&sequence).is_some_and(|ids| ids.contains(&offer.state.id)) {
            return Some(Ok(()));
        }
        let same = |given: &&Given| {
            given.id == offer.state.id || given.checksum == offer.checksum && given.token.as_ref() == Some(token)
        };
        self.taken.get(&sequence)?.iter().find(same).map(|given| given.result.clone())
    }

    /// Records the `Commit` for the state that a standby took last. `token` is the standby's token.
    pub(crate) fn committed(&mut self, sequence: u64, token: u64) {
        if let Some(given) = self.taken.get_mut(&sequence).and_then(|taken| taken.last_mut()) {
            given.frozen_below = token;
        }
    }

    /// Whether the local copy `sequence` is the successor of `source`: `source` has sent it `Commit`, and `token`, the
    /// current fencing token of `source`, shows that `source` has not resumed serving since.
    pub(crate) fn has_succeeded(&self, sequence: u64, source: &Target, token: u64) -> bool {
        let its = |given: &Given| given.from == *source && token < given.frozen_below;
        self.taken.get(&sequence).is_some_and(|taken| taken.iter().any(its))
    }

    /// Whether a local copy has successfully merged the state of instance `from`.
    pub(crate) fn has_merged(&self, sequence: u64, from: &Target) -> bool {
        let its = |given: &Given| given.merged && given.from == *from && given.result.is_ok();
        self.taken.get(&sequence).is_some_and(|taken| taken.iter().any(its))
    }

    /// Queues an offer behind the current merge, replacing any earlier offer of the same source. If the queue is full,
    /// the offer is dropped, and the source retransmits it.
    pub(crate) fn defer(&mut self, sequence: u64, offer: Offer) {
        let offers = self.offers.entry(sequence).or_default();
        offers.retain(|other| other.from != offer.from);
        if offers.len() < OFFERS {
            offers.push(offer);
        }
    }

    /// Drops the queued offer of a source.
    pub(crate) fn withdraw(&mut self, sequence: u64, from: &Target) {
        if let Some(offers) = self.offers.get_mut(&sequence) {
            offers.retain(|offer| offer.from != *from);
        }
    }

    /// The next offer to merge: the newest, since the source of an older one may have given up.
    pub(crate) fn next_offer(&mut self, sequence: u64) -> Option<Offer> {
        let offers = self.offers.get_mut(&sequence)?;
        let next = offers.pop();
        if offers.is_empty() {
            self.offers.remove(&sequence);
        }
        next
    }

    // ---- the budget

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

    fn waiting_len(&self) -> usize {
        self.waiting.iter().map(Line::len).sum()
    }

    /// Whether the budget allows one more snapshot.
    ///
    /// A copy that `yields` (has lost a conflict with a duplicate) waits only for copies that are taking a snapshot or
    /// ending. Waiting for other moves could deadlock, because they may themselves be waiting for this copy. For the
    /// same reason its kept state counts against no budget.
    pub(crate) fn may_take_one(&self, most: usize, yields: bool) -> bool {
        let Tally { len, asked, bytes_held } = self.sources.tally(yields);
        let blind = match self.usual {
            Some(usual) => (ROOM / usual.max(1)).max(1),
            None => BLIND,
        };
        len == 0 || asked < blind && bytes_held < ROOM && len < most
    }

    /// Whether one more copy may be ended so that another can start elsewhere.
    pub(crate) fn may_leave(&self, most: usize) -> bool {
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
    pub(crate) fn may_start_replacement(&self, most: usize) -> bool {
        self.coming.len() < most
    }

    /// Counts a replacement against the budget [`Room::Start`] until it has started or the time `until` has passed.
    pub(crate) fn comes(&mut self, sequence: u64, until: Time) {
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
    pub(crate) fn note_size(&mut self, len: usize) {
        self.usual = Some(len.max(self.usual.map_or(0, |usual| usual - usual / 8)));
    }

    /// Whether the budget allows one more standby. Standbys that take over the kept state of an ended copy (`inherits`)
    /// have a separate budget, since moves of serving copies may be waiting for them.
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

/// Access to the message buffers of the copies that are frozen for a handover, and to nothing else.
pub(crate) struct Buffers<'a>(&'a mut Migrations);

impl Buffers<'_> {
    /// Buffers a message if the copy is frozen, and otherwise returns it. Fails if the buffer is closed or full.
    pub(crate) fn intercept(
        &mut self,
        id: &ChildId,
        sequence: u64,
        message: QueuedMessage,
    ) -> Result<Option<QueuedMessage>, CallError> {
        let Some(source) = self.0.source_mut(sequence) else { return Ok(Some(message)) };
        if !source.is_buffering() {
            return Err(CallError::NotFound(id.clone()));
        }
        if source.buffer(message) { Ok(None) } else { Err(CallError::Overloaded(id.clone())) }
    }
}
