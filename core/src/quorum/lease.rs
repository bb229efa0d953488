//! This node's lease (its time-limited right to serve), and the leases that it grants to other nodes.
//!
//! A node asks all members for a lease, in numbered rounds. If a quorum grants a round, the node may serve for one
//! lease duration from the moment when it *asked*. After each grant, the granting member times a longer period, the
//! *fence*, by the end of which all instances that relied on the grant have ended. Until then it does not agree to a
//! view without that node.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use crate::config::HubConfig;
use crate::id::{Member, NodeId};
use crate::protocol::{Known, Standing};
use crate::small_map::SmallMap;
use crate::sync::stream::RETRANSMIT;
use crate::time::Time;

/// The durations that govern leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Spans {
    /// How long a node may serve after it has asked.
    pub(super) lease: Duration,
    /// How often a node asks for a new lease. A network outage may begin just before a round, so the node survives
    /// outages of `lease - every`, less the time to reconnect.
    pub(super) every: Duration,
    /// How long after a lease is granted all instances that relied on it are certain to have ended.
    pub(super) fence: Duration,
}

impl Spans {
    /// Computes the durations for a lease of length `lease`. An instance takes up to `stop` to end, a node stalls for
    /// up to `pause`, and clocks drift by at most `drift` parts per million.
    pub(super) fn new(lease: Duration, stop: Duration, pause: Duration, drift: u32) -> Self {
        let span = (lease + stop + pause).as_micros();
        let (drift, million) = (u128::from(drift.min(500_000)), 1_000_000);
        let fence = span * (million + drift) / (million - drift) + 1;
        Self { lease, every: lease / 8, fence: Duration::from_micros(u64::try_from(fence).unwrap_or(u64::MAX)) }
    }

    /// Injects `ShortLease`, `ShortStop`, `ShortPause` or `IgnoreDrift`: makes `fence`, the wait until all instances
    /// under an old lease have ended, slightly too short.
    pub(super) fn cut_short(self, config: &HubConfig) -> Self {
        let less = |is_short, span: Duration| if is_short { span * 4 / 5 } else { span };
        let lease = less(sabotaged!(config, ShortLease), config.lease);
        let (stop, pause) = (
            less(sabotaged!(config, ShortStop), config.stop_timeout),
            less(sabotaged!(config, ShortPause), config.pause_bound),
        );
        let drift = if sabotaged!(config, IgnoreDrift) { 0 } else { config.clock_drift_ppm };
        Self { fence: Self::new(lease, stop, pause, drift).fence, ..self }
    }
}

/// The view that a lease round is to confirm. The round checks that all members have installed this view, and that a
/// quorum has recorded its ballot. It must begin after all members have announced the view; otherwise they might not
/// all have been in the view at the same instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Confirm {
    /// The epoch of the view.
    pub(super) epoch: u64,
    /// The view's ballot (the part of fencing tokens that grows with each confirmed view), computed from the ballots
    /// that the members announced with the view.
    pub(super) ballot: u64,
    /// The lineage (the most significant part) of the fencing tokens that use this ballot.
    pub(super) lineage: u32,
}

/// Why a node runs a round of lease requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Purpose {
    /// To learn the cluster's history from a quorum after a restart, and to get a place among the allowed node names.
    Recover,
    /// To extend the lease.
    Renew,
    /// To extend the lease, and to confirm a view.
    Confirm(Confirm),
}

/// A member's answer in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Answer {
    /// The round that it answers.
    pub(crate) round: u64,
    /// Whether the member grants the lease: it has this node in its view, and will agree to no view without this node
    /// until the instances that rely on the lease have ended.
    pub(crate) granted: bool,
    /// The epoch of the member's installed view, or zero if it has not announced that view yet.
    pub(crate) mark: u64,
    /// Whether the member counts towards a quorum.
    pub(crate) standing: Standing,
    /// The member's quorum state. If the member saves its promises on a disk, the parts of fencing tokens are the saved
    /// values, which it would still know after a restart.
    pub(crate) known: Known,
}

