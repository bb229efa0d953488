//! Tests of lease rounds on one node, `a`: inputs, and the exact messages that they cause.

use super::node::{Node, member};
use super::*;
use crate::membership::peers::incarnations::Incarnations;
use crate::membership::view::ChildSummary;
use crate::wire::protocol::{HubMessage, Phase};

#[test]
fn hub_serves_from_a_majority_until_the_lease_ends() {
    let mut a = Node::ready();
    assert_eq!((a.round(&[]), a.quorum.update_lock(a.now)), (None, None));

    let ask = HubMessage::LeaseAsk { round: 1, ballot: 0, known: a.quorum.known() };
    assert_eq!(a.sent(), [(member("b"), ask.clone()), (member("c"), ask)]);
    assert_eq!(
        (a.granted_by(&["b"]), a.quorum.update_lock(a.now)),
        (Some(RoundOutcome::FirstLease), Some(LockChange::Unlocked))
    );

    let end = a.quorum.leased_until().unwrap();
    assert_eq!(
        [Time(end.0 - 1), end, end].map(|now| a.quorum.update_lock(now)),
        [None, Some(LockChange::Locked), None]
    );
}

#[test]
fn only_members_of_the_view_get_a_lease() {
    let mut a = Node::ready();
    a.install(&["b"]);
    assert_eq!([a.asked_by("b"), a.asked_by("c")], [(true, Standing::Counted), (false, Standing::Counted)]);
}

#[test]
fn mark_waits_until_a_lost_members_lease_has_ended() {
    for is_released in [false, true] {
        let mut a = Node::ready();
        a.asked_by("c");
        a.install(&["b"]);
        assert_eq!(a.mark(), None);
        let end = a.now + a.quorum.fence_duration();
        assert!(!a.quorum.is_mark_due(Time(end.0 - 1)) && a.quorum.is_mark_due(end));

        if is_released {
            assert!(a.quorum.record_release(&member("c"), 1));
        } else {
            a.now = end;
        }
        assert_eq!(a.mark(), Some(a.view.mark(0)));
    }
}

#[test]
fn grant_is_a_vote_only_once_it_is_saved() {
    let mut a = Node::ready();
    a.quorum.attach_disk(None, a.now);
    assert_eq!(a.asked_by("b"), (true, Standing::Waited));
    assert_eq!(a.quorum.write_confirmed(1), Some([(member("b"), 1)].into_iter().collect()));
    assert_eq!(a.asked_by("b"), (true, Standing::Counted));

    // The next incarnation counts at once, and marks at once. But it confirms no view before that lease has run out.
    let mut next = Node::new(started_at(largest(3, true), false, a.now), Phase::Ready);
    next.quorum.attach_disk(a.quorum.promises().as_ref(), a.now);
    next.install(&["c"]);
    let mark = next.mark().unwrap();
    next.quorum.record_ballot(mark.ballot + 1);
    next.quorum.update_promises(&member("a"));
    next.quorum.write_requested(1);
    next.quorum.write_confirmed(1);
    assert_eq!((next.quorum.standing(), next.quorum.reported_state().ballot), (Standing::Counted, mark.ballot));
    let fenced_at = a.now + next.quorum.fence_duration();
    assert_eq!(next.quorum.end_abstention(Time(fenced_at.0 - 1), &next.view), None);
    assert!(next.quorum.end_abstention(fenced_at, &next.view).is_some());
    assert_eq!(next.quorum.reported_state().ballot, mark.ballot + 1);
}

#[test]
fn view_is_confirmed_by_all_members_above_their_ballots() {
    let mut a = Node::ready();
    a.round(&["b"]);
    a.quorum.update_lock(a.now);
    let to_confirm = |a: &mut Node| a.with(|quorum, step, topology| quorum.confirmation_to_seek(step.now, topology));
    assert_eq!(to_confirm(&mut a), None, "this node has not marked the view");

    a.mark();
    let confirm = to_confirm(&mut a).unwrap();
    let is_confirmed = |a: &mut Node| a.with(|quorum, _, topology| quorum.try_confirm_view(topology, confirm));
    a.granted_by(&["b", "c"]);
    assert!(!is_confirmed(&mut a), "the round began before the marks");

    a.round(&["b"]);
    assert!(!is_confirmed(&mut a), "c may have left the view");

    a.granted_by(&["c"]);
    assert!(is_confirmed(&mut a));
    assert_eq!(a.quorum.issue_token(), Some(tokens::first_token_of(5)));
}

#[test]
fn restarted_node_waits_and_then_needs_a_quorum_of_others() {
    let mut a = Node::new(started_at(largest(3, true), false, Time::ZERO), Phase::Joining);
    a.install(&["b", "c"]);
    assert_eq!(a.asked_by("b"), (false, Standing::Waiting));

    a.now += a.quorum.fence_duration();
    assert!(!a.quorum.is_round_due(a.now, a.phase));

    a.quorum.end_restart_wait(a.now);
    assert!(a.quorum.is_round_due(a.now, a.phase));
    assert_eq!([a.round(&["b"]), a.round(&["b", "c"])], [None, Some(RoundOutcome::Recovered)]);
    assert_eq!(a.quorum.known().lineage, 0, "the quorum remembers the tokens");
}

#[test]
fn member_in_an_earlier_epoch_is_sent_the_names() {
    let mut a = Node::ready();
    a.with(|quorum, step, topology| quorum.apply_size_reset(step, topology, 3));
    a.sent();

    let meet = |epoch| {
        let theirs = Known { epoch, ..Known::default() };
        a.with(|quorum, step, _| quorum.check_quorum_epoch(step, &member("b"), theirs))
    };
    assert_eq!([0, 1, 2].map(meet), [QuorumEpochOrder::Earlier, QuorumEpochOrder::Shared, QuorumEpochOrder::Later]);
    assert_eq!(a.sent(), [(member("b"), HubMessage::Memory(a.quorum.wire_memory(a.now)))]);
}

#[test]
fn cluster_shrinks_by_names_first_and_then_by_size() {
    let mut a = Node::ready();
    a.install(&["b"]);
    a.view.set_complete(&ChildSummary::Many);
    assert!(a.with(|quorum, step, topology| quorum.retire_forgotten(
        step,
        topology,
        &Incarnations::default(),
        &name("c")
    )));

    for (steps, names, size) in [(true, 2, 3), (true, 2, 2), (false, 2, 2)] {
        assert!(!a.with(Quorum::shrink), "no quorum has recorded this epoch");
        a.round(&["b"]);
        a.quorum.update_lock(a.now);
        assert_eq!((a.with(Quorum::shrink), a.quorum.names().len(), a.quorum.size()), (steps, names, size));
    }
}
