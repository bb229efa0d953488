//! Partition tolerance: the scenarios of ProcessHub for Elixir, and known pitfalls of quorums. The oracles (invariant
//! checks) SINGLE, OUTRANK and LOCKED of `simtests/README.md` apply in all of them.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{HubConfig, Partition};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::Member;
use process_hub_core::request::{CallError, StartError, StartOptions};
use process_hub_core::strategy::Tolerate;
use process_hub_simtests::decisions::Script;
use process_hub_simtests::replay;
use process_hub_simtests::scenario::Cluster;

fn fixed(quorum_size: u32) -> impl Fn(&mut HubConfig) {
    move |hub| hub.partition = Partition::StaticQuorum { quorum_size, startup_confirm: true }
}

fn majority(initial_cluster_size: u32) -> impl Fn(&mut HubConfig) {
    move |hub| hub.partition = Partition::MajorityQuorum { initial_cluster_size, track_max_size: true }
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("c{number}")).collect()
}

/// The number of running nodes that are locked, that is, have stopped serving for lack of a quorum.
fn locked(c: &Cluster) -> usize {
    c.up().iter().filter(|node| c.is_locked(node)).count()
}

fn boot(c: &mut Cluster, nodes: std::ops::RangeInclusive<usize>) {
    for node in nodes {
        c.boot(&format!("n{node}"));
    }
}

/// Crashes a node and waits until the others have noticed.
fn lose(c: &mut Cluster, node: usize) {
    c.crash(&format!("n{node}"));
    c.run_for_secs(20);
}

/// The nodes on which children serve.
fn serving(c: &Cluster) -> Vec<String> {
    let mut nodes: Vec<_> = c
        .placed()
        .into_values()
        .flatten()
        .map(|pid| pid.node.as_str().to_owned())
        .collect();

    nodes.sort();
    nodes.dedup();
    nodes
}

/// Scenario I10 in `simtests/CONFORMANCE.md`: with no quorum configured, no node ever locks, even the last one.
#[test]
fn divergence_never_locks() {
    let mut c = Cluster::new(12);
    c.start("n1", &names(40));
    for node in (2..=12).rev() {
        c.leave(&format!("n{node}"));
        assert_eq!(locked(&c), 0);
    }
    c.settle();
    assert_eq!(c.placed().values().map(Vec::len).sum::<usize>(), 40);
}

/// Scenario I11 in `simtests/CONFORMANCE.md`: a static quorum of seven, which nodes must see before they first serve.
#[test]
fn static_quorum_with_confirmed_start() {
    let mut c = Cluster::unbooted(8, fixed(7));
    boot(&mut c, 1..=6);
    c.run_for_secs(10);
    assert_eq!(locked(&c), 6);

    boot(&mut c, 7..=8);
    c.settle();
    assert_eq!(locked(&c), 0);

    c.start("n1", &names(20));
    lose(&mut c, 8);
    assert_eq!(locked(&c), 0);

    lose(&mut c, 7);
    assert_eq!((locked(&c), serving(&c)), (6, vec![]));
}

/// Scenario I12 in `simtests/CONFORMANCE.md`: a dynamic quorum of 80 % and a long window.
#[test]
fn dynamic_quorum_locks_at_more_than_a_fifth() {
    let settings = |hub: &mut HubConfig| {
        hub.partition = Partition::DynamicQuorum { quorum_size: 80, threshold_time: Duration::from_secs(3_600) };
    };
    let mut c = Cluster::unbooted(10, settings);
    boot(&mut c, 1..=6);
    c.settle();
    boot(&mut c, 7..=10);
    c.settle();

    for node in [10, 9] {
        lose(&mut c, node);
        assert_eq!(locked(&c), 0);
    }
    lose(&mut c, 8);
    assert_eq!(locked(&c), 7);
}

