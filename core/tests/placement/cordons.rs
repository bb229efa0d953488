//! Where children go when nodes are cordoned, drain or lack labels.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Hub;
use process_hub_core::config::{Factor, HubConfig, Migration, Model, Redundancy, Signal};
use process_hub_core::driver::{ChildEvent, ExitReason, Reply, Request};
use process_hub_core::internals::HubInput;
use process_hub_core::request::{OnFailure, StartOptions, Status};
use process_hub_core::spec::{Labels, Restart, Role};
use process_hub_core::steering::{Steer, SteerError, Steered};

use crate::world::build::without_handover;
use crate::world::{World, hub_id, id, node, spec};

fn steer(world: &mut World, at: &str, act: Steer) -> Option<Result<Steered, SteerError>> {
    let request = world.request(at, Request::Steer { hub: hub_id(), act });
    match world.replies.remove(&request) {
        Some(Reply::Steered(reply)) => Some(reply),
        None => None,
        other => panic!("{other:?}"),
    }
}

/// A node of weight 0 is a member but owns no children, so it cannot take those of a draining node.
#[test]
fn drain_without_target_nodes_is_rejected() {
    let mut world = World::new(&["n1", "n2"]);
    assert_eq!(steer(&mut world, "n2", Steer::Weight(0)), Some(Ok(Steered::Done)));

    world.run_for(1_000);
    world.start_ok("n1", 10);
    assert_eq!(world.count("n1"), 10);

    let drained = steer(&mut world, "n1", Steer::Drain { deadline: Duration::from_secs(5) });
    world.run_for(6_000);
    assert_eq!((drained, world.live.len()), (Some(Err(SteerError::NoTargetNodes)), 10));
}

/// The move must fail at once. Otherwise the operator would wait for the timeout and see the child as still moving.
#[test]
fn move_to_node_lacking_labels_is_rejected() {
    let mut world = World::new(&["n1", "n2"]);
    steer(&mut world, "n1", Steer::Labels(["gpu"].into_iter().collect::<Labels>()));
    world.run_for(1_000);
    world
        .start("n1", vec![spec("c").requires(["gpu"])], StartOptions::default())
        .unwrap();

    let act = Steer::Migrate { id: id("c"), to: node("n2"), timeout: Duration::from_secs(5) };
    let moved = steer(&mut world, "n2", act);
    assert!(matches!(moved, Some(Err(_))), "{moved:?}");
}

fn copies(model: Model) -> HubConfig {
    let redundancy = Redundancy::Replication { factor: Factor::Copies(2), model, signal: Signal::None };
    HubConfig { redundancy, ..without_handover() }
}

/// With one of two nodes cordoned, a new child can have only one copy. The start must not wait for the second.
#[test]
fn start_does_not_wait_for_cordoned_node() {
    let mut world = World::with(&["n1", "n2"], copies(Model::ActiveActive));
    steer(&mut world, "n1", Steer::Cordon);
    world.run_for(1_000);

    let options = StartOptions { on_failure: OnFailure::Rollback, ..StartOptions::default() };
    let result = world
        .start("n2", (0..10).map(|at| spec(format!("c{at}"))).collect(), options)
        .unwrap();
    assert_eq!((result.status, world.count("n2")), (Status::Ok, 10), "{result:?}");
}

#[test]
fn sole_copy_is_active_despite_cordoned_owner() {
    let mut world = World::with(&["n1", "n2"], copies(Model::ActivePassive));
    steer(&mut world, "n1", Steer::Cordon);
    world.run_for(1_000);

    let options = StartOptions { wait: false, ..StartOptions::default() };
    let children = (0..10).map(|at| spec(format!("c{at}"))).collect();
    world.request("n2", Request::Start { hub: hub_id(), children, options });
    world.run_for(5_000);

    let registry = world.hubs["n2"].registry();
    let active = |at: &usize| {
        let found = registry.lookup(&id(format!("c{at}"))).unwrap();
        found.placements.iter().any(|copy| copy.role == Role::Active)
    };
    assert_eq!((0..10).filter(active).count(), 10);

    steer(&mut world, "n1", Steer::Uncordon);
    world.run_for(3_000);
    assert_eq!((world.count("n1"), world.count("n2")), (10, 10));
    let active = |at: usize| world.hubs["n1"].registry().lookup(&id(format!("c{at}"))).unwrap().placements[0].role;
    assert!((0..10).all(|at| active(at) == Role::Active));
}

