//! Migration with and without handover: the original ProcessHub's scenarios, and cases that the original fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::{HubConfig, Migration};
use process_hub_core::driver::{Reply, Request};
use process_hub_core::hook::{HookEvent, HookKind};
use process_hub_core::id::{ChildId, HubId, NodeId};
use process_hub_core::request::Target;
use process_hub_core::spec::ChildSpec;
use process_hub_core::steering::{Steer, Steered};
use process_hub_core::strategy::Migrate;
use process_hub_simtests::scenario::Cluster;

fn hub() -> HubId {
    HubId::new("hub").unwrap_or_else(|error| panic!("{error}"))
}

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap_or_else(|error| panic!("{error}"))
}

fn child(name: &str) -> ChildId {
    ChildId::new(name).unwrap_or_else(|error| panic!("{error}"))
}

fn migrate(name: &str, to: &str) -> Request {
    Request::Steer {
        hub: hub(),
        act: Steer::Migrate { id: child(name), to: node(to), timeout: 10 * SECOND },
    }
}

fn drain() -> Request {
    Request::Steer { hub: hub(), act: Steer::Drain { deadline: 30 * SECOND } }
}

const SECOND: Duration = Duration::from_secs(1);

fn hot(hub: &mut HubConfig) {
    hub.migration = Migration::hot_swap().with_handover();
}

fn cold(hub: &mut HubConfig) {
    hub.migration = Migration::cold_swap().with_handover();
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("c{number}")).collect()
}

fn hosts(c: &Cluster, children: &[String]) -> BTreeMap<String, String> {
    children.iter().map(|child| (child.clone(), c.host_of(child))).collect()
}

fn hook_count(c: &Cluster, node: &str, kind: HookKind) -> usize {
    c.hooks(node).filter(|event| event.kind() == kind).count()
}

/// Calls each child one to five times, depending on its index, so that the counters differ.
fn count_up(c: &mut Cluster, node: &str, children: &[String]) {
    for (at, child) in children.iter().enumerate() {
        for value in 1..=at as u64 % 5 + 1 {
            assert_eq!(c.call(node, child), Ok(value));
        }
    }
}

/// Calls each child, and asserts that its counter is `extra` above the value that `count_up` left.
fn assert_counters_continue(c: &mut Cluster, node: &str, children: &[String], extra: u64) {
    for (at, child) in children.iter().enumerate() {
        assert_eq!(c.call(node, child), Ok(at as u64 % 5 + 1 + extra), "{child}");
    }
}

/// Scenario I15 in `simtests/CONFORMANCE.md`: one node runs a thousand children, and five nodes join. Every child that
/// moves keeps its state.
#[test]
#[ignore = "long"]
fn i15_states_move_to_nodes_that_join() {
    let mut c = Cluster::unbooted(6, hot);
    c.boot("n1");
    c.settle();

    let children = names(1_000);
    c.start("n1", &children);
    count_up(&mut c, "n1", &children);

    for node in ["n2", "n3", "n4", "n5", "n6"] {
        c.boot(node);
        c.settle();
    }

    let hosts = hosts(&c, &children);
    let moved = hosts.values().filter(|host| *host != "n1").count();
    assert!(moved > 700, "{moved} of 1000 have moved");
    assert_counters_continue(&mut c, "n3", &children, 1);

    let delivered: usize = c
        .hooks("n1")
        .map(|event| {
            if let HookEvent::HandoverDelivered { children, .. } = event {
                children.len()
            } else {
                0
            }
        })
        .sum();
    assert!(delivered >= moved, "{delivered} delivered from n1, {moved} moved");
    c.assert_converged();
}

/// Scenario I16 in `simtests/CONFORMANCE.md`: a node leaves, and its children continue elsewhere with their states.
#[test]
fn i16_a_node_that_leaves_hands_over() {
    for settings in [hot, cold] {
        let mut c = Cluster::with(4, settings);
        let children = names(120);
        c.start("n2", &children);
        count_up(&mut c, "n2", &children);
        c.leave("n3");
        c.settle();
        assert_counters_continue(&mut c, "n1", &children, 1);
        c.assert_converged();
    }
}

/// Failure 4 in `simtests/CONFORMANCE.md`: after a hot swap without handover, the original ran every moved child twice.
#[test]
fn hot_swap_leaves_no_duplicates() {
    let mut c = Cluster::unbooted(3, |hub| hub.migration = Migration::hot_swap().without_handover());
    c.boot("n1");
    c.settle();

    let children = names(200);
    c.start("n1", &children);
    c.boot("n2");
    c.boot("n3");
    c.settle();

    let hosts = hosts(&c, &children);
    assert!(hosts.values().filter(|host| *host != "n1").count() > 80);
    c.assert_converged();
}

