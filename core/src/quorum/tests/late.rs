//! Answers, requests and releases that are late, repeated, or from a node that does not count.

use super::node::{Node, member};
use super::*;
use crate::membership::peers::incarnations::Incarnations;
use crate::membership::view::ChildSummary;
use crate::wire::protocol::Phase;

/// A serving node that has marked its view, and has begun the round that is to confirm it.
fn confirming() -> (Node, ViewConfirmation) {
    let mut a = Node::serving();
    a.mark();
    a.with(Quorum::begin_round);
    let confirm = a.quorum.lease.view_to_confirm().unwrap();
    (a, confirm)
}

fn is_confirmed(a: &mut Node, confirm: ViewConfirmation) -> bool {
    a.with(|quorum, _, topology| quorum.try_confirm_view(topology, confirm))
}

#[test]
fn votes_and_answers_expire_with_their_round() {
    let mut a = Node::serving();
    a.now += a.quorum.lease.times().lease;
    a.with(Quorum::begin_round);
    assert_eq!((a.quorum.lease.voters().count(), a.quorum.lease.answers().len()), (0, 0));
}

#[test]
fn late_vote_does_not_replace_a_newer_one() {
    let mut a = Node::ready();
    a.round(&[]);
    let late = a.vote();

    a.now = Time::from_millis(400);
    a.round(&[]);
    a.answered_by("b", a.vote());
    a.answered_by("b", late);
    a.granted_by(&[]);
    assert_eq!(a.quorum.leased_until(), Some(a.now + a.quorum.lease.times().lease));
}

#[test]
fn locked_node_needs_new_votes() {
    let mut a = Node::serving();
    a.install(&[]);
    assert_eq!(a.quorum.update_lock(a.now), Some(LockChange::Locked));

    a.install(&["b", "c"]);
    assert!(a.quorum.lease.answers().is_empty());
    a.round(&[]);
    assert_eq!(a.quorum.update_lock(a.now), None);
    a.granted_by(&["b"]);
    assert_eq!(a.quorum.update_lock(a.now), Some(LockChange::Unlocked));
}

#[test]
fn released_lease_is_not_renewed_by_a_late_vote() {
    let mut a = Node::serving();
    a.phase = Phase::Leaving;
    a.with(Quorum::release);

    assert!(!a.quorum.lease.record_answer(&member("b"), a.vote()));
    assert_eq!(a.quorum.leased_until(), None);
}

#[test]
fn late_request_does_not_let_a_late_release_end_a_grant() {
    let mut lease = quorum(fixed(2, true)).lease;
    lease.grant(&member("b"), 7, Time::ZERO);
    lease.grant(&member("b"), 5, Time::ZERO);
    lease.forget_grant(&member("b"), 6);
    assert!(lease.fenced_at(Time::ZERO, |_| false).is_some());
}

#[test]
fn place_belongs_to_one_incarnation() {
    let mut memory = QuorumMemory::new(0);
    let restarted = Member { boot: Boot(2), ..member("d") };
    memory.record_promised_place(&member("d"), 7);
    memory.record_promised_place(&restarted, 1);

    memory.return_place(&member("d"), 7);
    assert!(memory.has_place(&name("d")), "the earlier incarnation has returned it");
    memory.return_place(&restarted, 1);
    assert!(!memory.has_place(&name("d")), "rounds count from the start again");
}

#[test]
fn vote_of_another_incarnation_is_no_vote() {
    let mut a = Node::ready();
    a.round(&[]);
    a.quorum.lease.record_answer(&Member { boot: Boot(0), ..member("b") }, a.vote());
    assert_eq!(a.granted_by(&[]), None);
}

#[test]
fn member_that_leaves_before_it_was_ready_has_no_vote() {
    let mut a = Node::ready();
    a.install_seats(&[("d", Phase::Leaving)]);
    assert_eq!(a.round(&["d"]), None);
    assert!(!a.with(|quorum, _, topology| quorum.view_has_recorded(topology, |_| true)));

    let mut leaver = Node::ready();
    leaver.phase = Phase::Leaving;
    assert!(!leaver.answer("b").is_vote());
}

