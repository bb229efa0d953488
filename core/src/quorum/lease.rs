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
use crate::sync::stream::RETRANSMIT_TIMEOUT;
use crate::time::Time;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{Known, Standing};

/// The durations that govern leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct LeaseTimes {
    /// How long a node may serve after it has asked.
    pub(super) lease: Duration,
    /// How often a node asks for a new lease. A network outage may begin just before a round, so the node survives
    /// outages of `lease - renew_interval`, less the time to reconnect.
    pub(super) renew_interval: Duration,
    /// How long after a lease is granted all instances that relied on it are certain to have ended.
    pub(super) fence: Duration,
}

impl LeaseTimes {
    /// Computes the durations for a lease of length `lease`. An instance takes up to `stop` to end, a node stalls for
    /// up to `pause`, and clocks drift by at most `drift` parts per million.
    pub(super) fn new(lease: Duration, stop: Duration, pause: Duration, drift: u32) -> Self {
        let span = (lease + stop + pause).as_micros();
        let drift = u128::from(drift.min(500_000));
        let million = 1_000_000;
        let fence = span * (million + drift) / (million - drift) + 1;
        Self {
            lease,
            renew_interval: lease / 8,
            fence: Duration::from_micros(u64::try_from(fence).unwrap_or(u64::MAX)),
        }
    }

    /// Injects `ShortLease`, `ShortStop`, `ShortPause` or `IgnoreDrift`: makes `fence`, the wait until all instances
    /// under an old lease have ended, slightly too short.
    pub(super) fn inject_short_fence(self, config: &HubConfig) -> Self {
        let less = |is_short, span: Duration| if is_short { span * 4 / 5 } else { span };
        let lease = less(sabotaged!(config, ShortLease), config.lease);
        let stop = less(sabotaged!(config, ShortStop), config.stop_timeout);
        let pause = less(sabotaged!(config, ShortPause), config.pause_bound);
        let drift = if sabotaged!(config, IgnoreDrift) { 0 } else { config.clock_drift_ppm };
        Self { fence: Self::new(lease, stop, pause, drift).fence, ..self }
    }
}

/// The view that a lease round is to confirm. The round checks that all members have installed this view, and that a
/// quorum has recorded its ballot. It must begin after all members have announced the view; otherwise they might not
/// all have been in the view at the same instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ViewConfirmation {
    /// The epoch of the view.
    pub(super) epoch: u64,
    /// The view's ballot, computed from the ballots that the members announced with the view.
    pub(super) ballot: u64,
    /// The lineage of the fencing tokens that use this ballot.
    pub(super) lineage: u32,
}

/// Why a node runs a round of lease requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum RoundPurpose {
    /// To learn the cluster's history from a quorum after a restart, and to get a place among the allowed node names.
    Recover,
    /// To extend the lease.
    Renew,
    /// To extend the lease, and to confirm a view.
    Confirm(ViewConfirmation),
}

/// A member's answer in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LeaseAnswer {
    /// The round that it answers.
    pub(crate) round: u64,
    /// Whether the member grants the lease: it has this node in its view, and will agree to no view without this node
    /// until the instances that rely on the lease have ended.
    pub(crate) granted: bool,
    /// The epoch of the member's installed view, or zero if it has not announced that view yet.
    pub(crate) marked_epoch: u64,
    /// Whether the member counts towards a quorum.
    pub(crate) standing: Standing,
    /// The member's quorum state. If the member saves its promises on a disk, the parts of fencing tokens are the saved
    /// values, which it would still know after a restart.
    pub(crate) known: Known,
}

impl LeaseAnswer {
    /// Whether the answer counts towards a lease.
    pub(super) fn is_vote(&self) -> bool {
        self.granted && self.standing != Standing::Waited
    }
}

/// This node's last grant to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct GrantedLease {
    at: Time,
    round: u64,
    /// Only an earlier incarnation of this node has granted the member a lease, at `at` or before.
    is_inherited: bool,
}

