//! Moves that wait for each other, or for a slow node.

use crate::world::build::{config, steer, without_handover};
use crate::world::{World, hub_id, node};
use bytes::Bytes;
use process_hub_core::config::{HubConfig, Migration};
use process_hub_core::id::ChildId;
use process_hub_core::steering::Steer;
use std::collections::BTreeMap;
use std::time::Duration;

/// Joins a node that takes five seconds to start a child, with a limit of two concurrent moves. Checks that no state is
/// lost, and returns the number of children on the new node.
fn keeps_states_for_a_slow_joiner(names: &[&str], children: usize) -> usize {
    let migration = Migration::cold_swap().with_handover();
    let config = HubConfig { migration, concurrent_moves: 2, ..HubConfig::new(hub_id()) };
    let mut world = World::with(names, config);
    world.states = Some(BTreeMap::new());
    world.start_ok("n1", children);

    for (_, state) in world.states.iter_mut().flatten() {
        *state = Bytes::from_static(b"state");
    }

    world.start_duration = Duration::from_secs(5);
    world.join("late", 1, false);
    world.run_for(300_000);
    world.assert_converged(children);

    let states = world.states.as_ref().unwrap();
    assert_eq!(world.live.keys().filter(|copy| states[copy].is_empty()).count(), 0, "states were lost");

    world.count("late")
}

/// With slow starts and few concurrent moves, the states of stopped copies reach their successors in the order in which
/// they began to wait, not in the order of the children's ids.
#[test]
fn kept_states_are_taken_in_order() {
    assert!(keeps_states_for_a_slow_joiner(&["n1", "n2", "n3"], 300) > 50);
}

/// Many nodes move children to one slow node. An old copy must not stop long before the target can start its successor,
/// or the kept state would expire.
#[test]
fn states_for_a_busy_node_are_kept() {
    assert!(keeps_states_for_a_slow_joiner(&["n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8"], 400) > 20);
}

/// A child that never provides its state delays other moves to the same node only for a limited time.
#[test]
fn refused_snapshot_does_not_block_other_moves() {
    let migration = Migration::hot_swap().with_handover();
    let config = HubConfig { migration, concurrent_moves: 1, ..HubConfig::new(hub_id()) };
    let mut both = World::new(&["n1", "n2"]);
    both.start_ok("n1", 60);

    let moving: Vec<_> = both
        .live
        .keys()
        .filter(|(_, at)| at.as_str() == "n2")
        .map(|(id, _)| id.clone())
        .collect();

    let mut world = World::with(&["n1"], config);
    world.states = Some(BTreeMap::new());
    world.start_ok("n1", 60);
    world.failing_snapshots.insert(moving[0].clone());
    world.join("n2", 1, false);
    world.run_for(30_000);
    assert_eq!(world.count("n2"), moving.len(), "one of them stands by");
    assert!(world.live.contains_key(&(moving[0].clone(), node("n1"))));
}

/// Both sides of a partition run every child. When it heals, the duplicate copies must stop at once, even if the node
/// that now owns the children is slow to start them.
#[test]
fn duplicates_stop_regardless_of_move_limit() {
    let mut world = World::with(&["n1", "n2"], HubConfig { concurrent_moves: 1, ..without_handover() });
    world.start_ok("n1", 30);
    world.partition(&["n1"], &["n2"]);
    world.run_for(1_000);
    world.cut.extend(
        ["n1", "n2"]
            .into_iter()
            .flat_map(|name| [(node(name), node("n3")), (node("n3"), node(name))]),
    );
    world.join("n3", 1, false);
    world.partition(&["n1", "n2"], &["n3"]);
    world.run_for(20_000);
    assert_eq!((world.count("n1"), world.count("n2"), world.count("n3")), (30, 30, 0));

    world.start_duration = Duration::from_secs(5);
    world.heal();
    world.run_for(1_000);
    let is_on = |id: &ChildId, name: &str| world.live.contains_key(&(id.clone(), node(name)));
    assert_eq!(world.live.keys().filter(|(id, _)| is_on(id, "n1") && is_on(id, "n2")).count(), 0);
}

/// Two of four nodes drain, which leaves two nodes for three copies of each child. So the first copy that stops is
/// never replaced, and other moves must not wait for that replacement.
#[test]
fn unreplaced_copy_blocks_no_other_move() {
    let settings = config(&[("redundancy", "replication:3"), ("concurrent_moves", "1")]);
    let mut world = World::with(&["n1", "n2", "n3", "n4"], settings);
    world.start_ok("n1", 60);
    world.start_duration = Duration::from_millis(10);

    for name in ["n1", "n2"] {
        world.request(name, steer(Steer::Drain { deadline: Duration::from_secs(60) }));
    }
    world.run_for(8_000);
    assert_eq!(["n1", "n2", "n3", "n4"].map(|name| world.count(name)), [0, 0, 60, 60]);
}