#[test]
fn node_grants_nothing_while_it_joins_or_recovers() {
    for (phase, standing) in [(Phase::Joining, Standing::Counted), (Phase::Ready, Standing::Waited)] {
        let mut a = Node::ready();
        a.phase = phase;
        a.quorum.standing = standing;
        assert!(!a.answer("b").granted, "{phase:?}");
    }
}

#[test]
fn restarted_node_waits_for_the_whole_fence() {
    let mut quorum = started_at(largest(3, true), false, Time::ZERO);
    let end = Time::ZERO + quorum.fence_duration();
    for (now, standing) in [(Time(end.0 - 1), Standing::Waiting), (end, Standing::Waited)] {
        quorum.end_restart_wait(now);
        assert_eq!(quorum.standing(), standing);
    }
}

/// A node that has restarted without a disk, and has waited for its old leases.
fn recovering(others: &[&str]) -> Node {
    let mut a = Node::new(started_at(largest(3, true), false, Time::ZERO), Phase::Joining);
    a.install(others);
    a.quorum.standing = Standing::Waited;
    a
}

#[test]
fn answers_to_a_recovery_grant_no_lease() {
    let mut a = recovering(&["b", "c"]);
    a.quorum.admit(&name("a"));
    assert_eq!(a.round(&["b", "c"]), Some(RoundOutcome::Recovered));
    assert_eq!(a.granted_by(&[]), None);
}

#[test]
fn tokens_begin_a_lineage_if_no_quorum_remembers_them() {
    let mut a = recovering(&["b", "c"]);
    a.round(&[]);
    for node in ["b", "c"] {
        a.answered_by(node, LeaseAnswer { standing: Standing::Waited, ..a.vote() });
    }
    assert_eq!((a.granted_by(&[]), a.quorum.known().lineage), (Some(RoundOutcome::Recovered), 1));
}

#[test]
fn newcomer_neither_votes_nor_promises_until_a_quorum_knows_it() {
    let mut a = recovering(&["b", "c", "d"]);
    a.round(&["b", "c"]);
    a.phase = Phase::Ready;
    a.install(&["b", "c", "d"]);

    assert!(!a.quorum.votes_for(&member("a")));
    assert_eq!([a.asked_by("b").1, a.asked_by("e").1], [Standing::Waited; 2]);
    a.quorum.attach_disk(None, a.now);
    a.write();
    assert_eq!(a.quorum.promises(), None, "its next incarnation would vote at once");
}

#[test]
fn only_a_serving_node_may_await_a_newcomer() {
    let grown = || {
        let mut a = Node::serving();
        a.install(&["b"]);
        a.quorum.memory.raise_cluster_size(4);
        a
    };
    assert!(grown().quorum.may_serve(Time::ZERO));

    let mut locked = grown();
    locked.quorum.locked = true;
    assert!(!locked.quorum.may_serve(Time::ZERO));

    let mut reset = grown();
    reset.reset(4);
    assert!(!reset.quorum.may_serve(Time::ZERO), "no newcomer has raised the size");
}

#[test]
fn wait_for_a_mark_ends_with_its_view() {
    let mut a = Node::ready();
    a.asked_by("c");
    a.install(&["b"]);
    assert!(a.mark().is_none() && a.quorum.owes_mark());

    // The timer would mark the next view ahead of this node's claims.
    a.install(&["b", "c"]);
    assert!(!a.quorum.is_mark_due(a.now + a.quorum.fence_duration()));
}

#[test]
fn view_without_a_quorum_takes_no_ballot() {
    let mut a = Node::ready();
    a.install(&[]);
    a.mark();
    assert_eq!(a.with(|quorum, step, topology| quorum.confirmation_to_seek(step.now, topology)), None);
}

