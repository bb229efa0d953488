//! Schedules anti-entropy: which peers to compare with, and the progress of the current comparisons. They run one at a
//! time, except that a silent peer does not block the others.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use crate::id::NodeId;
use crate::registry::Context;
use crate::time::Time;

/// An unanswered request is repeated after this long. It keeps its number, so a late answer still counts.
const REPEAT_AFTER: Duration = Duration::from_secs(2);

/// If a peer does not answer for this long, the next comparison begins in parallel.
const SILENCE: Duration = Duration::from_millis(200);

/// Replaces [`SILENCE`] once a peer has answered. It is longer, to avoid fetching one listing from several peers.
const PAUSE: Duration = Duration::from_secs(1);

/// A comparison under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Round {
    pub(crate) peer: NodeId,
    pub(crate) number: u32,
    /// The context (the set of seen starts) that the peer sent with its digests. It is merged into this node's context
    /// once all ranges are compared.
    pub(crate) context: Option<Context>,
    /// The ranges that differ and were not compared yet.
    pub(crate) ranges: VecDeque<(u64, u64)>,
    /// When the last request was sent.
    asked: Time,
    /// Whether the last request was a retransmission.
    again: bool,
    /// Whether it began after the last gap in the peer's changes, and so finds all that the gap has hidden.
    closes_gap: bool,
}

impl Round {
    /// The time from which this comparison no longer blocks others.
    fn is_silent_at(&self) -> Time {
        match &self.context {
            _ if self.again => self.asked,
            Some(_) => self.asked + PAUSE,
            None => self.asked + SILENCE,
        }
    }

    fn is_overdue_at(&self) -> Time {
        self.asked + REPEAT_AFTER
    }
}

/// The peers to compare with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Pulls {
    queue: VecDeque<NodeId>,
    /// The comparisons under way, at most one with each peer.
    rounds: Vec<Round>,
    number: u32,
    /// The peers of which this node may have missed changes. Each has a comparison queued or under way.
    gaps: BTreeSet<NodeId>,
}

impl Pulls {
    pub(crate) fn want(&mut self, peer: &NodeId) {
        if !self.queue.contains(peer) {
            self.queue.push_back(peer.clone());
        }
    }

    /// Queues a comparison with a peer of which this node may have missed changes.
    pub(crate) fn note_gap(&mut self, peer: &NodeId) {
        self.rounds.iter_mut().filter(|round| round.peer == *peer).for_each(|round| round.closes_gap = false);
        self.gaps.insert(peer.clone());
        self.want(peer);
    }

    pub(crate) fn gaps(&self) -> &BTreeSet<NodeId> {
        &self.gaps
    }

    /// Restarts the comparison under way with a peer, if any, because its messages may have been lost. The peer goes to
    /// the front of the queue.
    pub(crate) fn again(&mut self, peer: &NodeId) {
        if self.take(peer).is_some() {
            self.queue.retain(|queued| queued != peer);
            self.queue.push_front(peer.clone());
        }
    }

    /// Forgets a peer; a comparison with it ends.
    pub(crate) fn forget(&mut self, peer: &NodeId) {
        self.queue.retain(|queued| queued != peer);
        self.gaps.remove(peer);
        self.take(peer);
    }

    /// Begins the next queued comparison, unless this node still expects a prompt answer in another.
    pub(crate) fn begin(&mut self, now: Time) -> Option<NodeId> {
        if self.rounds.iter().any(|round| round.is_silent_at() > now) {
            return None;
        }
        let peer = self.queue.remove(self.next()?)?;
        self.number = self.number.wrapping_add(1);
        let (number, ranges, closes_gap) = (self.number, VecDeque::new(), self.gaps.contains(&peer));
        let round = Round { peer: peer.clone(), number, context: None, ranges, asked: now, again: false, closes_gap };
        self.rounds.push(round);
        Some(peer)
    }

    /// The queue position of the first peer that has no comparison under way. Peers with a gap go first, because
    /// get-or-starts wait for them.
    fn next(&self) -> Option<usize> {
        let is_idle = |peer: &NodeId| self.rounds.iter().all(|round| round.peer != *peer);
        let urgent = self.queue.iter().position(|peer| self.gaps.contains(peer) && is_idle(peer));
        urgent.or_else(|| self.queue.iter().position(is_idle))
    }

    /// The comparison with this peer under this number, if it is under way.
    pub(crate) fn round(&mut self, peer: &NodeId, number: u32) -> Option<&mut Round> {
        self.rounds.iter_mut().find(|round| round.peer == *peer && round.number == number)
    }

    /// Like [`Pulls::round`], but only if the peer has not answered the first request yet.
    pub(crate) fn unanswered(&mut self, peer: &NodeId, number: u32) -> Option<&mut Round> {
        self.round(peer, number).filter(|round| round.context.is_none())
    }

    /// The comparison with this peer that is under way.
    pub(crate) fn of(&self, peer: &NodeId) -> Option<&Round> {
        self.rounds.iter().find(|round| round.peer == *peer)
    }

    /// Ends the comparison with a peer.
    pub(crate) fn take(&mut self, peer: &NodeId) -> Option<Round> {
        let at = self.rounds.iter().position(|round| round.peer == *peer)?;
        Some(self.rounds.remove(at))
    }

    /// Records that a comparison which [`Pulls::take`] removed is complete.
    pub(crate) fn complete(&mut self, round: &Round) {
        if round.closes_gap {
            self.gaps.remove(&round.peer);
        }
    }

    /// Puts back a comparison that [`Pulls::take`] removed, and restarts its timer for the next request.
    pub(crate) fn go_on(&mut self, round: Round, now: Time) {
        self.rounds.push(Round { asked: now, again: false, ..round });
    }

    /// Returns the peers whose answers are overdue, and restarts their timers. The caller repeats the requests.
    pub(crate) fn repeat(&mut self, now: Time) -> Vec<NodeId> {
        let overdue = self.rounds.iter_mut().filter(|round| round.is_overdue_at() <= now);
        let repeated = overdue.map(|round| {
            (round.asked, round.again) = (now, true);
            round.peer.clone()
        });
        repeated.collect()
    }

    /// Whether any comparison under way holds a peer's context (the set of starts that the peer has seen).
    pub(crate) fn keeps_context(&self) -> bool {
        self.rounds.iter().any(|round| round.context.is_some())
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let over = self.rounds.iter().map(Round::is_overdue_at).min();
        let silent = self.rounds.iter().map(Round::is_silent_at).max();
        over.into_iter().chain(silent.filter(|_| self.next().is_some())).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_goes_before_routine_comparisons() {
        let (mut pulls, [routine, urgent]) = (Pulls::default(), ["n1", "n2"].map(|name| NodeId::new(name).unwrap()));
        pulls.want(&routine);
        pulls.note_gap(&urgent);
        assert_eq!(pulls.begin(Time::ZERO), Some(urgent));
    }

    #[test]
    fn only_a_comparison_that_begins_after_a_gap_closes_it() {
        let (mut pulls, peer) = (Pulls::default(), NodeId::new("n1").unwrap());
        pulls.note_gap(&peer);
        pulls.begin(Time::ZERO);
        pulls.note_gap(&peer);
        for is_left in [true, false] {
            let round = pulls.take(&peer).unwrap();
            pulls.complete(&round);
            assert_eq!(pulls.gaps().contains(&peer), is_left);
            pulls.begin(Time::ZERO);
        }
    }
}
