//! The moves of children that are under way on this node: copies that migrate away (`source`), and copies that take
//! over a state (`taker`). The correctness argument is in `docs/internals/ALGORITHM.md`, "Handover".

mod budget;
mod deposits;
mod freshness;
mod heal;
mod history;
mod incoming;
mod indexed;
mod kept;
mod leaving;
mod locked;
mod orphans;
mod outage;
mod outgoing;
mod send;
mod source;
mod sources;
mod stage;
mod taker;
mod takers;
#[cfg(test)]
mod tests;
pub(crate) mod trials;
mod turns;
mod wait_queue;
mod waiting;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use smol_str::SmolStr;

use crate::driver::StopReason;
use crate::hashing::stable_hash;
use crate::id::{Member, NodeId, Token};
use crate::registry::Key;
use crate::site::Site;
use crate::util::backoff::Backoff;
use crate::wire::protocol::HubMessage;

use crate::time::{Time, earlier};
use deposits::Holders;
use freshness::FreshnessProof;
use heal::{Heal, Past};
pub(crate) use incoming::Header;
pub(crate) use incoming::emit_serve;
use leaving::Leave;
use outage::Outage;
pub(crate) use source::{Sending, Source};
use sources::Sources;
pub(crate) use stage::Stage;
pub(crate) use taker::{Beginning, Offer, Taker, Transfer, TransferStage};
use takers::Takers;
use wait_queue::WaitQueue;
pub use waiting::WaitingState;

pub(crate) const RETRY_BACKOFF: Duration = Duration::from_secs(1);
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(32);

/// How long a transfer may make no progress before the source retransmits.
pub(crate) const RESEND_INTERVAL: Duration = Duration::from_millis(500);

/// The retransmission interval grows by [`RESEND_INTERVAL`] for every `STATES_PER_RESEND_INTERVAL` states that this node is
/// handing over at once.
const STATES_PER_RESEND_INTERVAL: usize = 512;

/// The receive window of a transfer, in bytes.
pub(crate) const RECEIVE_WINDOW_BYTES: usize = 1 << 20;

/// The memory budget for states, in bytes. Beyond it, this node neither takes snapshots nor receives more states.
const MAX_TOTAL_STATE_BYTES: usize = 4 << 20;

/// The memory limit, in bytes, for the states that wait, or that a hub keeps while it has no quorum. Beyond it no further
/// copy moves, the node takes no deposit, and a lock drops further states.
const MAX_KEPT_BYTES: usize = 1 << 30;

/// How many snapshots are requested at once while their usual size is unknown.
const MAX_UNSIZED_SNAPSHOTS: usize = 4;

/// How many received states are remembered for one copy, to detect repeated offers.
const MAX_RECEIVED_STATES: usize = 64;

/// How many offers may queue for one copy while it merges another state.
const MAX_QUEUED_OFFERS: usize = 64;

/// The sender or receiver of a handover: a member, and the sequence number of its instance.
pub(crate) type InstanceRef = (Member, u64);

/// Identifies a state, and the earlier states that were adopted or merged into it. The identity is the same whichever
/// instance offers the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct StateIdentity {
    id: u64,
    /// The ids of the most recent states that were adopted or merged into this state, by its instance or by a
    /// predecessor; oldest first.
    included_ids: Vec<u64>,
    /// The sizes of the belongings with which the state's bytes end.
    belongings: [u64; 3],
    /// How many microseconds this node's clock is ahead of the clock that the belongings refer to.
    clock_offset: i64,
    /// The past that came with the state's offer, or that the state had when this node took it back.
    past: Past,
}

impl StateIdentity {
    /// The identity of a snapshot. The checksum is part of its id, since the instance may resume and change its state.
    fn of((member, sequence): &InstanceRef, checksum: u64, includes: Vec<u64>) -> Self {
        let text = alloc::format!("{}/{}/{sequence}/{checksum}", member.node, member.boot);
        Self { id: stable_hash(text.as_bytes()), included_ids: includes, ..Self::default() }
    }
}

/// A state that was given to a local copy, and whether the copy accepted it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ReceivedState {
    id: u64,
    /// The instance that offered the state.
    source_instance: InstanceRef,
    checksum: u64,
    /// The fencing token of the copy that produced the state.
    token: Option<Token>,
    result: Result<(), SmolStr>,
    /// True if the state was given for a merge. False for a handover, whose sender may have resumed serving since.
    is_merge: bool,
    /// After `Commit`, the fencing token that the receiver had as a standby; otherwise 0. A sender with a lower token
    /// is still frozen, since it takes a higher token when it resumes.
    commit_token: u64,
}

/// The kinds of move that each have a separate concurrency budget. With a single budget, two nodes could each fill
/// theirs with moves that wait for the other node, and deadlock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum MoveBudget {
    /// Snapshots of copies that move to another node.
    Snapshot,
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
    /// Holders that await the deposits of leaving members.
    Hold,
}

