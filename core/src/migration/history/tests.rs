//! Table-driven tests of `History`, and an exhaustive search of short event sequences for a stale state that is wrongly
//! judged the newest.

#![allow(clippy::unwrap_used, reason = "tests")]

use alloc::format;
use alloc::vec::Vec;

use super::*;
use crate::id::Boot;

const CHILD: u64 = 7;
const QUORUM_OF_THREE: QuorumRule = QuorumRule { quorum_epoch: 0, needed: 3 };

fn member(at: usize, boot: u64) -> Member {
    Member { node: NodeId::new(format!("n{at}")).unwrap(), boot: Boot(boot) }
}

/// Five nodes with a majority quorum. `n0` has kept the state of `CHILD` since the first confirmed view (ballot 1).
#[derive(Clone)]
struct Cluster {
    nodes: Vec<(Member, History)>,
    baseline: BaselineView,
    ballot: u64,
}

impl Cluster {
    fn new() -> Self {
        let nodes = (0..5).map(|at| (member(at, 1), History::default())).collect();
        let baseline = BaselineView {
            ballot: 1,
            rule: QUORUM_OF_THREE,
            other_member_terms: (1..5).map(|at| (member(at, 1), 0)).collect(),
        };
        let mut cluster = Self { nodes, baseline, ballot: 0 };
        cluster.confirm(&[0, 1, 2, 3, 4]);
        cluster
    }

    fn members(&self, view: &[usize]) -> BTreeSet<Member> {
        view.iter().map(|at| self.nodes[*at].0.clone()).collect()
    }

    fn confirm(&mut self, view: &[usize]) {
        self.ballot += 1;
        let members = self.members(view);
        for at in view {
            self.nodes[*at]
                .1
                .record_confirmed_view(self.ballot, members.clone(), view.len() < 5);
        }
    }

    fn start(&mut self, at: usize, child: u64) {
        self.nodes[at].1.complete_last_view();
        self.nodes[at].1.record_start(child, 1);
    }

    fn restart(&mut self, at: usize) {
        self.nodes[at] = (member(at, self.nodes[at].0.boot.0 + 1), History::default());
    }

    /// The conclusion that `n0` draws from the reports of `others`, once it has formed a view with those nodes.
    fn evidence(&self, others: &[usize], rule: QuorumRule) -> Evidence {
        let mut cluster = self.clone();
        let view = [&[0], others].concat();
        cluster.confirm(&view);

        let members = cluster.members(&view);
        let report = |at: &usize| {
            let (member, history) = &cluster.nodes[*at];
            (member.clone(), history.report(&cluster.nodes[0].0, 1, |member| members.contains(member)))
        };
        Evidence::from_reports(&self.baseline, rule, &others.iter().map(report).collect())
    }

    fn judge(&self, others: &[usize]) -> Freshness {
        self.evidence(others, QUORUM_OF_THREE).judge(CHILD, None)
    }
}

/// Every subset of `n1` to `n4` with at least `least` nodes.
fn subsets(least: usize) -> impl Iterator<Item = Vec<usize>> {
    let subset = |bits: usize| (1..5).filter(|at| bits >> (at - 1) & 1 == 1).collect::<Vec<_>>();
    (0..16).map(subset).filter(move |nodes| nodes.len() >= least)
}

/// Tries every sequence of `depth` events. Returns how many findings kept the state, and how many dropped it.
fn search(cluster: &Cluster, is_stale: bool, has_restarted: bool, depth: usize) -> (usize, usize) {
    let mut counts = (0, 0);
    for others in subsets(2) {
        let is_kept = cluster.judge(&others) == Freshness::Newest;
        assert!(!(is_kept && is_stale), "a stale state is kept among {others:?}: {:?}", cluster.nodes);
        assert!(is_kept || is_stale || has_restarted || others.len() < 4, "lost for nothing: {:?}", cluster.nodes);
        counts = (counts.0 + usize::from(is_kept), counts.1 + usize::from(!is_kept));
    }

    let Some(depth) = depth.checked_sub(1) else { return counts };
    let mut next = Vec::new();
    for view in subsets(3) {
        let mut confirmed = cluster.clone();
        confirmed.confirm(&view);
        let mut taken = confirmed.clone();
        taken.start(view[0], CHILD);
        next.extend([(confirmed, is_stale, has_restarted), (taken, true, has_restarted)]);
    }

    for at in 1..5 {
        let mut restarted = cluster.clone();
        restarted.restart(at);
        next.push((restarted, is_stale, true));
    }

    let found = next
        .iter()
        .map(|(cluster, is_stale, has_restarted)| search(cluster, *is_stale, *has_restarted, depth));
    found.fold(counts, |sum, found| (sum.0 + found.0, sum.1 + found.1))
}

#[test]
#[ignore = "long"]
fn no_short_run_keeps_a_stale_state() {
    let (kept, dropped) = search(&Cluster::new(), false, false, 3);
    assert!(kept > 100 && dropped > 100, "{kept} kept, {dropped} dropped");
}

#[test]
fn takeover_spares_other_children() {
    let mut cluster = Cluster::new();
    cluster.confirm(&[1, 2, 3]);
    cluster.start(2, CHILD + 1);
    let evidence = cluster.evidence(&[1, 2, 3], QUORUM_OF_THREE);
    assert_eq!([CHILD, CHILD + 1].map(|child| evidence.judge(child, None)), [Freshness::Newest, Freshness::Stale]);
    assert_eq!(cluster.judge(&[1, 2, 4]), Freshness::Unknown, "n3 may have started it");
}

