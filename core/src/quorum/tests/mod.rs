//! Tests of the quorum's state under each partition strategy.

#![allow(clippy::unwrap_used, reason = "tests")]

mod disk;
mod epochs;
mod late;
mod node;
mod rounds;
mod switch;

use core::time::Duration;

use super::*;
use crate::config::limits;
use crate::id::{Boot, HubId, Member};

fn fixed(quorum_size: u32, startup_confirm: bool) -> Partition {
    Partition::StaticQuorum { quorum_size, startup_confirm }
}

fn largest(initial_cluster_size: u32, track_max_size: bool) -> Partition {
    Partition::MajorityQuorum { initial_cluster_size, track_max_size }
}

fn dynamic() -> Partition {
    Partition::DynamicQuorum { quorum_size: 50, threshold_time: Duration::from_secs(30) }
}

/// The quorum state of a node that starts at `at`.
fn started_at(partition: Partition, first_start: bool, at: Time) -> Quorum {
    let mut config = HubConfig::new(HubId::new("h").unwrap());
    config.partition = partition;
    config.first_start = first_start;
    Quorum::new(&config, at)
}

/// The quorum state of a node that starts for the first time.
fn quorum(partition: Partition) -> Quorum {
    started_at(partition, true, Time::ZERO)
}

fn name(text: &str) -> NodeId {
    NodeId::new(text).unwrap()
}

/// Begins a round at `now`, and records one granting answer for each of `standings`.
fn answers(quorum: &mut Quorum, now: Time, standings: &[Standing]) {
    let round = quorum.lease.begin_round(now, RoundPurpose::Recover);
    for (at, standing) in standings.iter().enumerate() {
        let answer = LeaseAnswer {
            round,
            granted: true,
            marked_epoch: 0,
            standing: *standing,
            known: Default::default(),
        };

        assert!(
            quorum
                .lease
                .record_answer(&Member { node: name(&alloc::format!("n{at}")), boot: Boot(1) }, answer)
        );
    }
}

#[test]
fn confirmed_quorum_starts_locked_and_restarts_waiting() {
    let cases = [
        (fixed(2, false), false, Standing::Counted),
        (fixed(2, true), true, Standing::Waiting),
        (largest(3, true), true, Standing::Waiting),
        (dynamic(), false, Standing::Counted),
        (Partition::Divergence, false, Standing::Counted),
    ];

    for (partition, locked, standing) in cases {
        let first = started_at(partition.clone(), true, Time::ZERO);
        let again = started_at(partition, false, Time::ZERO);
        assert_eq!((first.locked, first.standing), (locked, Standing::Counted));
        assert_eq!((again.locked, again.standing), (locked, standing));
    }
}

#[test]
fn unconfirmed_quorum_applies_once_first_reached() {
    let now = Time::from_millis(1);
    let mut quorum = quorum(fixed(2, false));
    assert!(quorum.may_serve(now) && !quorum.is_leased());

    quorum.set_connected(1);
    assert!(quorum.may_serve(now), "it has met no peer yet");
    quorum.set_connected(2);
    assert!(quorum.may_serve(now), "no lease was granted yet");

    quorum.set_connected(1);
    assert!(!quorum.may_serve(now), "it has met enough and lost them");

    quorum.set_connected(2);
    quorum.progress = Progress::HeldQuorum;
    assert!(!quorum.may_serve(now) && quorum.is_leased());

    answers(&mut quorum, Time::ZERO, &[Standing::Counted]);
    quorum.lease.renew(2, true, |_| true);
    assert!(quorum.may_serve(Time::from_millis(2_999)) && !quorum.may_serve(Time::from_millis(3_000)));
}

#[test]
fn serving_needs_members_lease_and_standing() {
    for partition in [fixed(2, true), largest(3, true)] {
        let now = Time::from_millis(1);
        let mut quorum = quorum(partition);
        quorum.set_connected(2);
        assert!(!quorum.may_serve(now) && quorum.is_leased(), "there is no lease");

        answers(&mut quorum, Time::ZERO, &[Standing::Counted]);
        quorum.lease.renew(2, true, |_| true);
        assert!(quorum.may_serve(now));

        quorum.standing = Standing::Waited;
        assert!(!quorum.may_serve(now), "an earlier incarnation's grants are unknown");

        quorum.standing = Standing::Counted;
        quorum.set_connected(1);
        assert!(!quorum.may_serve(now), "there are too few");

        quorum.lease.release();
        assert!(quorum.may_serve(now), "releasing the lease does not lock the hub");
    }
}