/// A dynamic quorum stops counting a lost node after `threshold_time`, even if the members do not change meanwhile.
#[test]
fn dynamic_quorum_forgets_losses_by_its_own_timer() {
    let settings = |hub: &mut HubConfig| {
        hub.partition = Partition::DynamicQuorum { quorum_size: 80, threshold_time: Duration::from_secs(30) };
    };
    let mut c = Cluster::with(3, settings);
    c.start("n1", &names(10));
    c.switch_off("n3");
    c.run_for_secs(15);
    assert_eq!((locked(&c), serving(&c)), (2, vec![]));

    c.run_for_secs(30);
    c.settle();
    assert_eq!(locked(&c), 0);
    c.assert_converged();
}

/// Scenario I13 in `simtests/CONFORMANCE.md`: a majority of the largest cluster ever seen.
#[test]
#[ignore = "long"]
fn majority_quorum_of_ten() {
    let mut c = Cluster::unbooted(10, majority(6));
    boot(&mut c, 1..=6);
    c.settle();
    boot(&mut c, 7..=10);
    c.settle();
    c.start("n1", &names(20));

    for node in [10, 9, 8, 7] {
        lose(&mut c, node);
        assert_eq!(locked(&c), 0, "{node}");
    }
    assert_eq!(c.placed().values().map(Vec::len).sum::<usize>(), 20);

    lose(&mut c, 6);
    assert_eq!((locked(&c), serving(&c)), (5, vec![]));
}

/// A single node is a majority of a cluster of one, but not of a cluster of five.
#[test]
fn majority_of_one_and_one_of_five() {
    let mut c = Cluster::with(1, majority(1));
    c.start("n1", &["a"]);
    assert_eq!(locked(&c), 0);

    let mut c = Cluster::unbooted(1, majority(5));
    c.boot("n1");
    c.run_for_secs(20);
    assert_eq!(locked(&c), 1);
}

/// When three nodes split, the two that stay together keep serving, and the third stops its children. When a cluster of
/// two nodes splits, neither serves.
#[test]
fn majorities_of_three_and_of_two() {
    let mut c = Cluster::with(3, majority(3));
    c.start("n1", &names(12));
    c.partition(&[&["n1", "n2"], &["n3"]]);
    c.run_for_secs(20);
    assert_eq!((locked(&c), serving(&c)), (1, vec!["n1".to_owned(), "n2".to_owned()]));
    assert_eq!(c.placed().values().map(Vec::len).sum::<usize>(), 12);
    c.heal();
    c.settle();
    c.assert_converged();

    let mut c = Cluster::with(2, majority(2));
    c.start("n1", &names(12));
    c.partition(&[&["n1"], &["n2"]]);
    c.run_for_secs(20);
    assert_eq!((locked(&c), serving(&c)), (2, vec![]));
    c.heal();
    c.settle();
    c.assert_converged();
}

/// Nodes remember the largest cluster size until an operator resets it. The reset applies to all nodes.
#[test]
fn the_largest_size_is_remembered_and_reset_everywhere() {
    let mut c = Cluster::with(5, majority(1));
    lose(&mut c, 5);
    lose(&mut c, 4);
    assert_eq!(locked(&c), 0);

    lose(&mut c, 3);
    assert_eq!(locked(&c), 2);

    c.reset_size("n1", 2);
    c.settle();
    assert_eq!(locked(&c), 0);

    c.start("n2", &names(6));
    lose(&mut c, 2);
    assert_eq!(locked(&c), 1);
}

/// A node that sees its quorum and loses it before the first lease must lock, unlike a node that never saw one.
#[test]
fn quorum_loss_before_first_lease_locks() {
    let mut c = Cluster::unbooted(3, |hub: &mut HubConfig| {
        hub.partition = Partition::StaticQuorum { quorum_size: 2, startup_confirm: false };
    });
    boot(&mut c, 1..=3);

    while c.view("n1").len() < 3 {
        c.run_for(Duration::from_millis(1));
    }

    c.crash("n2");
    c.crash("n3");
    c.run_for_secs(20);
    assert!(c.is_locked("n1"));
}