impl MoveBudget {
    pub(crate) const ALL: [MoveBudget; 7] = [
        MoveBudget::Snapshot,
        MoveBudget::Yield,
        MoveBudget::StandBy,
        MoveBudget::Inherit,
        MoveBudget::Start,
        MoveBudget::Leave,
        MoveBudget::Hold,
    ];
}

/// The change that a handover needs next from its local instance. `coordinator/migration.rs` makes it.
pub(crate) enum HandoverAction {
    /// Do nothing with the instance for now, not even by a grant.
    Wait,
    Stop(StopReason),
    /// Hide the instance, but do not stop it yet. If an attempt and its deadline are given, ask for the last snapshot.
    Save(Option<(u32, Duration)>),
    /// Stop the instance if it is still there, and drop its state.
    Discard,
    /// Give up the claim of an instance that has ended.
    Release,
    /// Delay the next attempt to move.
    BackOff,
    /// Leave the kept state alone until this time.
    AwaitTurn(Time),
    /// Let the frozen copy serve again.
    Thaw,
    /// Let the frozen copy serve again, and delay its next move for this long.
    Retry(Duration),
    /// Let the frozen copy serve under a new token, since its successor was lost after `Commit`.
    Resume {
        lost: InstanceRef,
        backs_off: bool,
    },
    /// Start a copy with the kept state.
    Reclaim,
    /// Let the standby begin to serve.
    Serve,
    /// Stop the standby, and delay its replacement.
    Abort,
    /// Abort the standby, which has failed to accept its state.
    Fail(SmolStr),
    /// Abort the standby, and then send this answer to an offer.
    Reject(Box<(Member, HubMessage)>),
}

/// Moves under way at this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Migrations {
    attempt: u32,
    sources: Sources,
    takers: Takers,
    /// When a chunk was last sent to each node, or acknowledged by it.
    chunks_moved_at: BTreeMap<NodeId, Time>,
    /// The takers that try a waiting state again.
    retrying: BTreeSet<u64>,
    turns: turns::Turns,
    /// The children whose moves wait for room in a budget, with one queue for each `MoveBudget`.
    waiting: [WaitQueue; MoveBudget::ALL.len()],
    /// Children that were ended here to run elsewhere, and until when each counts against the budget.
    leave_slots: BTreeMap<Key, Time>,
    /// Replacements that start here (hot swap without handover), and until when each counts against the budget.
    start_slots: BTreeMap<u64, Time>,
    /// A decaying maximum of recent snapshot sizes.
    usual_snapshot_size: Option<usize>,
    /// For each local copy, the standbys that it has aborted or presumed dead. It never sends them a state again.
    abandoned_standbys: BTreeMap<u64, BTreeSet<InstanceRef>>,
    /// The local copies that have aborted a standby only for its old token. Their back-off times the repetition of
    /// `Abort`, and does not delay the next standby.
    replacing_stale_standby: BTreeSet<u64>,
    /// For each local copy, the moves that have failed in their snapshots, or after a long freeze.
    move_backoffs: BTreeMap<u64, Backoff>,
    /// For each local copy, the states that it was given, with the results.
    received_states: BTreeMap<u64, Vec<ReceivedState>>,
    /// For each local copy, the offers that arrived during another merge, the newest last.
    queued_offers: BTreeMap<u64, Vec<Offer>>,
    /// For each local copy, the ids of the states that were adopted or merged into its state. Filled only in hubs that
    /// merge states.
    included_states: BTreeMap<u64, Vec<u64>>,
    proof: FreshnessProof,
    outage: Outage,
    pub(crate) heal: Heal,
    leave: Option<Leave>,
    holders: Holders,
    /// How many of this node's states each member has confirmed as deposits.
    keepers: BTreeMap<NodeId, u64>,
    lost_states: u64,
}

impl Migrations {
    /// A fresh attempt number.
    fn next_attempt(&mut self) -> u32 {
        self.attempt = self.attempt.wrapping_add(1);
        self.attempt
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sources.is_empty() && self.takers.is_empty() && self.waiting_len() == 0
    }

    /// Whether the starts of any children are delayed until members return from an outage.
    pub(crate) fn delays_starts(&self) -> bool {
        self.outage.delays_starts()
    }

    pub(crate) fn len(&self) -> usize {
        self.sources.len() + self.takers.len() + self.waiting_len()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let mut next = earlier(self.sources.deadline(), self.takers.deadline());
        next = earlier(next, earlier(self.proof.deadline(), self.outage.deadline()));
        next = earlier(next, self.leave.as_ref().and_then(Leave::deadline));

        // Budget slots need an expiry timer only while a child waits for one.
        if self.has_waiting_for(MoveBudget::Leave) {
            next = earlier(next, self.leave_slots.values().copied().min());
        }

        if self.has_waiting_for(MoveBudget::StandBy) || self.has_waiting_for(MoveBudget::Inherit) {
            next = earlier(next, self.takers.next_slot_end());
        }
        if self.has_waiting_for(MoveBudget::Start) {
            next = earlier(next, self.start_slots.values().copied().min());
        }

        next
    }