#[test]
fn failed_start_cancels_no_earlier_one() {
    let mut cluster = Cluster::new();
    cluster.confirm(&[1, 2, 3]);
    cluster.start(1, CHILD);
    cluster.nodes[1].1.record_start(CHILD, 2);
    cluster.nodes[1].1.cancel_start(CHILD, 2);
    assert_eq!(cluster.judge(&[1, 2, 3]), Freshness::Stale);

    cluster.nodes[1].1.cancel_start(CHILD, 1);
    assert_eq!(cluster.judge(&[1, 2, 3]), Freshness::Newest);
}

#[test]
fn overflow_proves_nothing() {
    let mut cluster = Cluster::new();
    cluster.confirm(&[1, 2, 3]);
    for child in (100..).take(limits::BATCH + 1) {
        cluster.start(1, child);
    }
    assert_eq!(cluster.judge(&[1, 2, 3, 4]), Freshness::Unknown);

    let mut cluster = Cluster::new();
    cluster.confirm(&[1, 2, 3]);
    cluster.start(1, CHILD);
    for at in 0..MAX_VIEWS {
        cluster.confirm(&[1, 2, 3, 4][..4 - at % 2]);
    }
    assert_eq!(cluster.judge(&[1, 2, 3, 4]), Freshness::Unknown);
}

#[test]
fn after_a_reset_all_former_members_must_report() {
    let cluster = Cluster::new();
    let reset = QuorumRule { quorum_epoch: 1, needed: 2 };
    assert_eq!(cluster.evidence(&[1, 2], reset).judge(CHILD, None), Freshness::Unknown);
    assert_eq!(cluster.evidence(&[1, 2, 3, 4], reset).judge(CHILD, None), Freshness::Newest);
}

#[test]
fn committed_state_needs_its_standbys_report() {
    let mut cluster = Cluster::new();
    let source = cluster.nodes[0].0.node.clone();
    let standby = (member(1, 1), 5);
    let judge =
        |cluster: &Cluster, others: &[usize]| cluster.evidence(others, QUORUM_OF_THREE).judge(CHILD, Some(&standby));
    cluster.nodes[1].1.standby_accepted(5, &source);
    assert_eq!(
        [&[1, 2], &[2, 3]].map(|others| judge(&cluster, others)),
        [Freshness::Newest, Freshness::CommitUnconfirmed]
    );

    cluster.nodes[1].1.standby_served(5);
    assert_eq!(judge(&cluster, &[1, 2]), Freshness::Delivered);
    cluster.restart(1);
    assert_eq!(judge(&cluster, &[1, 2, 3]), Freshness::CommitUnconfirmed);
}

#[test]
fn restarted_members_are_no_witnesses() {
    let mut cluster = Cluster::new();
    cluster.confirm(&[1, 2, 3]);
    cluster.start(1, CHILD);
    for at in 1..=3 {
        cluster.restart(at);
    }
    assert_eq!(cluster.judge(&[1, 2, 3, 4]), Freshness::Unknown);
}

#[test]
fn smaller_quorum_needs_the_witnesses_of_the_former_one() {
    let smaller = QuorumRule { needed: 2, ..QUORUM_OF_THREE };
    assert_eq!(Cluster::new().evidence(&[1], smaller).judge(CHILD, None), Freshness::Unknown);
}

/// The children that `history` reports to `n0`, which asks about the ballots after `since`.
fn reported(history: &History, since: u64) -> Vec<u64> {
    history.report(&member(0, 1), since, |_| true).started
}

fn view(nodes: &[usize]) -> BTreeSet<Member> {
    Cluster::new().members(nodes)
}

#[test]
fn view_counts_under_its_highest_ballot() {
    let mut history = History::default();
    for ballot in [1, 3, 2] {
        history.record_confirmed_view(ballot, view(&[1, 2, 3]), true);
    }
    history.complete_last_view();
    history.record_start(CHILD, 1);
    assert_eq!((reported(&history, 2), reported(&history, 3)), (alloc::vec![CHILD], Vec::new()));
}

#[test]
fn start_belongs_to_the_last_complete_view() {
    let mut history = History::default();
    history.record_confirmed_view(2, view(&[1, 2, 3]), true);
    history.complete_last_view();
    history.record_confirmed_view(3, view(&[0, 1, 2, 3]), true);
    history.record_start(CHILD, 1);
    assert_eq!(reported(&history, 1), [CHILD]);
}

#[test]
fn report_that_fits_no_message_proves_nothing() {
    let mut cluster = Cluster::new();
    for (view, first) in [(&[1, 2, 3], 100), (&[1, 2, 4], 100_000)] {
        cluster.confirm(view);
        for child in (first..).take(limits::BATCH / 2 + 1) {
            cluster.start(1, child);
        }
    }
    assert_eq!(cluster.judge(&[1, 2, 3, 4]), Freshness::Unknown);
}

/// The reporting node stops the standbys that it lists.
#[test]
fn report_lists_only_the_askers_standbys() {
    let mut history = Cluster::new().nodes.remove(1).1;
    history.standby_accepted(5, &member(0, 1).node);
    history.standby_accepted(6, &member(2, 1).node);
    assert_eq!(history.report(&member(0, 1), 1, |_| true).unserved, [5]);
}