/// Nodes that were lost before an operator's reset no longer count against the dynamic quorum on any node.
#[test]
fn a_reset_forgets_losses_on_all_nodes() {
    let mut c = Cluster::with(5, |hub: &mut HubConfig| {
        hub.partition = Partition::DynamicQuorum { quorum_size: 80, threshold_time: Duration::from_secs(3_600) };
    });
    c.crash("n3");
    c.crash("n4");
    c.crash("n5");
    c.run_for_secs(20);
    assert_eq!(locked(&c), 2);

    c.reset_size("n1", 2);
    c.run_for_secs(5);
    assert_eq!((c.is_locked("n1"), c.is_locked("n2")), (false, false), "n2 counts the three no more either");

    c.start("n2", &names(6));
    c.settle();
    c.assert_converged();
}

/// Nodes that were lost before a reset must not count again, even if a node that missed the reset reports them as lost.
#[test]
fn missed_reset_restores_no_losses() {
    let mut c = Cluster::with(5, |hub: &mut HubConfig| {
        hub.partition = Partition::DynamicQuorum { quorum_size: 80, threshold_time: Duration::from_secs(3_600) };
    });
    c.crash("n3");
    c.crash("n4");
    c.crash("n5");
    c.cut("n1", "n2");

    c.run_for_secs(20);
    c.reset_size("n1", 2);
    c.run_for_secs(5);
    assert_eq!((c.is_locked("n1"), c.is_locked("n2")), (false, true), "the reset has not reached n2");

    c.heal();
    c.run_for_secs(20);
    assert_eq!(locked(&c), 0);
}

/// A reset to a size below the current number of members must not allow two quorums.
#[test]
fn undersized_reset_allows_no_second_quorum() {
    for track_max_size in [true, false] {
        let mut c = Cluster::with(5, |hub: &mut HubConfig| {
            hub.partition = Partition::MajorityQuorum { initial_cluster_size: 5, track_max_size };
        });
        c.reset_size("n1", 3);
        c.run_for_secs(5);
        c.partition(&[&["n1", "n2"], &["n3", "n4", "n5"]]);
        c.run_for_secs(20);
        assert_eq!(locked(&c), 2, "{track_max_size}");
    }
}

/// An operator's reset evaluates a custom rule again, with an empty list of lost members.
#[test]
fn reset_reevaluates_a_custom_rule() {
    let mut c = Cluster::with(3, |hub: &mut HubConfig| hub.partition = Partition::Custom(Arc::new(KeepFirst)));
    c.crash("n1");
    c.run_for_secs(20);
    assert_eq!(locked(&c), 2, "the first name is not among them");

    c.reset_size("n3", 2);
    c.run_for_secs(5);
    assert_eq!(locked(&c), 0);

    c.start("n2", &names(6));
    c.assert_converged();
}

/// A locked hub rejects starts and calls with `Locked`. Its declared children run again when the quorum returns.
#[test]
fn a_locked_hub_refuses_and_resumes() {
    let mut c = Cluster::with(3, fixed(2));
    c.start("n1", &names(9));
    c.partition(&[&["n1"], &["n2", "n3"]]);
    c.run_for_secs(20);

    let spec = c.spec("new");
    assert!(matches!(c.start_specs("n1", vec![spec], StartOptions::default()), Err(StartError::Locked(_))));
    assert!(matches!(c.call("n1", "c0"), Err(CallError::Locked(_))));
    assert_eq!(c.declared("n1"), 9, "lookups still work");

    let lost = |event: &&HookEvent| matches!(event, HookEvent::QuorumLost { .. });
    let regained = |event: &&HookEvent| matches!(event, HookEvent::QuorumRegained { .. });
    assert_eq!(c.hooks("n1").filter(lost).count(), 1);

    c.heal();
    c.settle();
    assert_eq!(c.hooks("n1").filter(regained).count(), 2, "at the beginning, and again");
    c.assert_converged();
}

/// The majority cannot reach the minority, so it takes over only once the minority's leases have expired and its
/// children must have stopped.
#[test]
fn takeover_waits_for_the_lease_of_the_lost() {
    let mut c = Cluster::with(5, fixed(3));
    c.start("n1", &names(30));
    c.partition(&[&["n1", "n2", "n3"], &["n4", "n5"]]);

    // Less than the sum of lease, stop timeout and pause bound, so the takeover has not happened yet.
    c.run_for_secs(8);
    assert_eq!(locked(&c), 2);
    assert!(c.placed().values().map(Vec::len).sum::<usize>() < 30);

    c.run_for_secs(12);
    assert_eq!(c.placed().values().map(Vec::len).sum::<usize>(), 30);
    assert_eq!(serving(&c), ["n1", "n2", "n3"]);

    c.heal();
    c.settle();
    c.assert_converged();
}

