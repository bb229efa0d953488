//! The lease on which a node serves, and the grants by which it lets others serve.
//!
//! A node asks all members, in numbered rounds. A round that a quorum grants lets it serve until one lease after it
//! *asked*. After each grant a member counts a longer period, the *fence*, by the end of which all instances that
//! relied on the grant have ended. Until then it does not mark (agree to) a view without that node.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::id::{Member, NodeId};
use crate::protocol::Standing;
use crate::replication::stream::RETRANSMIT;
use crate::time::Time;

/// The durations that govern leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Spans {
    /// How long a node may serve after it has asked.
    pub(crate) lease: Duration,
    /// How often a node asks for a new lease.
    pub(crate) every: Duration,
    /// How long after a grant all instances that relied on it have ended.
    pub(crate) fence: Duration,
}

impl Spans {
    /// Computes the durations for a lease of length `lease`. An instance takes up to `stop` to end, a node stalls for
    /// up to `pause`, and clocks drift by at most `drift` parts per million.
    pub(crate) fn new(lease: Duration, stop: Duration, pause: Duration, drift: u32) -> Self {
        let span = (lease + stop + pause).as_micros();
        let (drift, million) = (u128::from(drift.min(500_000)), 1_000_000);
        let fence = span * (million + drift) / (million - drift) + 1;
        Self { lease, every: lease / 3, fence: Duration::from_micros(u64::try_from(fence).unwrap_or(u64::MAX)) }
    }
}

/// The view that a round confirms: all members are in this node's view, and have recorded its ballot. The round must
/// begin after all marks have arrived; otherwise the members need not have been in the view at the same instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Confirm {
    /// The epoch of the view.
    pub(crate) epoch: u64,
    /// The view's ballot, computed from the members' marks.
    pub(crate) ballot: u64,
    /// The lineage that the ballot belongs to.
    pub(crate) lineage: u32,
}

/// A member's answer in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Answer {
    /// Whether the member grants this node a lease.
    pub(crate) granted: bool,
    /// The epoch of the member's installed view, or zero if it has not marked that view yet.
    pub(crate) mark: u64,
    /// Whether the member counts towards a quorum.
    pub(crate) standing: Standing,
}

/// The lease of this node, and its grants.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Lease {
    spans: Spans,
    /// The time and round of this node's last grant to each member.
    given: BTreeMap<Member, (Time, u64)>,
    round: u64,
    asked: Option<Time>,
    confirm: Option<Confirm>,
    /// The confirmation is pending, so rounds repeat sooner in case an answer is lost.
    unconfirmed: bool,
    answers: BTreeMap<NodeId, Answer>,
    until: Option<Time>,
    /// This node has released its lease for good.
    released: bool,
}

impl Lease {
    pub(crate) fn new(spans: Spans) -> Self {
        let (given, answers) = (BTreeMap::new(), BTreeMap::new());
        Self {
            spans,
            given,
            round: 0,
            asked: None,
            confirm: None,
            unconfirmed: false,
            answers,
            until: None,
            released: false,
        }
    }

    pub(crate) fn spans(&self) -> Spans {
        self.spans
    }

    /// Begins a round and returns its number. Answers to earlier rounds no longer count.
    pub(crate) fn ask(&mut self, now: Time, confirm: Option<Confirm>) -> u64 {
        self.round += 1;
        self.asked = Some(now);
        self.confirm = confirm;
        self.unconfirmed = confirm.is_some();
        self.answers.clear();
        self.round
    }

    /// Records that the last round has confirmed the view.
    pub(crate) fn confirmed(&mut self) {
        self.unconfirmed = false;
    }

    /// The number of the last round.
    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    /// How long after a round the next one begins.
    fn every(&self) -> Duration {
        if self.unconfirmed { self.spans.every.min(RETRANSMIT) } else { self.spans.every }
    }

    /// The view that the current round is to confirm, if any.
    pub(crate) fn confirm(&self) -> Option<Confirm> {
        self.confirm
    }

    /// Whether a round is to begin now.
    pub(crate) fn is_due(&self, now: Time) -> bool {
        self.asked.is_none_or(|asked| now >= asked + self.every())
    }

    /// Records a member's answer. Returns false, and ignores the answer, if it is not for the current round.
    pub(crate) fn answered(&mut self, node: &NodeId, round: u64, answer: Answer) -> bool {
        let present = round == self.round && self.asked.is_some();
        if present {
            self.answers.insert(node.clone(), answer);
        }
        present
    }

    /// The members' answers in the current round.
    pub(crate) fn answers(&self) -> &BTreeMap<NodeId, Answer> {
        &self.answers
    }

    /// Renews the lease if the current round has `needed` grants: this node's own, plus those of members that `counts`
    /// accepts.
    pub(crate) fn renew(&mut self, needed: u32, counts: impl Fn(&NodeId) -> bool) {
        let granted = 1 + self.answers.iter().filter(|(node, answer)| answer.granted && counts(node)).count();
        if let Some(asked) = self.asked
            && granted >= needed as usize
        {
            self.until = self.until.max(Some(asked + self.spans.lease));
        }
    }

    /// Until when this node may serve.
    pub(crate) fn until(&self) -> Option<Time> {
        self.until
    }

    /// Whether this node may serve.
    pub(crate) fn is_held(&self, now: Time) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Discards the lease if it has expired.
    pub(crate) fn expire(&mut self, now: Time) {
        if !self.is_held(now) {
            self.until = None;
        }
    }