    /// Returns the sequence numbers of the senders (at most `most`) and of the receivers of states whose deadlines have
    /// passed.
    pub(crate) fn due(&mut self, now: Time, most: usize) -> (Vec<u64>, Vec<u64>) {
        (self.sources.due(now, most), self.takers.due(now))
    }

    /// The retransmission interval. It grows with the number of states that this node is handing over, so that
    /// receivers can keep up.
    fn resend_interval(&self) -> Duration {
        let times = 1 + self.sources.len() / STATES_PER_RESEND_INTERVAL;
        RESEND_INTERVAL * u32::try_from(times).unwrap_or(u32::MAX)
    }

    /// Retransmits to a member at once: a broken link may have lost the last messages.
    pub(crate) fn resend_to(&mut self, member: &Member, now: Time) {
        self.chunks_moved_at.remove(&member.node);
        for sequence in self.sources.sending_to(member) {
            if let Some(sending) = self.sources.get_mut(sequence).and_then(|source| source.sending.as_mut()) {
                sending.resend_at = now;
            }
        }
    }

    /// The number of successors on `node` that have been sent `Commit`, and do not serve yet.
    pub(crate) fn commits_to(&self, site: &Site, node: &NodeId) -> usize {
        let Some(peer) = site.peers.get(node) else { return 0 };
        let sources = self
            .sources
            .sending_to(&peer.member)
            .into_iter()
            .filter_map(|at| self.source(at));
        sources.filter(|source| source.is_committed() && !source.is_delivered()).count()
    }

    /// Called at the end of a step: updates the totals and the deadlines for the source and the taker that were
    /// changed last.
    pub(crate) fn reindex(&mut self) {
        self.sources.reindex();
        self.takers.reindex();
    }

    pub(crate) fn source(&self, sequence: u64) -> Option<&Source> {
        self.sources.get(sequence)
    }

    fn source_mut(&mut self, sequence: u64) -> Option<&mut Source> {
        self.sources.get_mut(sequence)
    }

    fn add_source(&mut self, sequence: u64, source: Source) {
        self.sources.insert(sequence, source);
    }

    pub(crate) fn end_source(&mut self, sequence: u64) -> Option<Source> {
        let mut source = self.sources.remove(sequence)?;
        source.identity.past = self.heal.past(sequence);
        Some(source)
    }

    pub(crate) fn taker(&self, sequence: u64) -> Option<&Taker> {
        self.takers.get(sequence)
    }

    fn taker_mut(&mut self, sequence: u64) -> Option<&mut Taker> {
        self.takers.get_mut(sequence)
    }

    fn add_taker(&mut self, sequence: u64, taker: Taker) {
        self.takers.insert(sequence, taker);
    }

    fn end_taker(&mut self, sequence: u64) -> Option<Taker> {
        if self.takers.is_empty() {
            None
        } else {
            self.retrying.remove(&sequence);
            self.holders.remove(sequence);
            self.takers.remove(sequence)
        }
    }

    pub(crate) fn standbys(&self) -> impl Iterator<Item = u64> {
        self.takers.sequences().filter(|sequence| self.is_standby(*sequence))
    }

    pub(crate) fn is_standby(&self, sequence: u64) -> bool {
        self.taker(sequence).is_some_and(|taker| taker.is_standby)
    }

    /// Whether a state has begun to reach a local copy.
    pub(crate) fn has_transfer(&self, sequence: u64) -> bool {
        self.taker(sequence).is_some_and(|taker| taker.transfer.is_some())
    }

    /// Forgets an instance that has ended. Its [`Source`], if it has one, stays.
    pub(crate) fn forget_instance(&mut self, sequence: u64) {
        self.end_taker(sequence);
        self.free_start_slot(sequence);
        self.abandoned_standbys.remove(&sequence);
        self.replacing_stale_standby.remove(&sequence);
        self.move_backoffs.remove(&sequence);
        self.received_states.remove(&sequence);
        self.queued_offers.remove(&sequence);
        self.included_states.remove(&sequence);
        self.proof.forget_instance(sequence);
        self.heal.forget_instance(sequence);
    }

    /// Rules out a standby as this copy's successor: it may hold an outdated state.
    pub(crate) fn abandon_standby(&mut self, sequence: u64, target: InstanceRef) {
        self.abandoned_standbys.entry(sequence).or_default().insert(target);
    }