#[test]
fn ballot_covers_the_highest_token_seen() {
    let mut a = Node::serving();
    a.quorum.saw_token(tokens::first_token_of(9));
    a.mark();
    a.round(&["b", "c"]);

    let confirm = a.quorum.lease.view_to_confirm().unwrap();
    assert!(is_confirmed(&mut a, confirm));
    assert_eq!(a.quorum.issue_token(), Some(tokens::first_token_of(9) + 1));
}

#[test]
fn view_is_confirmed_only_by_votes_from_within_it() {
    let flaws: [fn(&mut LeaseAnswer); 4] = [
        |answer| answer.granted = false,
        |answer| answer.marked_epoch -= 1,
        |answer| answer.standing = Standing::Waited,
        |answer| answer.known.lineage -= 1,
    ];
    for (case, flaw) in flaws.into_iter().enumerate() {
        let mut a = Node::serving();
        a.quorum.saw_lineage(1);
        a.mark();
        a.round(&[]);
        let confirm = a.quorum.lease.view_to_confirm().unwrap();

        let mut flawed = a.vote();
        flaw(&mut flawed);
        a.answered_by("b", flawed);
        a.answered_by("c", flawed);
        assert!(!is_confirmed(&mut a, confirm), "case {case}");

        a.answered_by("c", a.vote());
        assert_eq!(is_confirmed(&mut a, confirm), case >= 2, "all must be in the view, and a quorum must vote");
    }
}

#[test]
fn round_confirms_nothing_after_a_lock_or_a_new_lineage() {
    let changes: [fn(&mut Quorum); 2] = [|quorum| quorum.locked = true, |quorum| quorum.saw_lineage(1)];
    for change in changes {
        let (mut a, confirm) = confirming();
        a.granted_by(&["b", "c"]);
        change(&mut a.quorum);
        assert!(!is_confirmed(&mut a, confirm));
    }
}

#[test]
fn round_from_before_the_marks_confirms_nothing() {
    let mut a = Node::serving();
    a.mark();
    let confirm = a
        .with(|quorum, step, topology| quorum.confirmation_to_seek(step.now, topology))
        .unwrap();

    // Another member's round has spread the same ballot.
    a.quorum.record_ballot(confirm.ballot);
    a.granted_by(&["b", "c"]);
    assert!(!is_confirmed(&mut a, confirm));
}

#[test]
fn answer_counts_no_longer_once_its_member_has_withdrawn_its_mark() {
    let mut a = Node::serving();
    a.peers.channel_mut(&name("c")).unwrap().replace_mark(None);
    assert!(!a.with(|quorum, _, topology| quorum.view_has_recorded(topology, |_| true)));
}

#[test]
fn view_shares_an_epoch_only_once_all_members_have_answered_in_it() {
    let changes: [fn(&mut Node); 4] = [
        |a| a.quorum.locked = true,
        |a| a.view.reopen(Time::ZERO),
        |a| a.reset(3),
        |a| a.answered_by("c", LeaseAnswer { granted: false, ..a.vote() }),
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let mut a = Node::serving();
        a.view.set_complete(&ChildSummary::Many);
        assert!(a.with(|quorum, _, topology| quorum.view_shares_quorum_epoch(topology)));

        change(&mut a);
        assert!(!a.with(|quorum, _, topology| quorum.view_shares_quorum_epoch(topology)), "case {case}");
    }
}

#[test]
fn report_of_a_leave_never_outlasts_a_later_incarnation() {
    let c = |boot| Member { boot: Boot(boot), ..member("c") };
    let mut a = Node::ready();
    a.install(&["b"]);
    a.quorum.note_leavers(&[c(2), c(1)]);
    assert_eq!(a.quorum.leavers(), [c(2)]);

    let mut incarnations = Incarnations::default();
    let back =
        crate::membership::peers::incarnations::Incarnation { boot: Boot(3), start_boot: Boot(3), forgotten: false };
    incarnations.record(&name("c"), back);
    a.with(|quorum, _, topology| quorum.review_leavers(topology, &incarnations));
    assert_eq!(a.quorum.leavers(), []);
}