/// This node's own lease, and the leases that it has granted to other members.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Lease {
    times: LeaseTimes,
    granted: SmallMap<Member, GrantedLease>,
    round: u64,
    /// The start times of the rounds within the last lease duration. The last entry is that of `round`.
    round_starts: VecDeque<Time>,
    purpose: RoundPurpose,
    /// The number of the first round in the current series of rounds with the same purpose.
    first_round: u64,
    /// Whether a view still awaits confirmation. If so, rounds repeat sooner, in case an answer is lost.
    is_view_unconfirmed: bool,
    /// Each member's latest answer to a round from `first_round` on.
    answers: SmallMap<NodeId, LeaseAnswer>,
    /// For each member, the start time of the latest round in which it voted for this node's lease.
    votes: SmallMap<Member, Time>,
    until: Option<Time>,
    /// This node has released its lease for good.
    is_released: bool,
}

impl Lease {
    pub(super) fn new(times: LeaseTimes) -> Self {
        Self {
            times,
            granted: SmallMap::new(),
            round: 0,
            round_starts: VecDeque::new(),
            purpose: RoundPurpose::Renew,
            first_round: 0,
            is_view_unconfirmed: false,
            answers: SmallMap::new(),
            votes: SmallMap::new(),
            until: None,
            is_released: false,
        }
    }

    pub(super) fn times(&self) -> LeaseTimes {
        self.times
    }

    /// Begins a round and returns its number. Answers to earlier rounds with the same purpose still count, except for
    /// `RoundPurpose::Recover`: this node may since have given back the place among the node names that an answer promised
    /// it.
    pub(super) fn begin_round(&mut self, now: Time, purpose: RoundPurpose) -> u64 {
        invariant!(!self.is_released, "a node asks for a lease after it has released it for good");
        self.round += 1;
        if purpose != self.purpose || purpose == RoundPurpose::Recover {
            self.purpose = purpose;
            self.first_round = self.round;
            self.answers.clear();
        }

        self.is_view_unconfirmed = matches!(purpose, RoundPurpose::Confirm(_));
        // A round that began over a lease ago proves nothing: its voters may be in a view without this node by now.
        let is_recent = |asked: &Time| *asked + self.times.lease > now;
        self.round_starts.retain(is_recent);
        self.votes.retain(|_, asked| is_recent(asked));
        self.round_starts.push_back(now);

        let oldest = self.round + 1 - self.round_starts.len() as u64;
        self.answers.retain(|_, answer| answer.round >= oldest);
        self.round
    }

    /// Records that the last round has confirmed the view.
    pub(super) fn note_view_confirmed(&mut self) {
        self.is_view_unconfirmed = false;
    }

    /// The number of the last round.
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// When the next round begins.
    fn next_round_at(&self) -> Time {
        let every = match self.purpose {
            RoundPurpose::Recover => self.times.lease / 3,
            _ if self.is_view_unconfirmed => self.times.renew_interval.min(RETRANSMIT_TIMEOUT),
            _ => self.times.renew_interval,
        };
        self.round_starts.back().map_or(Time::ZERO, |asked| *asked + every)
    }

    /// The view that the current round is to confirm, if any.
    pub(super) fn view_to_confirm(&self) -> Option<ViewConfirmation> {
        if let RoundPurpose::Confirm(confirm) = self.purpose {
            Some(confirm)
        } else {
            None
        }
    }

    /// Whether a round is to begin now.
    pub(super) fn is_due(&self, now: Time) -> bool {
        now >= self.next_round_at()
    }

    /// Whether a round is under way that `node` has not answered.
    pub(super) fn awaits_answer_from(&self, node: &NodeId) -> bool {
        !self.round_starts.is_empty() && self.answers.get(node).is_none_or(|answer| answer.round < self.round)
    }