    /// Forgets an abandoned standby once it has been removed from the registry.
    fn forget_abandoned(&mut self, sequence: u64, target: &InstanceRef) {
        if let Some(abandoned) = self.abandoned_standbys.get_mut(&sequence) {
            abandoned.remove(target);
        }
    }

    /// Counts a move that has failed in its snapshot, or after a long freeze. Returns the back-off, which doubles.
    fn count_costly_abort(&mut self, sequence: u64) -> Duration {
        self.replacing_stale_standby.remove(&sequence);
        self.move_backoffs
            .entry(sequence)
            .or_default()
            .next(RETRY_BACKOFF, MAX_RETRY_BACKOFF)
    }

    pub(crate) fn has_grown_backoff(&self, sequence: u64) -> bool {
        self.move_backoffs.contains_key(&sequence)
    }

    /// Resets all back-offs that have grown, and returns their copies.
    pub(crate) fn reset_backoffs(&mut self) -> impl Iterator<Item = u64> + use<> {
        core::mem::take(&mut self.move_backoffs).into_keys()
    }

    fn is_abandoned(&self, sequence: u64, target: &InstanceRef) -> bool {
        self.abandoned_standbys
            .get(&sequence)
            .is_some_and(|abandoned| abandoned.contains(target))
    }

    /// Records that a local copy was given a state, and the result.
    fn record_received(&mut self, sequence: u64, given: ReceivedState) {
        let taken = self.received_states.entry(sequence).or_default();
        if taken.len() >= MAX_RECEIVED_STATES {
            drop(taken.remove(0));
        }
        taken.push(given);
    }

    /// Records that the state of a local copy now includes `state`.
    fn record_included(&mut self, sequence: u64, state: &StateIdentity) {
        let ids = self.included_states.entry(sequence).or_default();
        for id in state.included_ids.iter().chain([&state.id]) {
            ids.retain(|known| known != id);
            ids.push(*id);
        }
        ids.drain(..ids.len().saturating_sub(MAX_RECEIVED_STATES));
    }

    /// If this copy or a predecessor was already given the offered state, returns the result of that attempt.
    fn earlier_offer_result(&self, sequence: u64, offer: &Offer, token: &Token) -> Option<Result<(), SmolStr>> {
        if self
            .included_states
            .get(&sequence)
            .is_some_and(|ids| ids.contains(&offer.state.id))
        {
            return Some(Ok(()));
        }

        let same = |given: &&ReceivedState| {
            given.id == offer.state.id || given.checksum == offer.checksum && given.token.as_ref() == Some(token)
        };
        self.received_states
            .get(&sequence)?
            .iter()
            .find(same)
            .map(|given| given.result.clone())
    }

    /// Records the `Commit` for the state that a standby took last. `token` is the standby's token.
    fn record_commit(&mut self, sequence: u64, token: u64) {
        if let Some(given) = self.received_states.get_mut(&sequence).and_then(|taken| taken.last_mut()) {
            given.commit_token = token;
        }
    }

    /// Whether the local copy `sequence` is the successor of `source`: `source` has sent it `Commit`, and `token`, the
    /// current fencing token of `source`, shows that `source` has not resumed serving since.
    fn is_successor_of(&self, sequence: u64, source: &InstanceRef, token: u64) -> bool {
        let its = |given: &ReceivedState| given.source_instance == *source && token < given.commit_token;
        self.received_states.get(&sequence).is_some_and(|taken| taken.iter().any(its))
    }

    /// Whether a local copy has successfully merged the state of instance `from`.
    fn has_merged(&self, sequence: u64, from: &InstanceRef) -> bool {
        let its = |given: &ReceivedState| given.is_merge && given.source_instance == *from && given.result.is_ok();
        self.received_states.get(&sequence).is_some_and(|taken| taken.iter().any(its))
    }

    /// Queues an offer behind the current merge, replacing any earlier offer of the same source. If the queue is full,
    /// the offer is dropped, and the source retransmits it.
    fn queue_offer(&mut self, sequence: u64, offer: Offer) {
        let offers = self.queued_offers.entry(sequence).or_default();
        offers.retain(|other| other.source_instance != offer.source_instance);
        if offers.len() < MAX_QUEUED_OFFERS {
            offers.push(offer);
        }
    }

    /// Drops the queued offer of a source.
    pub(crate) fn withdraw_offer(&mut self, sequence: u64, from: &InstanceRef) {
        if let Some(offers) = self.queued_offers.get_mut(&sequence) {
            offers.retain(|offer| offer.source_instance != *from);
        }
    }

    /// The next offer to merge: the newest, since the source of an older one may have given up.
    fn next_offer(&mut self, sequence: u64) -> Option<Offer> {
        let offers = self.queued_offers.get_mut(&sequence)?;
        let next = offers.pop();
        if offers.is_empty() {
            self.queued_offers.remove(&sequence);
        }
        next
    }
}