impl Answer {
    /// Whether the answer counts towards a lease.
    pub(super) fn is_vote(&self) -> bool {
        self.granted && self.standing != Standing::Waited
    }
}

/// This node's last grant to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Grant {
    at: Time,
    round: u64,
    /// Only an earlier incarnation of this node has granted the member a lease, at `at` or before.
    is_inherited: bool,
}

/// This node's own lease, and the leases that it has granted to other members.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Lease {
    spans: Spans,
    given: SmallMap<Member, Grant>,
    round: u64,
    /// The start times of the rounds within the last lease duration. The last entry is that of `round`.
    asked: VecDeque<Time>,
    purpose: Purpose,
    /// The number of the first round in the current series of rounds with the same purpose.
    since: u64,
    /// Whether a view still awaits confirmation. If so, rounds repeat sooner, in case an answer is lost.
    unconfirmed: bool,
    /// Each member's latest answer to a round from `since` on.
    answers: SmallMap<NodeId, Answer>,
    /// For each member, the start time of the latest round in which it voted for this node's lease.
    votes: SmallMap<Member, Time>,
    until: Option<Time>,
    /// This node has released its lease for good.
    released: bool,
}

impl Lease {
    pub(super) fn new(spans: Spans) -> Self {
        Self {
            spans,
            given: SmallMap::new(),
            round: 0,
            asked: VecDeque::new(),
            purpose: Purpose::Renew,
            since: 0,
            unconfirmed: false,
            answers: SmallMap::new(),
            votes: SmallMap::new(),
            until: None,
            released: false,
        }
    }

    pub(super) fn spans(&self) -> Spans {
        self.spans
    }

    /// Begins a round and returns its number. Answers to earlier rounds with the same purpose still count, except for
    /// `Purpose::Recover`: this node may since have given back the place among the node names that an answer promised
    /// it.
    pub(super) fn ask(&mut self, now: Time, purpose: Purpose) -> u64 {
        invariant!(!self.released, "a node asks for a lease after it has released it for good");
        self.round += 1;
        if purpose != self.purpose || purpose == Purpose::Recover {
            (self.purpose, self.since) = (purpose, self.round);
            self.answers.clear();
        }
        self.unconfirmed = matches!(purpose, Purpose::Confirm(_));
        let is_recent = |asked: &Time| *asked + self.spans.lease > now;
        self.asked.retain(is_recent);
        self.votes.retain(|_, asked| is_recent(asked));
        self.asked.push_back(now);
        let oldest = self.round + 1 - self.asked.len() as u64;
        self.answers.retain(|_, answer| answer.round >= oldest);
        self.round
    }

    /// Records that the last round has confirmed the view.
    pub(super) fn confirmed(&mut self) {
        self.unconfirmed = false;
    }

    /// The number of the last round.
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// When the next round begins.
    fn next_round(&self) -> Time {
        let every = match self.purpose {
            Purpose::Recover => self.spans.lease / 3,
            _ if self.unconfirmed => self.spans.every.min(RETRANSMIT),
            _ => self.spans.every,
        };
        self.asked.back().map_or(Time::ZERO, |asked| *asked + every)
    }

    /// The view that the current round is to confirm, if any.
    pub(super) fn confirm(&self) -> Option<Confirm> {
        if let Purpose::Confirm(confirm) = self.purpose { Some(confirm) } else { None }
    }

    /// Whether a round is to begin now.
    pub(super) fn is_due(&self, now: Time) -> bool {
        now >= self.next_round()
    }

    /// Whether a round is under way that `node` has not answered.
    pub(super) fn awaits(&self, node: &NodeId) -> bool {
        !self.asked.is_empty() && self.answers.get(node).is_none_or(|answer| answer.round < self.round)
    }