#[test]
fn dynamic_quorum_counts_only_recent_losses() {
    let mut quorum = quorum(dynamic());
    quorum.set_connected(1);
    assert!(quorum.may_serve(Time::ZERO) && !quorum.is_leased());

    for lost in ["a", "b"] {
        quorum.memory.record_loss(&name(lost), Time::from_millis(31_000));
    }
    assert_eq!(quorum.verdict(Time::from_millis(30_999)), Verdict::Lost);
    assert!(!quorum.may_serve(Time::from_millis(30_999)));
    assert_eq!(quorum.verdict(Time::from_millis(31_000)), Verdict::Held);
    assert_eq!(quorum.deadline(true), Some(Time::from_millis(31_000)));
}

struct Rule;

impl crate::strategy::Tolerate for Rule {
    fn name(&self) -> &str {
        "rule"
    }

    fn holds(&self, _: &[Member], _: &[Member]) -> bool {
        false
    }
}

#[test]
fn custom_rule_decides_the_verdict() {
    let mut quorum = quorum(Partition::Custom(alloc::sync::Arc::new(Rule)));
    assert!(quorum.may_serve(Time::ZERO));
    quorum.custom_verdict = Verdict::Lost;
    assert!(!quorum.may_serve(Time::ZERO));
}

#[test]
fn cluster_size_covers_all_known_names() {
    let mut grows = quorum(largest(1, true));
    let mut stays = quorum(largest(1, false));
    for quorum in [&mut grows, &mut stays] {
        assert_eq!(quorum.votes_needed(), Some(1));
        for member in &["a", "b", "c", "d"] {
            quorum.admit(&name(member));
        }
        assert_eq!(quorum.votes_needed(), Some(3), "the names outnumber the configured size");
    }
    assert_eq!((grows.memory.known().size, stays.memory.known().size), (4, 1));
    assert_eq!(quorum(largest(7, true)).votes_needed(), Some(4));
}

#[test]
fn admission_keeps_quorums_overlapping() {
    // A quorum of two allows at most three names.
    let mut quorum = quorum(fixed(2, true));
    quorum.admit(&name("a"));
    assert!(quorum.has_place_for(&name("b"), 1) && !quorum.has_place_for(&name("b"), 2));
    assert!(quorum.has_place_for(&name("a"), 2), "it is one of them");

    let mut growing = self::quorum(largest(1, true));
    growing.admit(&name("a"));
    assert!(!growing.has_place_for(&name("b"), 0), "a locked hub does not grow");

    growing.locked = false;
    assert!(growing.has_place_for(&name("b"), 0));

    let mut fixed_size = self::quorum(largest(1, false));
    fixed_size.admit(&name("a"));
    fixed_size.locked = false;
    assert!(!fixed_size.has_place_for(&name("b"), 0));
    assert!(self::quorum(Partition::Divergence).has_place_for(&name("b"), 9_999));
}

#[test]
fn node_is_surplus_when_places_are_full() {
    let mut quorum = quorum(fixed(2, true));
    for member in &["a", "b"] {
        quorum.admit(&name(member));
    }
    assert!(!quorum.is_surplus(&name("me")));

    quorum.admit(&name("c"));
    assert!(quorum.is_surplus(&name("me")) && !quorum.is_surplus(&name("a")));

    let mut growing = self::quorum(largest(1, true));
    growing.admit(&name("a"));
    assert!(!growing.is_surplus(&name("me")), "there is room for all");
}

#[test]
fn only_fixed_size_rules_limit_places() {
    let asks =
        |quorum: &mut Quorum, of: &str| quorum.try_promise_place(&Member { node: name(of), boot: Boot(1) }, 1, 0);
    for (partition, counts) in [(fixed(2, true), true), (largest(3, false), true), (largest(3, true), false)] {
        let mut quorum = quorum(partition);
        quorum.admit(&name("a"));
        assert!(asks(&mut quorum, "b") && !quorum.is_full());
        assert!(asks(&mut quorum, "c"));
        assert_eq!((quorum.is_full(), asks(&mut quorum, "d")), (counts, !counts));
    }
    assert!(!quorum(Partition::Divergence).is_full());
}

