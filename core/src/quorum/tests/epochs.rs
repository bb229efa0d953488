//! Nothing from one epoch of the quorum counts in the next: after an operator's reset, or a step that shrinks the cluster.

use super::node::{Node, member};
use super::*;
use crate::membership::peers::incarnations::Incarnations;
use crate::membership::view::ChildSummary;
use crate::wire::protocol::{HubMessage, Phase, WireLoss, WireMemory};

const ALL: [&str; 3] = ["a", "b", "c"];

#[test]
fn votes_do_not_outlast_their_epoch() {
    let changes: [fn(&mut Node); 3] = [|a| a.reset(3), |a| a.learn_epoch(1, 3, &ALL), |a| a.learn_epoch(0, 3, &ALL)];
    for (case, change) in changes.into_iter().enumerate() {
        let mut a = Node::ready();
        a.round(&[]);
        a.answered_by("b", a.vote());
        change(&mut a);
        assert_eq!([a.granted_by(&[]), a.granted_by(&["b"])], [None, Some(RoundOutcome::FirstLease)], "case {case}");
    }
}

#[test]
fn votes_do_not_outlast_a_step_of_this_node() {
    let mut a = leading();
    let until = a.quorum.leased_until();
    retire(&mut a, 0, "c");

    a.now = Time::from_millis(400);
    a.round(&[]);
    a.answered_by("b", a.vote());
    assert!(a.with(Quorum::shrink));
    a.granted_by(&[]);
    assert_eq!(a.quorum.leased_until(), until);
}

#[test]
fn dropped_newcomer_awaits_no_witnesses_after_a_reset() {
    let mut a = Node::ready();
    a.quorum.witnesses_needed = Some(2);
    a.learn_epoch(0, 3, &["b", "c"]);

    a.install(&[]);
    a.reset(1);
    assert_eq!([a.round(&[]), a.round(&[])], [Some(RoundOutcome::Recovered), Some(RoundOutcome::FirstLease)]);
}

#[test]
fn reset_elsewhere_drops_no_running_node() {
    let mut a = Node::serving();
    a.learn_epoch(1, 2, &["b"]);
    assert_eq!((a.quorum.standing(), a.names()), (Standing::Counted, alloc::vec!["a", "b"]));
}

#[test]
fn reset_withdraws_the_right_to_issue_tokens() {
    let mut a = Node::serving();
    assert!(a.quorum.issue_token().is_some());
    a.reset(3);
    assert_eq!(a.quorum.issue_token(), None);
}

#[test]
fn dropped_name_does_not_return_through_the_view() {
    let mut a = Node::serving();
    a.learn_epoch(0, 3, &["a", "b"]);
    a.install(&["b", "c"]);
    assert_eq!(a.names(), ["a", "b"]);
    assert!(!a.quorum.has_room_for(&name("c"), 0));
}

#[test]
fn node_whose_name_is_dropped_must_ask_a_quorum_again() {
    let mut a = Node::serving();
    a.reset(3);
    a.learn_epoch(1, 3, &["b", "c"]);
    a.install(&["b", "c"]);
    assert_eq!((a.names(), a.quorum.leased_until()), (alloc::vec!["b", "c"], None));
    assert_eq!([a.round(&[]), a.round(&["b", "c"])], [None, Some(RoundOutcome::Recovered)], "the reset is over");
}

#[test]
fn full_list_of_names_counts_only_from_a_member_of_this_epoch() {
    for (from, epoch, names) in [("A", 1, ALL), ("b", 0, ALL), ("b", 1, ["A", "a", "b"])] {
        let mut a = Node::new(quorum(fixed(2, false)), Phase::Ready);
        a.install(&["b", "c"]);
        a.reset(3);
        a.meet("A", Phase::Ready);

        let known = Known { epoch, ..Known::default() };
        let theirs = WireMemory { known, names: ["A", "a", "b"].map(name).into(), losses: Vec::new() };
        a.with(|quorum, step, topology| quorum.merge_members(step.now, topology, &name(from), &theirs));
        assert_eq!(a.names(), names, "from {from} in epoch {epoch}");
    }
}

