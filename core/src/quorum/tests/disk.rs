//! A node with a disk promises only as much as its next incarnation would remember.

use super::node::{Node, member};
use super::*;
use crate::wire::protocol::Phase;

/// A node whose disk holds its grant to `b`.
fn with_disk() -> Node {
    let mut a = Node::ready();
    a.quorum.attach_disk(None, a.now);
    a.answer("b");
    a.save();
    assert!(a.answer("b").is_vote());
    a
}

fn config(partition: Partition, lease_seconds: u64) -> HubConfig {
    let lease = Duration::from_secs(lease_seconds);
    HubConfig { partition, lease, first_start: false, ..HubConfig::new(HubId::new("h").unwrap()) }
}

/// The next incarnation of [`with_disk`].
fn restarted(config: &HubConfig) -> Node {
    let mut next = Node::new(Quorum::new(config, Time::ZERO), Phase::Ready);
    next.quorum.attach_disk(with_disk().quorum.promises().as_ref(), next.now);
    next
}

#[test]
fn each_grant_waits_for_its_own_write() {
    let mut a = with_disk();
    a.quorum.record_ballot(1);
    a.write();
    assert!(!a.answer("c").is_vote());

    a.quorum.write_confirmed(a.writes - 1);
    assert!(!a.answer("c").is_vote());
    a.quorum.write_confirmed(a.writes);
    assert!(a.answer("c").is_vote());
}

#[test]
fn own_vote_waits_for_the_disk() {
    let mut a = Node::ready();
    a.quorum.attach_disk(None, a.now);
    a.install(&["b"]);
    let has_quorum = |a: &mut Node| a.with(|quorum, _, topology| quorum.view_has_recorded(topology, |_| true));
    assert_eq!((a.round(&["b"]), has_quorum(&mut a)), (None, false));

    a.save();
    assert_eq!((a.granted_by(&[]), has_quorum(&mut a)), (Some(RoundOutcome::FirstLease), true));
}

#[test]
fn new_epoch_counts_only_once_it_is_saved() {
    let mut a = with_disk();
    a.install(&["b"]);
    a.learn_epoch(0, 3, &["a", "b", "c"]);
    assert_eq!([a.asked_by("b"), a.asked_by("c")], [(true, Standing::Waited), (false, Standing::Waiting)]);

    a.save();
    assert_eq!([a.asked_by("b"), a.asked_by("c")], [(true, Standing::Counted), (false, Standing::Counted)]);
}

#[test]
fn place_is_promised_only_once_it_is_saved() {
    let mut a = Node::new(quorum(fixed(2, true)), Phase::Ready);
    a.quorum.attach_disk(None, a.now);
    a.install(&["b"]);
    a.save();

    assert_eq!(a.asked_by("c"), (false, Standing::Waiting));
    a.save();
    assert_eq!(a.asked_by("c"), (false, Standing::Counted));
}

#[test]
fn answer_reports_only_the_saved_ballot_and_lineage() {
    let mut a = with_disk();
    a.quorum.record_ballot(7);
    a.quorum.saw_lineage(2);
    for reported in [(0, 0), (7, 2)] {
        let known = a.answer("b").known;
        assert_eq!((known.ballot, known.lineage), reported);
        a.save();
    }
}

#[test]
fn grant_that_a_pending_write_drops_is_no_longer_saved() {
    let mut a = with_disk();
    a.quorum.record_release(&member("b"), 1);
    a.write();
    assert!(!a.answer("b").is_vote());
}

#[test]
fn member_needs_no_new_write_after_a_pause_in_its_rounds() {
    let mut a = with_disk();
    a.now += a.quorum.fence_duration();
    a.mark();
    a.write();
    assert!(a.answer("b").is_vote());
}

#[test]
fn node_that_stops_counting_relies_on_no_earlier_write() {
    let mut a = with_disk();
    a.answer("c");
    a.quorum.standing = Standing::Waited;
    a.write();
    assert_eq!(a.quorum.promises(), None);

    a.quorum.standing = Standing::Counted;
    assert!(!a.quorum.votes_for(&member("b")));
    a.quorum.write_confirmed(a.writes - 1);
    assert!(!a.quorum.votes_for(&member("b")), "the write that erases the promises follows");
}

#[test]
fn release_cancels_the_owed_answers_up_to_its_round() {
    for (released, owed) in [(0, 1), (1, 0)] {
        let mut a = with_disk();
        a.answer("c");
        a.quorum.record_release(&member("c"), released);
        assert_eq!(a.quorum.write_confirmed(a.writes).unwrap().len(), owed);
    }
}

#[test]
fn promises_under_another_rule_are_void() {
    let standing = |partition| restarted(&config(partition, 3)).quorum.standing();
    assert_eq!([largest(3, true), fixed(2, true)].map(standing), [Standing::Counted, Standing::Waiting]);
}

#[test]
fn promises_from_a_backup_are_void() {
    let config = config(largest(3, true), 3);
    let mut next = restarted(&config);
    next.quorum.note_own_past_boot(Boot(2));
    assert_eq!(next.quorum.standing(), Standing::Counted, "a leave adds one to the boot");

    next.quorum.note_own_past_boot(Boot(3));
    assert_eq!((next.quorum.standing(), next.quorum.restored_ballot()), (Standing::Waiting, None));
}

#[test]
fn new_times_do_not_make_a_dropped_node_count_by_its_disk() {
    let mut next = restarted(&config(largest(3, true), 3));
    next.learn_epoch(0, 3, &["b", "c"]);
    next.with(|quorum, step, topology| quorum.switch_rule(step.now, topology, &config(largest(3, true), 4), None));
    assert_eq!(next.quorum.standing(), Standing::Waited);
}

#[test]
fn inherited_grant_keeps_its_longer_fence() {
    let mut next = restarted(&config(largest(3, true), 1));
    next.install(&["c"]);
    next.mark();

    let end = Time::ZERO + with_disk().quorum.fence_duration();
    assert_eq!(next.quorum.end_abstention(Time(end.0 - 1), &next.view), None);
    assert!(next.quorum.end_abstention(end, &next.view).is_some() && !next.quorum.abstains());
}

#[test]
fn abstention_grows_with_the_fence_and_ends_with_its_view() {
    let mut next = restarted(&config(largest(3, true), 3));
    next.install(&["c"]);
    next.mark();
    let end = Time::ZERO + next.quorum.fence_duration();

    next.with(|quorum, step, topology| quorum.switch_rule(step.now, topology, &config(largest(3, true), 9), None));
    next.quorum.end_abstention(end, &next.view);
    assert!(next.quorum.abstains());

    next.install(&["b", "c"]);
    assert!(!next.quorum.abstains());
}