    /// Gives up the lease and abandons the current round.
    pub(crate) fn clear(&mut self) {
        self.until = None;
        self.asked = None;
        self.confirm = None;
        self.unconfirmed = false;
        self.answers.clear();
    }

    /// Switches to new durations. The current lease is capped at the new length, and no grant's fence ends earlier than
    /// before.
    pub(crate) fn switch(&mut self, spans: Spans, now: Time) {
        let (until, sooner) = (self.until, self.spans.fence.saturating_sub(spans.fence));
        self.clear();
        self.until = until.map(|until| until.min(now + spans.lease));
        self.given.values_mut().for_each(|(given, _)| *given += sooner);
        self.spans = spans;
    }

    /// Takes a lease without asking a quorum. For a node that has served under a rule without leases until now.
    pub(crate) fn take_without_round(&mut self, now: Time) {
        self.until = Some(now + self.spans.lease);
    }

    /// Drops the lease and all grants, because the hub no longer uses leases.
    pub(crate) fn end_all(&mut self) {
        self.clear();
        self.given.clear();
    }

    /// Releases the lease for good, once this node serves nothing. Returns the number of its last round.
    pub(crate) fn release(&mut self) -> u64 {
        self.clear();
        self.released = true;
        self.round
    }

    /// Whether this node has released its lease for good.
    pub(crate) fn is_released(&self) -> bool {
        self.released
    }

    /// Records that this node has granted `to` a lease in `round`.
    pub(crate) fn give(&mut self, to: &Member, round: u64, now: Time) {
        let last = self.given.entry(to.clone()).or_insert((now, round));
        *last = (now.max(last.0), round.max(last.1));
    }

    /// Forgets the grant to `by`, which has released its leases up to `round`, unless the grant is from a later round.
    pub(crate) fn released(&mut self, by: &Member, round: u64) {
        if self.given.get(by).is_some_and(|(_, last)| *last <= round) {
            self.given.remove(by);
        }
    }

    /// When the fences of all grants to non-members have passed; `None` if they have.
    pub(crate) fn fenced_at(&mut self, now: Time, members: impl Fn(&Member) -> bool) -> Option<Time> {
        let fence = self.spans.fence;
        self.given.retain(|member, (given, _)| members(member) || *given + fence > now);
        self.given.iter().filter(|(member, _)| !members(member)).map(|(_, (given, _))| *given + fence).max()
    }

    /// The next deadline: the end of the lease or, if this node `asks` for leases, the next round.
    pub(crate) fn deadline(&self, asks: bool) -> Option<Time> {
        let round = asks.then(|| self.asked.map_or(Time::ZERO, |asked| asked + self.every()));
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

    fn yes() -> Answer {
        Answer { granted: true, mark: 0, standing: Standing::Counted }
    }

    fn at(millis: u64) -> Time {
        Time::from_millis(millis)
    }

    #[test]
    fn lease_runs_from_the_request_time() {
        let mut lease = lease();
        assert!(lease.is_due(at(0)));
        let round = lease.ask(at(0), None);
        lease.renew(2, |_| true);
        assert!(!lease.is_held(at(1)));
        assert!(lease.answered(&node("b"), round, yes()));
        lease.renew(2, |_| true);
        assert!(lease.is_held(at(2_999)) && !lease.is_held(at(3_000)));
        assert!(!lease.is_due(at(999)) && lease.is_due(at(1_000)));
    }

    /// A lost answer must not delay a view by a third of a lease.
    #[test]
    fn unconfirmed_rounds_repeat_sooner() {
        let mut lease = Lease::new(Spans::new(Duration::from_secs(30), Duration::ZERO, Duration::ZERO, 0));
        lease.ask(at(0), Some(Confirm { epoch: 1, ballot: 1, lineage: 0 }));
        assert_eq!(lease.deadline(true), Some(at(500)));
        assert!(!lease.is_due(at(499)) && lease.is_due(at(500)));
        lease.confirmed();
        assert_eq!(lease.deadline(true), Some(at(10_000)));
        assert!(!lease.is_due(at(9_999)) && lease.is_due(at(10_000)));
    }

    #[test]
    fn stale_answers_and_refusals_grant_nothing() {
        let mut lease = lease();
        let first = lease.ask(at(0), None);
        let second = lease.ask(at(1_000), None);
        assert!(!lease.answered(&node("b"), first, yes()));
        assert!(lease.answered(&node("b"), second, Answer { granted: false, ..yes() }));
        lease.renew(2, |_| true);
        assert!(!lease.is_held(at(1_000)));
        lease.answered(&node("c"), second, yes());
        lease.answered(&node("c"), second, yes());
        lease.renew(3, |_| true);
        assert!(!lease.is_held(at(1_000)), "one member's answers count once");
        lease.renew(2, |_| true);
        assert!(lease.is_held(at(3_999)));
        lease.clear();
        assert!(!lease.is_held(at(1_000)) && !lease.answered(&node("d"), second, yes()));
    }

    /// A member that never took part is not counted in the quorum's size, so its grant must not count either.
    #[test]
    fn grants_from_uncounted_members_are_ignored() {
        let mut lease = lease();
        let round = lease.ask(at(0), None);
        lease.answered(&node("b"), round, yes());
        lease.renew(2, |member| *member != node("b"));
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
