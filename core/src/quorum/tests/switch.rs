//! A change of the partition rule, or of its times, neither extends a lease nor shortens a fence.

use super::node::{Node, member};
use super::*;
use crate::wire::protocol::Phase;

fn switch(a: &mut Node, partition: Partition, lease_seconds: u64) {
    let lease = Duration::from_secs(lease_seconds);
    let config = HubConfig { partition, lease, first_start: false, ..HubConfig::new(HubId::new("h").unwrap()) };
    a.with(|quorum, step, topology| quorum.switch_rule(step.now, topology, &config, None));
}

#[test]
fn shorter_times_cap_the_lease_and_keep_the_fences() {
    let mut a = Node::serving();
    a.asked_by("c");
    let fenced_at = a.now + a.quorum.fence_duration();

    switch(&mut a, largest(3, true), 1);
    assert_eq!(a.quorum.leased_until(), Some(Time::from_millis(1_000)));

    a.asked_by("c");
    a.install(&["b"]);
    assert_eq!((a.mark(), a.quorum.mark_at), (None, Some(fenced_at)));
}

#[test]
fn switch_gives_a_lease_only_to_a_node_that_served_without_one() {
    let mut leased = Node::serving();
    let until = leased.quorum.leased_until();
    leased.now = Time::from_millis(2_000);
    switch(&mut leased, fixed(2, true), 3);
    assert_eq!(leased.quorum.leased_until(), until);

    for is_locked in [false, true] {
        let mut a = Node::new(quorum(dynamic()), Phase::Ready);
        a.quorum.locked = is_locked;
        switch(&mut a, fixed(2, true), 3);
        assert_eq!(a.quorum.leased_until().is_none(), is_locked);
    }
}

#[test]
fn switch_to_an_unconfirmed_quorum_is_no_new_start() {
    let mut a = Node::new(quorum(dynamic()), Phase::Ready);
    a.install(&["b"]);
    switch(&mut a, fixed(2, false), 3);
    a.install(&["b"]);
    assert_eq!(a.quorum.update_lock(Time::from_millis(3_000)), Some(LockChange::Locked));
}

#[test]
fn joining_node_begins_again_under_the_new_rule() {
    let mut a = Node::new(quorum(dynamic()), Phase::Joining);
    a.now = Time::from_millis(60_000);
    switch(&mut a, fixed(2, true), 3);
    a.quorum.end_restart_wait(a.now);
    assert_eq!((a.quorum.standing(), a.quorum.is_locked()), (Standing::Waiting, true));
}

#[test]
fn lease_that_a_member_took_at_its_switch_is_waited_out() {
    let mut a = Node::serving();
    a.quorum.note_member_switched(&member("c"), a.now);
    a.install(&["b"]);
    assert_eq!(a.mark(), None);
}