    /// Records a member's answer. Returns false, and ignores the answer, if its round began over a lease ago.
    pub(super) fn answered(&mut self, from: &Member, answer: Answer) -> bool {
        let age = self.round.checked_sub(answer.round).and_then(|age| usize::try_from(age).ok());
        let Some(&asked) = age.and_then(|age| self.asked.iter().nth_back(age)) else { return false };
        if answer.is_vote() {
            let last = self.votes.entry(from.clone()).or_insert(asked);
            *last = asked.max(*last);
        }
        if answer.round >= self.answers.get(&from.node).map_or(self.since, |last| last.round) {
            self.answers.insert(from.node.clone(), answer);
        }
        true
    }

    /// Each member's latest answer to the rounds with the current purpose.
    pub(super) fn answers(&self) -> &SmallMap<NodeId, Answer> {
        &self.answers
    }

    /// The members that have voted within the last lease.
    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.votes.keys()
    }

    /// Renews the lease if there are `needed` votes: this node's, if `own`, and those of members that `counts` accepts.
    /// The votes may be from different rounds; the lease runs from the earliest.
    pub(super) fn renew(&mut self, needed: u32, own: bool, counts: impl Fn(&Member) -> bool) {
        let theirs = self.votes.iter().filter(|(member, _)| counts(member)).map(|(_, asked)| asked);
        let mut votes: Vec<Time> = theirs.chain(self.asked.back().filter(|_| own)).copied().collect();
        votes.sort_unstable();
        if let Some(asked) = votes.iter().nth_back((needed as usize).saturating_sub(1)) {
            let later = || self.votes.iter().filter(|(member, at)| counts(member) && *at >= asked).count();
            invariant!(
                later() + usize::from(own) >= needed as usize,
                "[lease] a lease outlasts the votes of its quorum"
            );
            self.until = self.until.max(Some(*asked + self.spans.lease));
        }
    }

    /// Discards the votes so far, because the quorum's names have changed since they were given.
    pub(super) fn discard_votes(&mut self) {
        self.votes.clear();
    }

    /// Until when this node may serve.
    pub(super) fn until(&self) -> Option<Time> {
        self.until
    }

    /// Whether this node may serve.
    pub(super) fn is_held(&self, now: Time) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Discards the lease if it has expired.
    pub(super) fn expire(&mut self, now: Time) {
        if !self.is_held(now) {
            self.until = None;
        }
    }

    /// Gives up the lease and abandons the current round.
    pub(super) fn clear(&mut self) {
        self.until = None;
        self.asked.clear();
        self.purpose = Purpose::Renew;
        self.unconfirmed = false;
        self.answers.clear();
        self.votes.clear();
    }

    /// Switches to new durations. The current lease is capped at the new length. The wait for a lease that this node
    /// has already granted (its fence) never ends earlier than it would have before.
    pub(super) fn switch(&mut self, spans: Spans, now: Time) {
        let (until, sooner) = (self.until, self.spans.fence.saturating_sub(spans.fence));
        self.clear();
        self.until = until.map(|until| until.min(now + spans.lease));
        self.given.values_mut().for_each(|grant| grant.at += sooner);
        self.spans = spans;
    }

    /// Takes a lease without asking a quorum. Used when a serving node switches from a partition strategy without
    /// leases to one with leases.
    pub(super) fn take_without_round(&mut self, now: Time) {
        self.until = Some(now + self.spans.lease);
    }

    /// Drops the lease and all grants, because the hub no longer uses leases.
    pub(super) fn end_all(&mut self) {
        self.clear();
        self.given.clear();
    }

    /// Releases the lease for good, once this node serves nothing. Returns the number of its last round.
    pub(super) fn release(&mut self) -> u64 {
        self.clear();
        self.released = true;
        self.round
    }

    /// Whether this node has released its lease for good.
    pub(super) fn is_released(&self) -> bool {
        self.released
    }

    /// Records that this node has granted `to` a lease in `round`.
    pub(super) fn give(&mut self, to: &Member, round: u64, now: Time) {
        let (at, round) = self.given.get(to).map_or((now, round), |last| (now.max(last.at), round.max(last.round)));
        self.given.insert(to.clone(), Grant { at, round, is_inherited: false });
    }

    /// Records that an earlier incarnation of this node has granted `to` a lease, at the latest at `at`.
    pub(super) fn inherit(&mut self, to: &Member, at: Time) {
        self.given.insert(to.clone(), Grant { at, round: 0, is_inherited: true });
    }

    /// Whether only an earlier incarnation of this node has granted `member` a lease.
    pub(super) fn is_inherited(&self, member: &Member) -> bool {
        self.given.get(member).is_some_and(|grant| grant.is_inherited)
    }

    /// The members whose leases may still rest on this node's grants.
    pub(super) fn grantees(&self) -> impl Iterator<Item = &Member> {
        self.given.keys()
    }

    /// Forgets the grant to `by`, which has released its leases up to `round`, unless the grant is from a later round.
    pub(super) fn released(&mut self, by: &Member, round: u64) {
        if self.given.get(by).is_some_and(|last| last.round <= round) {
            self.given.remove(by);
        }
    }

    /// The time by which all instances that relied on this incarnation's grants to non-members will have ended; `None`
    /// if that time has passed. Forgets the grants that have run out.
    pub(super) fn fenced_at(&mut self, now: Time, members: impl Fn(&Member) -> bool) -> Option<Time> {
        let fence = self.spans.fence;
        self.given.retain(|member, grant| members(member) || grant.at + fence > now);
        self.last_fence(|member| !members(member) && !self.is_inherited(member))
    }

    /// The end of the last fence among the grantees that are `wanted`.
    pub(super) fn last_fence(&self, wanted: impl Fn(&Member) -> bool) -> Option<Time> {
        self.given.iter().filter(|(member, _)| wanted(member)).map(|(_, grant)| grant.at + self.spans.fence).max()
    }

    /// The next deadline: the end of the lease or, if this node `asks` for leases, the next round.
    pub(super) fn deadline(&self, asks: bool) -> Option<Time> {
        let round = asks.then(|| self.next_round());
        [round, self.until].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Boot;

    fn lease() -> Lease {
        let (lease, stop, pause) = (Duration::from_secs(3), Duration::from_secs(5), Duration::from_secs(1));
        Lease::new(Spans::new(lease, stop, pause, 200))
    }

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn member(name: &str) -> Member {
        Member { node: node(name), boot: Boot(1) }
    }

    fn yes(round: u64) -> Answer {
        Answer { round, granted: true, mark: 0, standing: Standing::Counted, known: Known::default() }
    }

    fn at(millis: u64) -> Time {
        Time::from_millis(millis)
    }

    const CONFIRM: Purpose = Purpose::Confirm(Confirm { epoch: 1, ballot: 1, lineage: 0 });

    #[test]
    fn lease_runs_from_the_request_time() {
        let mut lease = lease();
        assert!(lease.is_due(at(0)));
        let round = lease.ask(at(0), Purpose::Renew);
        lease.renew(2, true, |_| true);
        assert!(!lease.is_held(at(1)));
        assert!(lease.answered(&member("b"), yes(round)));
        lease.renew(2, true, |_| true);
        assert!(lease.is_held(at(2_999)) && !lease.is_held(at(3_000)));
        assert!(!lease.is_due(at(374)) && lease.is_due(at(375)));
    }

    /// Rounds normally repeat after an eighth of the lease. With a long lease, a lost answer must not delay the
    /// confirmation of a view for that long.
    #[test]
    fn unconfirmed_rounds_repeat_sooner() {
        let mut lease = Lease::new(Spans::new(Duration::from_secs(80), Duration::ZERO, Duration::ZERO, 0));
        lease.ask(at(0), CONFIRM);
        assert_eq!(lease.deadline(true), Some(at(500)));
        assert!(!lease.is_due(at(499)) && lease.is_due(at(500)));
        lease.confirmed();
        assert_eq!(lease.deadline(true), Some(at(10_000)));
        assert!(!lease.is_due(at(9_999)) && lease.is_due(at(10_000)));
    }

    #[test]
    fn late_answers_count_from_their_own_round() {
        let mut lease = lease();
        let [first, second, _] = [0, 400, 800].map(|now| lease.ask(at(now), Purpose::Renew));
        assert!(lease.answered(&member("b"), yes(first)) && lease.answered(&member("c"), yes(second)));
        lease.renew(3, true, |_| true);
        assert_eq!(lease.until(), Some(at(3_000)));
        lease.renew(2, true, |_| true);
        assert_eq!(lease.until(), Some(at(3_400)));
        let last = lease.ask(at(3_000), Purpose::Renew);
        assert!(!lease.answered(&member("d"), yes(first)), "its round is a lease old");
        assert!(!lease.answered(&member("d"), yes(last + 1)), "its round has not begun");
    }

    #[test]
    fn only_rounds_after_the_marks_confirm() {
        let mut lease = lease();
        let [before, first, second] = [Purpose::Renew, CONFIRM, CONFIRM].map(|purpose| lease.ask(at(0), purpose));
        for (from, round) in [("b", before), ("c", first), ("d", second), ("d", first)] {
            lease.answered(&member(from), yes(round));
        }
        let rounds: Vec<_> = lease.answers().iter().map(|(node, answer)| (node.as_str(), answer.round)).collect();
        assert_eq!(rounds, [("c", first), ("d", second)]);
    }

    #[test]
    fn refusals_and_repeats_grant_nothing() {
        let mut lease = lease();
        let round = lease.ask(at(1_000), Purpose::Renew);
        lease.answered(&member("b"), Answer { granted: false, ..yes(round) });
        lease.answered(&member("d"), Answer { standing: Standing::Waited, ..yes(round) });
        lease.renew(2, true, |_| true);
        assert!(!lease.is_held(at(1_000)));
        lease.answered(&member("c"), yes(round));
        lease.answered(&member("c"), yes(round));
        lease.renew(3, true, |_| true);
        assert!(!lease.is_held(at(1_000)), "one member's answers count once");
        lease.renew(2, false, |_| true);
        assert!(!lease.is_held(at(1_000)), "this node has no vote");
        lease.renew(2, true, |_| true);
        assert!(lease.is_held(at(3_999)));
        lease.clear();
        assert!(!lease.is_held(at(1_000)) && !lease.answered(&member("e"), yes(round)));
    }

    /// A member that never took part is not counted in the quorum's size, so its grant must not count either.
    #[test]
    fn grants_from_uncounted_members_are_ignored() {
        let mut lease = lease();
        let round = lease.ask(at(0), Purpose::Renew);
        lease.answered(&member("b"), yes(round));
        lease.renew(2, true, |voter| voter.node != node("b"));
        assert!(!lease.is_held(at(1)));
    }

    #[test]
    fn fence_covers_lease_stop_and_pause() {
        let mut lease = lease();
        let fence = lease.spans().fence;
        assert!(fence > Duration::from_secs(9) && fence < Duration::from_millis(9_010));
        lease.give(&member("b"), 1, at(0));
        lease.give(&member("c"), 1, at(500));
        let nobody = |_: &Member| false;
        assert_eq!(lease.fenced_at(at(1_000), nobody), Some(at(500) + fence));
        let only_c = |member: &Member| member.node == node("c");
        assert_eq!(lease.fenced_at(at(1_000), only_c), Some(at(0) + fence));
        assert_eq!(lease.fenced_at(at(0) + fence, only_c), None);
        assert_eq!(lease.fenced_at(at(0) + fence, nobody), Some(at(500) + fence));
    }

    #[test]
    fn stale_release_keeps_later_grants() {
        let mut lease = lease();
        lease.give(&member("b"), 7, at(0));
        lease.released(&member("b"), 6);
        assert!(lease.fenced_at(at(1), |_| false).is_some());
        lease.released(&member("b"), 7);
        assert!(lease.fenced_at(at(1), |_| false).is_none());
    }
}