/// The children of a node that leaves gracefully are taken over at once.
#[test]
fn a_leaver_is_not_waited_for() {
    let mut c = Cluster::with(3, fixed(2));
    c.start("n1", &names(30));
    c.leave("n3");
    c.run_for_secs(2);
    assert_eq!(c.placed().values().map(Vec::len).sum::<usize>(), 30);
    assert_eq!((locked(&c), serving(&c)), (0, vec!["n1".to_owned(), "n2".to_owned()]));
}

/// Two groups have direct links only to a node between them, so each reaches three of five nodes. That node relays
/// their messages, which makes them one cluster that keeps serving.
#[test]
fn a_bridge_is_one_component() {
    let mut c = Cluster::with(5, fixed(3));
    c.start("n1", &names(30));
    for (one, other) in [("n1", "n4"), ("n1", "n5"), ("n2", "n4"), ("n2", "n5")] {
        c.cut(one, other);
    }
    c.run_for_secs(30);
    assert_eq!((locked(&c), serving(&c).len()), (0, 5));

    c.heal();
    c.settle();
    c.assert_converged();
}

/// A minority that can receive from the majority but not send to it stops its children.
#[test]
fn receive_only_minority_stops_serving() {
    let mut c = Cluster::with(5, fixed(3));
    c.start("n1", &names(30));
    for from in ["n4", "n5"] {
        for to in ["n1", "n2", "n3"] {
            c.cut_one_way(from, to);
        }
    }

    c.run_for_secs(30);
    assert_eq!(serving(&c), ["n1", "n2", "n3"]);

    c.heal();
    c.settle();
    c.assert_converged();
}

/// A restart within a minority creates no second quorum: a node that has forgotten which leases it granted counts
/// towards no quorum.
#[test]
fn a_restart_inside_a_minority_makes_no_quorum() {
    let mut c = Cluster::with(5, majority(5));
    c.start("n1", &names(30));
    c.partition(&[&["n1", "n2", "n3"], &["n4", "n5"]]);
    c.run_for_secs(1);
    c.crash("n5");
    c.boot("n5");
    c.run_for_secs(40);
    assert!(c.is_locked("n4") && c.is_locked("n5"));
    assert_eq!(serving(&c), ["n1", "n2", "n3"]);

    c.heal();
    c.settle();
    c.assert_converged();
}

/// If all nodes restart at once and forget which leases they granted, they serve again only when all are back. Their
/// fencing tokens then have a new lineage (most significant part).
#[test]
fn full_restart_waits_for_all_nodes() {
    let mut c = Cluster::with(3, fixed(2));
    c.start("n1", &names(6));
    for node in ["n1", "n2", "n3"] {
        c.crash(node);
    }

    for node in ["n1", "n2"] {
        c.boot(node);
    }
    c.run_for_secs(30);
    assert_eq!(locked(&c), 2, "the third may remember what they have forgotten");

    c.boot("n3");
    c.settle();
    assert_eq!(locked(&c), 0);

    c.start("n1", &names(6));
    let lineages = c.lookup("n1", "c0").map(|row| row.placements[0].token.lineage);
    assert!(lineages.is_some_and(|lineage| lineage > 0));
}

/// A joiner is rejected if it would allow two disjoint quorums.
#[test]
fn surplus_joiner_is_rejected() {
    let mut c = Cluster::unbooted(4, fixed(2));
    boot(&mut c, 1..=3);
    c.settle();
    c.boot("n4");
    c.run_for_secs(20);
    assert!(c.is_locked("n4") && !c.is_locked("n1"));
    assert_eq!(c.view("n1"), ["n1", "n2", "n3"]);

    let refused = |event: &&HookEvent| matches!(event, HookEvent::JoinerRefused { names: 3, .. });
    assert_eq!(c.hooks("n1").filter(refused).count(), 1);
}