#[test]
fn loss_from_before_a_reset_does_not_count() {
    let mut a = Node::new(quorum(dynamic()), Phase::Ready);
    a.install(&["b", "c"]);
    a.reset(3);
    a.install(&["b"]);

    for (epoch, count) in [(0, 0), (1, 1)] {
        let known = Known { epoch, ..Known::default() };
        let theirs = WireMemory { known, names: Vec::new(), losses: [WireLoss { node: name("c"), ago: 0 }].into() };
        a.with(|quorum, step, topology| quorum.merge_members(step.now, topology, &name("b"), &theirs));
        assert_eq!(a.quorum.memory.loss_count(a.now), count);
    }
}

#[test]
fn reset_is_repeated_only_to_a_joiner_and_in_its_epoch() {
    let changes: [fn(&mut Node); 2] = [|a| a.meet("d", Phase::Ready), |a| a.learn_epoch(1, 3, &ALL)];
    for change in changes {
        let repeats = |a: &mut Node| {
            a.sent();
            a.with(|quorum, step, topology| quorum.resend_size_reset(step, topology, &member("d")));
            matches!(a.sent()[..], [(_, HubMessage::Reset(_))])
        };

        let mut a = Node::ready();
        a.meet("d", Phase::Joining);
        a.reset(3);
        assert!(repeats(&mut a));
        change(&mut a);
        assert!(!repeats(&mut a));
    }
}

/// A node that may take a shrinking step, in a complete view that lacks `c`.
fn leading() -> Node {
    let mut a = Node::serving();
    settle(&mut a, &["b"]);
    a
}

fn settle(a: &mut Node, others: &[&str]) {
    a.install(others);
    a.view.set_complete(&ChildSummary::Many);
    a.round(others);
}

fn retire(a: &mut Node, epoch: u32, node: &str) {
    a.with(|quorum, _, topology| quorum.receive_retire(topology, epoch, &name(node)));
}

#[test]
fn requests_to_shrink_count_only_in_their_epoch() {
    let mut a = leading();
    retire(&mut a, 0, "c");
    a.learn_epoch(1, 3, &ALL);
    retire(&mut a, 0, "c");
    a.quorum.merge_leavers(&[], 0, Some(2));
    assert_eq!(a.quorum.memory.shrink_plan.target_size, None);

    settle(&mut a, &["b"]);
    assert!(!a.with(Quorum::shrink));
    retire(&mut a, 1, "c");
    assert!(a.with(Quorum::shrink));
}

#[test]
fn node_that_is_here_is_not_retired() {
    let mut a = leading();
    retire(&mut a, 0, "a");
    retire(&mut a, 0, "c");
    settle(&mut a, &["b", "c"]);
    a.with(Quorum::shrink);
    assert_eq!(a.names(), ALL);
}

#[test]
fn cluster_shrinks_only_in_a_complete_view_with_a_lease() {
    let changes: [fn(&mut Node); 2] = [|a| a.view.reopen(Time::ZERO), |a| a.quorum.locked = true];
    for change in changes {
        let mut a = leading();
        retire(&mut a, 0, "c");
        change(&mut a);
        assert!(!a.with(Quorum::shrink));
    }
}

#[test]
fn first_step_in_a_view_keeps_the_size() {
    let mut a = leading();
    a.with(|quorum, step, topology| quorum.retire_forgotten(step, topology, &Incarnations::default(), &name("c")));
    assert!(a.with(Quorum::shrink));

    settle(&mut a, &["b"]);
    for size in [3, 2] {
        a.round(&["b"]);
        assert_eq!((a.with(Quorum::shrink), a.quorum.size()), (true, size));
    }
}

#[test]
fn step_keeps_room_for_a_newcomer_that_its_author_missed() {
    let mut a = Node::serving();
    a.install(&["b", "c", "d"]);
    a.learn_epoch(0, 3, &ALL);
    assert_eq!(a.quorum.votes_needed(), Some(3));
}

#[test]
fn step_ends_the_promised_places() {
    let mut a = Node::new(quorum(fixed(2, true)), Phase::Ready);
    a.install(&["b"]);
    assert_eq!([a.asked_by("c").1, a.asked_by("d").1], [Standing::Counted, Standing::Waiting]);
    a.learn_epoch(0, 0, &["a", "b"]);
    assert_eq!(a.asked_by("d").1, Standing::Counted);
}

#[test]
fn lease_from_before_a_step_is_waited_out_without_a_grant() {
    let mut a = Node::serving();
    a.learn_epoch(0, 3, &ALL);
    a.install(&["b"]);
    assert_eq!(a.mark(), None);
}