/// Failure 5 in `simtests/CONFORMANCE.md`: in the original, a hot swap with handover did not settle, dead pids were
/// registered, and states were missing.
#[test]
fn hot_handover_settles_without_losing_state() {
    let mut c = Cluster::with(3, hot);
    let children = names(200);
    c.start("n1", &children);
    count_up(&mut c, "n1", &children);

    let drained = c.steer("n2", Steer::Drain { deadline: 30 * SECOND });
    assert_eq!(drained, Ok(Steered::Drained(0)));

    c.settle();
    assert_counters_continue(&mut c, "n2", &children, 1);
    c.assert_converged();
}

fn elsewhere(c: &Cluster, child: &str) -> (String, String) {
    let from = c.host_of(child);
    let to = c.up().into_iter().find(|node| *node != from).unwrap_or_default();
    (from, to)
}

#[test]
fn an_operator_moves_a_child_with_its_state() {
    for settings in [hot, cold] {
        let mut c = Cluster::with(3, settings);
        let children = names(5);
        c.start("n1", &children);
        count_up(&mut c, "n1", &children);

        for child in &children {
            let (_, to) = elsewhere(&c, child);
            assert!(matches!(c.migrate("n1", child, &to), Ok(Steered::Migrated(_))));
            assert_eq!(c.host_of(child), to);
        }
        assert_counters_continue(&mut c, "n1", &children, 1);

        c.settle();
        c.assert_converged();
    }
}

#[test]
fn a_large_state_comes_in_parts() {
    let mut c = Cluster::with(2, hot);
    let children = names(4);
    c.start("n1", &children);
    count_up(&mut c, "n1", &children);
    c.states_are_large(true);

    for child in &children {
        let (_, to) = elsewhere(&c, child);
        assert!(matches!(c.migrate("n1", child, &to), Ok(Steered::Migrated(_))));
    }
    assert_eq!(c.counted("state_big"), 4);
    assert_counters_continue(&mut c, "n1", &children, 1);

    c.settle();
    c.assert_converged();
}

/// A child keeps serving on its old node while taking its snapshot, or loading it on the new node, fails or hangs. The
/// child moves once the fault ends.
#[test]
fn child_keeps_serving_while_handover_fails() {
    let faults: [fn(&mut Cluster, bool); 4] =
        [Cluster::states_are_refused, Cluster::states_never_come, Cluster::states_are_not_taken, Cluster::takers_hang];
    for fault in faults {
        let mut c = Cluster::with(2, hot);
        c.start("n1", &["c"]);
        assert_eq!(c.call("n1", "c"), Ok(1));

        let (from, to) = elsewhere(&c, "c");
        fault(&mut c, true);
        c.ask("n1", migrate("c", &to));
        c.run_for_secs(20);
        assert_eq!(c.call("n1", "c"), Ok(2));
        assert_eq!(c.host_of("c"), from, "the old copy keeps serving");

        let deferred =
            hook_count(&c, &from, HookKind::MigrationDeferred) + hook_count(&c, &from, HookKind::MigrationFailed);
        assert!(deferred > 0, "no hook reported the failed move");

        fault(&mut c, false);
        c.run_until_on("c", &to, 30 * SECOND);
        c.settle();
        assert_eq!(c.call("n1", "c"), Ok(3));
        c.assert_converged();
    }
}

/// The new owner crashes after the old copy has stopped and before its own copy serves. The next owner gets the state.
#[test]
fn state_survives_crash_of_its_target() {
    let mut c = Cluster::with(3, cold);
    let children = names(30);
    c.start("n1", &children);
    count_up(&mut c, "n1", &children);
    c.takers_hang(true);
    c.ask("n1", drain());
    c.run_until_counted("take_hangs", 5 * SECOND);
    c.crash("n2");
    c.takers_hang(false);
    c.settle();

    let hosts = hosts(&c, &children);
    // The states of n2's own children are lost with n2. But n1 has kept the states that it was handing over to n2, and
    // delivers them to n3.
    assert!(hosts.values().all(|host| host == "n3"));

    let kept = c.hooks("n1").filter_map(|event| match event {
        HookEvent::HandoverDelivered { children, .. } => Some(children.len()),
        _ => None,
    });
    assert!(kept.sum::<usize>() > 5);
    c.assert_converged();
}

/// The source node crashes during the move. The successor serves anyway, with the state if it has received it.
#[test]
fn a_move_whose_source_dies_ends() {
    let mut c = Cluster::with(3, hot);
    c.start("n1", &names(20));
    c.ask("n1", drain());
    c.run_until_counted("state_given", 5 * SECOND);
    c.crash("n1");
    c.settle();
    c.assert_converged();
}