#[test]
fn learned_names_are_capped_by_the_rule() {
    let cases = [
        (largest(3, true), limits::MEMBERS),
        (largest(3, false), 3),
        (fixed(2, true), 3),
        (Partition::Divergence, limits::MEMBERS),
    ];

    for (partition, most) in cases {
        assert_eq!(quorum(partition).max_merged_names(), most);
    }
}

/// A restarted node has forgotten the leases that it granted. It counts towards the quorum again once a quorum has
/// answered it, or once all possible nodes are present and have waited out their old leases.
#[test]
fn recovery_needs_a_quorum_or_all_names() {
    // The quorum is three of five nodes. Each case lists the number of peers that answer `Counted`, the number that
    // answer `Waited`, whether an operator has reset the quorum, and the expected recovery.
    let cases = [
        (3, 0, false, Some(Recovery::FromQuorum)),
        (3, 1, true, Some(Recovery::FromQuorum)),
        (2, 0, false, None),
        (2, 1, false, None),
        (2, 2, false, Some(Recovery::AllPresent)),
        (0, 3, false, None),
        (0, 4, false, Some(Recovery::AllPresent)),
        (0, 0, true, Some(Recovery::AllPresent)),
    ];

    let others = ["a", "b", "c", "d", "e"].map(name);
    let others: alloc::vec::Vec<&NodeId> = others.iter().collect();
    for (counted, waited, reset_by_operator, recovery) in cases {
        let mut quorum = quorum(fixed(3, true));
        quorum.reset_by_operator = reset_by_operator;
        let standings = [alloc::vec![Standing::Counted; counted], alloc::vec![Standing::Waited; waited]].concat();

        // Add a peer that answers `Waiting`. That rules out `AllPresent` unless an operator has reset: there may be too
        // many nodes, and another node may have been promised this node's place.
        answers(&mut quorum, Time::ZERO, &[standings.clone(), alloc::vec![Standing::Waiting]].concat());

        let expected = recovery.filter(|recovery| *recovery == Recovery::FromQuorum || reset_by_operator);
        assert_eq!(
            quorum.possible_recovery(&name("me"), &others[..4]),
            expected,
            "{counted} count, {waited} have waited, one waits"
        );

        answers(&mut quorum, Time::ZERO, &standings);
        assert_eq!(
            quorum.possible_recovery(&name("me"), &others[..4]),
            recovery,
            "{counted} count, {waited} have waited"
        );

        // A known node that is absent may be part of a quorum elsewhere, so it rules out `Recovery::AllPresent`.
        quorum.memory.admit(&name("me"));
        assert_eq!(quorum.possible_recovery(&name("me"), &others[..4]), recovery);
        let expected = recovery.filter(|recovery| *recovery == Recovery::FromQuorum || reset_by_operator);
        assert_eq!(quorum.possible_recovery(&name("me"), &others), expected, "five others come first");

        quorum.memory.admit(&name("missing"));
        assert_eq!(
            quorum.possible_recovery(&name("me"), &others[..4]),
            expected,
            "{counted} count, {waited} have waited"
        );
    }

    // Four of the five allowed names are taken. After an operator's reset, only the newcomer whose name sorts first may
    // become the fifth.
    let mut quorum = quorum(fixed(3, true));
    for at in 0..4 {
        quorum.memory.admit(&name(&alloc::format!("n{at}")));
    }

    quorum.reset_by_operator = true;
    assert_eq!(quorum.possible_recovery(&name("me"), &[&name("n1"), &name("n2")]), Some(Recovery::AllPresent));
    assert_eq!(quorum.possible_recovery(&name("me"), &[&name("a"), &name("n2")]), None);
}

#[test]
fn rounds_begin_after_joining_or_waiting() {
    let mut quorum = quorum(fixed(2, true));
    for (standing, by_itself, in_the_hub) in
        [(Standing::Counted, false, true), (Standing::Waited, true, true), (Standing::Waiting, false, false)]
    {
        quorum.standing = standing;
        assert_eq!((quorum.runs_rounds(false), quorum.runs_rounds(true)), (by_itself, in_the_hub), "{standing:?}");
    }

    quorum.standing = Standing::Waited;
    quorum.lease.release();
    assert!(!quorum.runs_rounds(true));
    assert!(!self::quorum(dynamic()).runs_rounds(true), "there are no leases under this rule");
}