/// Without `track_max_size`, a cluster admits no members beyond its configured size until an operator raises the size.
/// With `track_max_size`, it admits them, and then needs a majority of the larger size.
#[test]
fn untracked_size_admits_no_further_members() {
    let fixed_size = |track_max_size| {
        move |hub: &mut HubConfig| {
            hub.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size };
        }
    };
    let mut c = Cluster::unbooted(5, fixed_size(false));
    boot(&mut c, 1..=3);
    c.settle();
    c.start("n1", &names(12));
    boot(&mut c, 4..=5);
    c.run_for_secs(20);
    for (node, others) in [("n4", "n1"), ("n5", "n2")] {
        assert!(c.is_locked(node) && !c.is_locked(others));
        assert_eq!(c.view(others), ["n1", "n2", "n3"]);
        let refused = |event: &&HookEvent| matches!(event, HookEvent::JoinerRefused { names: 3, node: joiner } if joiner.node.as_str() == node);
        assert_eq!(c.hooks(others).filter(refused).count(), 1);
    }
    assert_eq!(serving(&c), ["n1", "n2", "n3"]);
    // Two nodes are still a majority of three. They would not be a majority of five.
    c.crash("n3");
    c.run_for_secs(20);
    assert_eq!(
        (c.is_locked("n1"), c.is_locked("n2"), serving(&c)),
        (false, false, vec!["n1".to_owned(), "n2".to_owned()])
    );
    assert_eq!(c.placed().values().map(Vec::len).sum::<usize>(), 12);
    // n3 keeps its place while it is down, so no joiner is admitted.
    assert_eq!(c.view("n1"), ["n1", "n2"]);
    c.boot("n3");
    c.reset_size("n1", 5);
    c.settle();
    assert_eq!((locked(&c), c.view("n1").len()), (0, 5));
    c.assert_converged();

    let mut c = Cluster::unbooted(5, fixed_size(true));
    boot(&mut c, 1..=3);
    c.settle();
    boot(&mut c, 4..=5);
    c.settle();
    assert_eq!((locked(&c), c.view("n1").len()), (0, 5));
    for node in [5, 4] {
        lose(&mut c, node);
    }
    assert_eq!(locked(&c), 0);
    lose(&mut c, 3);
    assert_eq!(locked(&c), 2, "two are no majority of five");
}

/// Without `startup_confirm`, a node serves before it has seen its quorum. Once it has seen one, losing
/// it locks the hub.
#[test]
fn static_quorum_without_confirmed_start() {
    let unconfirmed = |hub: &mut HubConfig| {
        hub.partition = Partition::StaticQuorum { quorum_size: 3, startup_confirm: false };
    };
    let mut c = Cluster::unbooted(4, unconfirmed);
    c.boot("n1");
    c.settle();
    assert_eq!(locked(&c), 0);

    c.start("n1", &names(10));
    assert_eq!(serving(&c), ["n1"]);

    c.boot("n2");
    c.settle();
    assert_eq!(locked(&c), 0);

    // Two nodes split without ever having had a quorum, so both keep serving.
    c.partition(&[&["n1"], &["n2"]]);
    c.run_for_secs(20);
    assert_eq!((locked(&c), serving(&c)), (0, vec!["n1".to_owned(), "n2".to_owned()]));

    c.heal();
    c.settle();
    c.assert_converged();
    boot(&mut c, 3..=4);
    c.settle();
    assert_eq!((locked(&c), serving(&c).len()), (0, 4));

    lose(&mut c, 4);
    assert_eq!(locked(&c), 0);
    lose(&mut c, 3);
    assert_eq!((locked(&c), serving(&c)), (2, vec![]), "the quorum was seen before");

    c.boot("n3");
    c.settle();
    assert_eq!((locked(&c), c.placed().values().map(Vec::len).sum::<usize>()), (0, 10));
    c.assert_converged();
}