    /// Records a member's answer. Returns false, and ignores the answer, if its round began over a lease ago.
    pub(super) fn record_answer(&mut self, from: &Member, answer: LeaseAnswer) -> bool {
        let age = self.round.checked_sub(answer.round).and_then(|age| usize::try_from(age).ok());
        let Some(&asked) = age.and_then(|age| self.round_starts.iter().nth_back(age)) else { return false };
        if answer.is_vote() {
            let last = self.votes.entry(from.clone()).or_insert(asked);
            // Answers may overtake each other, and the later round gives the longer lease.
            *last = asked.max(*last);
        }

        if answer.round >= self.answers.get(&from.node).map_or(self.first_round, |last| last.round) {
            self.answers.insert(from.node.clone(), answer);
        }

        true
    }

    /// Each member's latest answer to the rounds with the current purpose.
    pub(super) fn answers(&self) -> &SmallMap<NodeId, LeaseAnswer> {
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
        let mut votes: Vec<Time> = theirs.chain(self.round_starts.back().filter(|_| own)).copied().collect();
        votes.sort_unstable();

        if let Some(asked) = votes.iter().nth_back((needed as usize).saturating_sub(1)) {
            let later = || self.votes.iter().filter(|(member, at)| counts(member) && *at >= asked).count();
            invariant!(
                later() + usize::from(own) >= needed as usize,
                "[lease] a lease outlasts the votes of its quorum"
            );
            self.until = self.until.max(Some(*asked + self.times.lease));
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
        self.round_starts.clear();
        self.purpose = RoundPurpose::Renew;
        self.is_view_unconfirmed = false;
        // Old votes would renew the lease without a round, and old answers would confirm a view.
        self.answers.clear();
        self.votes.clear();
    }

    /// Switches to new durations. The current lease is capped at the new length. The wait for a lease that this node
    /// has already granted (its fence) never ends earlier than it would have before.
    pub(super) fn switch_times(&mut self, times: LeaseTimes, now: Time) {
        let until = self.until;
        let sooner = self.times.fence.saturating_sub(times.fence);
        self.clear();
        self.until = until.map(|until| until.min(now + times.lease));

        // A fence is counted from `at`, so a later `at` makes up for the shorter fence.
        for grant in self.granted.values_mut() {
            grant.at += sooner;
        }
        self.times = times;
    }

    /// Takes a lease without asking a quorum. Used when a serving node switches from a partition strategy without
    /// leases to one with leases.
    pub(super) fn take_without_round(&mut self, now: Time) {
        self.until = Some(now + self.times.lease);
    }

    /// Drops the lease and all grants, because the hub no longer uses leases.
    pub(super) fn end_all(&mut self) {
        self.clear();
        self.granted.clear();
    }

    /// Releases the lease for good, once this node serves nothing. Returns the number of its last round.
    pub(super) fn release(&mut self) -> u64 {
        // The members stop waiting for this lease, so no vote that is still on its way may renew it.
        self.clear();
        self.is_released = true;
        self.round
    }

    /// Whether this node has released its lease for good.
    pub(super) fn is_released(&self) -> bool {
        self.is_released
    }

    /// Records that this node has granted `to` a lease in `round`.
    pub(super) fn grant(&mut self, to: &Member, round: u64, now: Time) {
        // Neither value goes back. New times may have moved `at` ahead, and after a late request a late release would
        // end a grant that is still in use.
        let (at, round) = self
            .granted
            .get(to)
            .map_or((now, round), |last| (now.max(last.at), round.max(last.round)));
        self.granted.insert(to.clone(), GrantedLease { at, round, is_inherited: false });
    }

    /// Records that an earlier incarnation of this node has granted `to` a lease, at the latest at `at`.
    pub(super) fn inherit_grant(&mut self, to: &Member, at: Time) {
        self.granted
            .insert(to.clone(), GrantedLease { at, round: 0, is_inherited: true });
    }

    /// Whether only an earlier incarnation of this node has granted `member` a lease.
    pub(super) fn is_inherited(&self, member: &Member) -> bool {
        self.granted.get(member).is_some_and(|grant| grant.is_inherited)
    }

    /// The members whose leases may still rest on this node's grants.
    pub(super) fn grantees(&self) -> impl Iterator<Item = &Member> {
        self.granted.keys()
    }

    /// Forgets the grant to `by`, which has released its leases up to `round`, unless the grant is from a later round.
    pub(super) fn forget_grant(&mut self, by: &Member, round: u64) {
        if self.granted.get(by).is_some_and(|last| last.round <= round) {
            self.granted.remove(by);
        }
    }

    /// The time by which all instances that relied on this incarnation's grants to non-members will have ended; `None`
    /// if that time has passed. Forgets the grants that have run out.
    pub(super) fn fenced_at(&mut self, now: Time, members: impl Fn(&Member) -> bool) -> Option<Time> {
        let fence = self.times.fence;
        // A member's grant stays, so that the promises on the disk do not change with each pause in its rounds.
        self.granted.retain(|member, grant| members(member) || grant.at + fence > now);
        self.last_fence_end(|member| !members(member) && !self.is_inherited(member))
    }

    /// The end of the last fence among the grantees that are `wanted`.
    pub(super) fn last_fence_end(&self, wanted: impl Fn(&Member) -> bool) -> Option<Time> {
        self.granted
            .iter()
            .filter(|(member, _)| wanted(member))
            .map(|(_, grant)| grant.at + self.times.fence)
            .max()
    }

    /// The next deadline: the end of the lease or, if this node `asks` for leases, the next round.
    pub(super) fn deadline(&self, asks: bool) -> Option<Time> {
        let round = asks.then(|| self.next_round_at());
        [round, self.until].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Boot;

    fn lease() -> Lease {
        let lease = Duration::from_secs(3);
        let stop = Duration::from_secs(5);
        let pause = Duration::from_secs(1);
        Lease::new(LeaseTimes::new(lease, stop, pause, 200))
    }

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn member(name: &str) -> Member {
        Member { node: node(name), boot: Boot(1) }
    }

    fn granting_answer(round: u64) -> LeaseAnswer {
        LeaseAnswer {
            round,
            granted: true,
            marked_epoch: 0,
            standing: Standing::Counted,
            known: Known::default(),
        }
    }

    fn at(millis: u64) -> Time {
        Time::from_millis(millis)
    }

    const CONFIRM: RoundPurpose = RoundPurpose::Confirm(ViewConfirmation { epoch: 1, ballot: 1, lineage: 0 });

    #[test]
    fn lease_runs_from_the_request_time() {
        let mut lease = lease();
        assert!(lease.is_due(at(0)));

        let round = lease.begin_round(at(0), RoundPurpose::Renew);
        lease.renew(2, true, |_| true);
        assert!(!lease.is_held(at(1)));
        assert!(lease.record_answer(&member("b"), granting_answer(round)));

        lease.renew(2, true, |_| true);
        assert!(lease.is_held(at(2_999)) && !lease.is_held(at(3_000)));
        assert!(!lease.is_due(at(374)) && lease.is_due(at(375)));
    }

    /// Rounds normally repeat after an eighth of the lease. With a long lease, a lost answer must not delay the
    /// confirmation of a view for that long.
    #[test]
    fn unconfirmed_rounds_repeat_sooner() {
        let mut lease = Lease::new(LeaseTimes::new(Duration::from_secs(80), Duration::ZERO, Duration::ZERO, 0));
        lease.begin_round(at(0), CONFIRM);
        assert_eq!(lease.deadline(true), Some(at(500)));
        assert!(!lease.is_due(at(499)) && lease.is_due(at(500)));

        lease.note_view_confirmed();
        assert_eq!(lease.deadline(true), Some(at(10_000)));
        assert!(!lease.is_due(at(9_999)) && lease.is_due(at(10_000)));
    }

    #[test]
    fn late_answers_count_from_their_own_round() {
        let mut lease = lease();
        let [first, second, _] = [0, 400, 800].map(|now| lease.begin_round(at(now), RoundPurpose::Renew));
        assert!(
            lease.record_answer(&member("b"), granting_answer(first))
                && lease.record_answer(&member("c"), granting_answer(second))
        );

        lease.renew(3, true, |_| true);
        assert_eq!(lease.until(), Some(at(3_000)));

        lease.renew(2, true, |_| true);
        assert_eq!(lease.until(), Some(at(3_400)));
        let last = lease.begin_round(at(3_000), RoundPurpose::Renew);
        assert!(!lease.record_answer(&member("d"), granting_answer(first)), "its round is a lease old");
        assert!(!lease.record_answer(&member("d"), granting_answer(last + 1)), "its round has not begun");
    }

    #[test]
    fn renewals_do_not_confirm_a_view() {
        let mut lease = lease();
        let [before, first, second] =
            [RoundPurpose::Renew, CONFIRM, CONFIRM].map(|purpose| lease.begin_round(at(0), purpose));
        for (from, round) in [("b", before), ("c", first), ("d", second), ("d", first)] {
            lease.record_answer(&member(from), granting_answer(round));
        }

        let rounds: Vec<_> = lease
            .answers()
            .iter()
            .map(|(node, answer)| (node.as_str(), answer.round))
            .collect();
        assert_eq!(rounds, [("c", first), ("d", second)]);
    }

    #[test]
    fn refusals_and_repeats_grant_nothing() {
        let mut lease = lease();
        let round = lease.begin_round(at(1_000), RoundPurpose::Renew);
        lease.record_answer(&member("b"), LeaseAnswer { granted: false, ..granting_answer(round) });
        lease.record_answer(&member("d"), LeaseAnswer { standing: Standing::Waited, ..granting_answer(round) });
        lease.renew(2, true, |_| true);
        assert!(!lease.is_held(at(1_000)));

        lease.record_answer(&member("c"), granting_answer(round));
        lease.record_answer(&member("c"), granting_answer(round));
        lease.renew(3, true, |_| true);
        assert!(!lease.is_held(at(1_000)), "one member's answers count once");

        lease.renew(2, false, |_| true);
        assert!(!lease.is_held(at(1_000)), "this node has no vote");
        lease.renew(2, true, |_| true);
        assert!(lease.is_held(at(3_999)));

        lease.clear();
        assert!(!lease.is_held(at(1_000)) && !lease.record_answer(&member("e"), granting_answer(round)));
    }

    /// A member that never took part is not counted in the quorum's size, so its grant must not count either.
    #[test]
    fn grants_from_uncounted_members_are_ignored() {
        let mut lease = lease();
        let round = lease.begin_round(at(0), RoundPurpose::Renew);
        lease.record_answer(&member("b"), granting_answer(round));
        lease.renew(2, true, |voter| voter.node != node("b"));
        assert!(!lease.is_held(at(1)));
    }

    #[test]
    fn fence_covers_lease_stop_and_pause() {
        let mut lease = lease();
        let fence = lease.times().fence;
        assert!(fence > Duration::from_secs(9) && fence < Duration::from_millis(9_010));

        lease.grant(&member("b"), 1, at(0));
        lease.grant(&member("c"), 1, at(500));
        let no_members = |_: &Member| false;
        assert_eq!(lease.fenced_at(at(1_000), no_members), Some(at(500) + fence));

        let only_c = |member: &Member| member.node == node("c");
        assert_eq!(lease.fenced_at(at(1_000), only_c), Some(at(0) + fence));
        assert_eq!(lease.fenced_at(at(0) + fence, only_c), None);
        assert_eq!(lease.fenced_at(at(0) + fence, no_members), Some(at(500) + fence));
    }

    #[test]
    fn stale_release_keeps_later_grants() {
        let mut lease = lease();
        lease.grant(&member("b"), 7, at(0));
        lease.forget_grant(&member("b"), 6);
        assert!(lease.fenced_at(at(1), |_| false).is_some());
        lease.forget_grant(&member("b"), 7);
        assert!(lease.fenced_at(at(1), |_| false).is_none());
    }
}