/// Calls that are in flight while their child moves are each handled exactly once.
#[test]
fn calls_follow_a_child_that_moves() {
    for settings in [hot, cold] {
        let mut c = Cluster::with(3, settings);
        c.start("n1", &["c"]);

        let (_, to) = elsewhere(&c, "c");
        let mut asked = Vec::new();
        for number in 0..200_u64 {
            if number == 50 {
                c.ask("n1", migrate("c", &to));
            }

            let from = ["n1", "n2", "n3"][number as usize % 3];
            let payload = Bytes::copy_from_slice(&(1_000_000 + number).to_le_bytes());
            let to = Target::Child(child("c"));
            asked.push((from, c.ask(from, Request::Call { hub: hub(), to, payload, timeout: 5 * SECOND })));
            c.run_for(Duration::from_micros(300));
        }

        let mut values: Vec<u64> = Vec::new();
        for (node, request) in asked {
            match c.answer(node, request) {
                Reply::Call(Ok(bytes)) => {
                    values.push(bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)));
                }
                other => panic!("{other:?}"),
            }
        }

        values.sort_unstable();
        assert_eq!(values, (1..=200).collect::<Vec<u64>>(), "each call is counted once, and the state never forks");
        assert_eq!(c.host_of("c"), to);

        c.settle();
        c.assert_converged();
    }
}

/// Both sides of a partition run each child. After the heal, the losing copy's state is merged into the survivor.
#[test]
fn a_copy_that_lost_is_merged_once() {
    let mut c = Cluster::with(2, hot);
    let children = names(10);
    c.start("n1", &children);
    c.settle();
    c.partition(&[&["n1"], &["n2"]]);
    c.run_for_secs(15);

    for child in &children {
        assert_eq!(c.call("n1", child), Ok(1));
    }

    c.heal();
    c.run_for_secs(10);
    c.settle();
    assert_eq!(c.counted("state_merged"), 10, "each child ran on both sides, and one copy lost");
    c.assert_converged();
}

/// During a partition, n1 and n2 each run all children. After the heal some children belong on n3, but each can move
/// only once its duplicate has ended. Moves that wait for each other must not use up `concurrent_moves` on both nodes,
/// or states are dropped.
#[test]
fn full_move_budgets_do_not_deadlock() {
    for way in [cold, hot] {
        let mut c = Cluster::unbooted(3, |hub| {
            way(hub);
            hub.concurrent_moves = 1;
        });
        c.boot("n1");
        c.boot("n2");
        c.settle();

        let children = names(60);
        c.start("n1", &children);
        c.partition(&[&["n1"], &["n2"], &["n3"]]);
        c.boot("n3");
        c.run_for_secs(15);

        for side in ["n1", "n2"] {
            count_up(&mut c, side, &children);
        }

        c.heal();
        c.run_for_secs(10);
        c.settle();
        // There may be more than 60 merges: n3 may have run some children too, before it learnt where they already ran.
        assert!(c.counted("state_merged") >= 60, "each child ran on both sides, and one copy lost");

        c.assert_converged();
        assert_counters_continue(&mut c, "n3", &children, 1);
    }
}

#[test]
fn autonomous_nodes_converge() {
    let mut c = Cluster::unbooted(4, |hub| hub.migration = Migration::Autonomous);
    c.boot("n1");
    c.settle();

    let children = names(200);
    c.start("n1", &children);
    for node in ["n2", "n3", "n4"] {
        c.boot(node);
    }

    c.settle();
    c.crash("n2");
    c.settle();
    c.leave("n3");
    c.settle();
    assert_eq!(hosts(&c, &children).len(), 200);
    c.assert_converged();
}

/// A custom migration strategy that chooses by the child's name: hot handover for `h…`, cold handover for `s…`, and for
/// all other names `Autonomous`, which is not a valid choice for a single child.
struct ByName;

impl Migrate for ByName {
    fn name(&self) -> &'static str {
        "by-name"
    }

    fn way(&self, child: &ChildSpec) -> Migration {
        match child.id.as_str().as_bytes()[0] {
            b'h' => Migration::hot_swap().with_handover(),
            b's' => Migration::cold_swap().with_handover(),
            _ => Migration::Autonomous,
        }
    }
}

/// A custom strategy chooses how each child migrates. An invalid answer falls back to cold swap without handover.
#[test]
fn custom_migration_applies_per_child() {
    let mut c = Cluster::unbooted(3, |hub: &mut HubConfig| hub.migration = Migration::Custom(Arc::new(ByName)));
    c.boot("n1");
    c.settle();

    let of = |prefix: &str| -> Vec<String> { (0..30).map(|number| format!("{prefix}{number}")).collect() };
    let hot = of("h");
    let cold = of("s");
    let plain = of("p");
    for children in [&hot, &cold, &plain] {
        c.start("n1", children);
        count_up(&mut c, "n1", children);
    }

    for node in ["n2", "n3"] {
        c.boot(node);
        c.settle();
    }

    for children in [&hot, &cold] {
        assert!(hosts(&c, children).values().any(|host| host != "n1"), "some have moved");
        assert_counters_continue(&mut c, "n2", children, 1);
    }

    for (at, (child, host)) in hosts(&c, &plain).into_iter().enumerate() {
        let before = plain.iter().position(|name| *name == child).unwrap_or(at) as u64 % 5 + 1;
        let value = if host == "n1" { before + 1 } else { 1 };
        assert_eq!(c.call("n3", &child), Ok(value), "{child} at {host}");
    }
    c.assert_converged();
}