/// The old copy may exit normally once it has provided its snapshot, before or after the successor takes the state.
/// That exit must not end the child.
#[test]
fn exit_after_snapshot_keeps_child_declared() {
    for restart in [Restart::Permanent, Restart::Transient, Restart::Temporary] {
        for late in [false, true] {
            let migration = Migration::hot_swap().with_handover();
            let mut world = World::with(&["n1", "n2"], HubConfig { migration, ..HubConfig::new(hub_id()) });
            world
                .start("n1", vec![spec("c").restart(restart)], StartOptions::default())
                .unwrap();

            let from = world.live.keys().next().unwrap().1.clone();
            let to = node(if from == node("n1") { "n2" } else { "n1" });
            steer(&mut world, "n1", Steer::Migrate { id: id("c"), to: to.clone(), timeout: Duration::from_secs(60) });

            let sequence = world.live[&(id("c"), to.clone())];
            let state = Ok(Bytes::from_static(b"state"));
            let given = ChildEvent::State { attempt: 1, state, queued: Vec::new() };
            world.input(from.as_str(), HubInput::Child { sequence: 1, event: given });

            let taken = HubInput::Child { sequence, event: ChildEvent::StateTaken { result: Ok(()) } };
            if late {
                world.run();
                world.input(to.as_str(), taken.clone());
                let (by, _, body) = world.wires.pop_front().unwrap();
                world.input(from.as_str(), HubInput::Message { from: by, body });
            }

            world.exit(from.as_str(), "c", ExitReason::Normal);
            world.run();
            world.input(to.as_str(), taken);
            world.run_for(3_000);

            let found = world.hubs[&from].registry().lookup(&id("c")).expect("it is declared");
            let pids: Vec<_> = found
                .placements
                .iter()
                .map(|copy| (&copy.pid.node, copy.pid.sequence))
                .collect();
            assert_eq!(pids, [(&to, sequence)], "{restart:?}, {late}");
            assert!(world.hubs.values().all(|hub| hub.migrations() == 0));
        }
    }
}

/// The only other node is cordoned during a drain. The remaining children have nowhere to go, so they keep running.
#[test]
fn draining_node_keeps_children_without_target() {
    let config = HubConfig { concurrent_moves: 1, ..without_handover() };
    let mut world = World::with(&["n1", "n2"], config);
    world.start_ok("n1", 40);
    world.start_duration = Duration::from_secs(1);
    steer(&mut world, "n1", Steer::Drain { deadline: Duration::from_secs(60) });
    world.run_for(500);
    steer(&mut world, "n2", Steer::Cordon);
    world.run_for(120_000);
    assert!(world.live.len() >= 39 && world.count("n1") > 10, "{} live", world.live.len());

    steer(&mut world, "n2", Steer::Uncordon);
    world.run_for(60_000);
    assert_eq!((world.count("n1"), world.count("n2")), (0, 40));
}

/// An operator moved the children to n3, which crashed, so they restarted on n1. They stay on n1 even if its weight
/// drops to 0, because the only other node is cordoned.
#[test]
fn moved_child_stays_without_another_target() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    steer(&mut world, "n2", Steer::Weight(0));
    world.run_for(1_000);
    world.start_ok("n1", 30);

    for at in 0..30 {
        let act = Steer::Migrate { id: id(format!("c{at}")), to: node("n3"), timeout: Duration::from_secs(5) };
        steer(&mut world, "n1", act);
    }
    world.run_for(1_000);
    assert_eq!(world.count("n3"), 30);

    world.crash("n3");
    world.run_for(1_000);
    assert_eq!(world.count("n1"), 30);

    for act in [Steer::Cordon, Steer::Weight(1)] {
        steer(&mut world, "n2", act);
    }
    steer(&mut world, "n1", Steer::Weight(0));
    world.run_for(60_000);
    assert_eq!(world.count("n1"), 30);
}

/// Both copies of a child must move, but each node makes one move at a time, in its own order. A stopped copy must be
/// replaced at once, without waiting for the other copy to stop.
#[test]
fn moved_copies_are_replaced_independently() {
    let config = HubConfig { concurrent_moves: 1, ..copies(Model::ActiveActive) };
    let mut world = World::with(&["n1", "n2", "n3"], config);
    world.start_ok("n1", 200);
    world.start_duration = Duration::from_millis(50);

    for name in ["n4", "n5", "n6", "n7"] {
        world.join(name, 1, false);
        world.run_for(500);
    }

    let begun = world.now;
    while !world.hubs.values().all(Hub::is_settled) {
        world.run_for(100);
    }
    assert!(world.now.since(begun) < Duration::from_secs(10), "{:?}", world.now.since(begun));
    assert_eq!(world.live.len(), 400);
}

#[test]
fn waiting_child_can_migrate_to_cordoned_owner() {
    let mut world = World::new(&["n1"]);
    steer(&mut world, "n1", Steer::Cordon);

    let options = StartOptions { wait: false, ..StartOptions::default() };
    world.request("n1", Request::Start { hub: hub_id(), children: vec![spec("c")], options });
    world.run_for(1_000);
    assert_eq!(world.count("n1"), 0);

    let act = Steer::Migrate { id: id("c"), to: node("n1"), timeout: Duration::from_secs(5) };
    assert!(matches!(steer(&mut world, "n1", act.clone()), Some(Ok(Steered::Migrated(_)))));
    assert_eq!(steer(&mut world, "n1", act), Some(Err(SteerError::SameNode { id: id("c"), node: node("n1") })));
}