/// A child's fencing token grows each time another node takes the child over.
#[test]
fn tokens_grow_across_takeovers() {
    let mut c = Cluster::with(3, fixed(2));
    c.start("n1", &["a"]);

    let token = |c: &Cluster, node: &str| c.lookup(node, "a").map(|row| row.placements[0].token.clone());
    let first = token(&c, "n1");
    let host = c.placed()["a"][0].node.as_str().to_owned();
    let other = if host == "n1" { "n2" } else { "n1" };

    c.switch_off(&host);
    c.run_for_secs(25);
    let second = token(&c, other);
    assert!(second.is_some() && second > first, "{first:?} {second:?}");
}

/// A custom rule: the side with the lowest node name serves.
struct KeepFirst;

impl Tolerate for KeepFirst {
    fn name(&self) -> &'static str {
        "keep-first"
    }

    fn holds(&self, members: &[Member], lost: &[Member]) -> bool {
        let first = |members: &[Member]| members.first().map(|member| member.node.clone());
        first(lost).is_none_or(|lost| first(members).is_some_and(|here| here < lost))
    }
}

/// A custom rule locks the side that it does not choose, however large. That side unlocks when the partition heals.
#[test]
fn custom_rule_chooses_the_serving_side() {
    let mut c = Cluster::with(3, |hub: &mut HubConfig| hub.partition = Partition::Custom(Arc::new(KeepFirst)));
    c.start("n2", &names(12));
    c.partition(&[&["n1"], &["n2", "n3"]]);
    c.run_for_secs(20);
    assert_eq!((locked(&c), serving(&c)), (2, vec!["n1".to_owned()]));

    c.heal();
    c.settle();
    assert_eq!(locked(&c), 0);
    c.assert_converged();
}

/// Cuts one of three nodes off under a quorum, and returns the names of the violated invariants. That node's children
/// hang when stopped. Its clock runs slow by `ppm` parts per million, and the other clocks run fast by as much.
fn cut_off_with_drift(ppm: i64) -> Vec<&'static str> {
    let mut script = Script::new(1, 3);
    script.set("partition", "static:quorum_size=2:startup_confirm=true");
    script.set("lease", "3s").set("pause_bound", "100ms").set("stop_timeout", "5s");
    script.setup(|setup| {
        for (clock, ppm) in setup.clocks.iter_mut().zip([-ppm, ppm, ppm]) {
            clock.ppm = ppm;
        }
    });

    script.at(0).boot("n1").boot("n2").boot("n3");
    script.at(10_000_000);
    for child in ["c0", "c1", "c2", "c3", "c4", "c5", "c6", "c7"] {
        script.start("n1", &[child]).quirk("hangs_on_stop", "n1", child, 0);
    }

    script
        .at(20_000_000)
        .cut("n1", "n2")
        .cut("n2", "n1")
        .cut("n1", "n3")
        .cut("n3", "n1");
    script.until(45_000_000);

    let report = replay(script.decisions(), false).unwrap_or_else(|error| panic!("{error}"));
    report.violations.iter().map(|violation| violation.oracle).collect()
}

/// A quorum's guarantee needs clocks that run at nearly the same rate. With 10 % drift, the others take over
/// while the node's children may still run.
#[test]
fn mutual_exclusion_needs_bounded_drift() {
    assert_eq!(cut_off_with_drift(200), [""; 0]);
    assert!(cut_off_with_drift(100_000).contains(&"COLD"));
}

/// A restarted member must not admit more nodes than the quorum allows, or both sides of a later partition could hold a
/// quorum.
#[test]
fn a_restarted_member_admits_no_surplus_node() {
    let mut c = Cluster::unbooted(4, fixed(2));
    boot(&mut c, 2..=4);
    c.settle();
    c.start("n2", &names(6));
    c.boot("n1");
    c.run_for_secs(20);
    assert!(c.is_locked("n1"));

    c.crash("n4");
    c.cut("n4", "n2");
    c.cut("n4", "n3");
    c.boot("n4");
    c.run_for_secs(2);
    c.heal();
    c.run_for_secs(40);
    assert_eq!((c.is_locked("n1"), locked(&c)), (true, 1));

    c.partition(&[&["n1", "n4"], &["n2", "n3"]]);
    c.run_for_secs(40);
    assert_eq!(serving(&c), ["n2", "n3"]);
}