#[test]
fn quorum_deadline_is_the_earliest_timer() {
    let began = Time::from_millis(7);
    let mark = Time::from_millis(5);
    let mut quorum = started_at(fixed(2, true), false, began);
    let waits = began + quorum.lease.times().fence;
    assert_eq!(quorum.deadline(true), Some(waits), "it does not ask before it has waited");

    quorum.mark_at = Some(mark);
    assert_eq!(quorum.deadline(true), Some(mark));

    quorum.mark_at = None;
    quorum.standing = Standing::Counted;
    assert_eq!((quorum.deadline(true), quorum.deadline(false)), (Some(Time::ZERO), None));

    answers(&mut quorum, began, &[]);
    assert_eq!(quorum.deadline(true), Some(began + Duration::from_secs(1)));
    assert_eq!(self::quorum(Partition::Divergence).deadline(true), None);
}

/// The fence is the wait for a lost node's lease to expire. After it, the lease must be over on the clocks of both the
/// lost and the waiting node, however they drift.
#[test]
fn fence_allows_for_clock_drift() {
    let [lease, stop, pause] = [3, 5, 1].map(Duration::from_secs);
    for (drift, micros) in [(0, 9_000_001), (200, 9_003_601), (100_000, 11_000_001), (500_000, 27_000_001)] {
        let spans = LeaseTimes::new(lease, stop, pause, drift);
        assert_eq!((spans.fence, spans.renew_interval), (Duration::from_micros(micros), Duration::from_millis(375)));
    }
    assert_eq!(LeaseTimes::new(lease, stop, pause, u32::MAX).fence, Duration::from_micros(27_000_001));
}

#[test]
fn grants_are_tracked_per_incarnation() {
    let mut lease = quorum(fixed(2, true)).lease;
    let [first, second] = [1, 2].map(|boot| Member { node: name("a"), boot: Boot(boot) });
    lease.grant(&first, 3, Time::ZERO);
    lease.grant(&second, 1, Time::from_millis(10));
    lease.forget_grant(&second, 2);

    let fence = lease.times().fence;
    assert_eq!(lease.fenced_at(Time::from_millis(10), |_| false), Some(Time::ZERO + fence));
}

#[test]
fn expired_lease_has_no_deadline() {
    let mut quorum = quorum(fixed(2, true));
    let confirm = ViewConfirmation { epoch: 1, ballot: 3, lineage: 4 };
    quorum.lease.begin_round(Time::ZERO, RoundPurpose::Confirm(confirm));
    assert_eq!(quorum.lease.view_to_confirm(), Some(confirm));

    quorum.lease.renew(1, true, |_| true);
    for (now, until) in [(2_999, Some(Time::from_millis(3_000))), (3_000, None)] {
        quorum.lease.expire(Time::from_millis(now));
        assert_eq!(quorum.lease.deadline(false), until);
    }
    quorum.lease.clear();
    assert_eq!(quorum.lease.view_to_confirm(), None);
}

#[test]
fn memory_is_monotonic_and_keeps_recent_losses() {
    let mut memory = QuorumMemory::new(0);
    for (ballot, known) in [(5, 5), (3, 5), (u64::MAX, tokens::MAX_BALLOT)] {
        memory.record_ballot(ballot);
        assert_eq!(memory.known().ballot, known);
    }

    for (lineage, known) in [(5, 5), (3, 5)] {
        memory.continue_lineage(lineage);
        assert_eq!(memory.known().lineage, known);
    }

    let gone = Member { node: name("a"), boot: Boot(7) };
    memory.record_loss(&gone.node, Time::from_millis(30_000));
    memory.record_lost_boot(&gone);
    memory.expire_losses(Time::from_millis(29_999));
    assert_eq!(
        (memory.loss_expires_at(), memory.lost_members()),
        (Some(Time::from_millis(30_000)), alloc::vec![gone])
    );

    memory.admit(&name("a"));
    assert!(memory.lost_members().is_empty());
}
