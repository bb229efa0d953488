//! When a node is ready to be sent requests, and why it is not.

use std::time::Duration;

use process_hub_core::config::{HubConfig, Partition};
use process_hub_core::internals::HubInput;
use process_hub_core::status::NotReady;

use crate::world::build::{custom_migration, without_handover};
use crate::world::{World, hub_id, node};

fn readiness(world: &World, name: &str) -> Result<(), NotReady> {
    world.hubs[name].readiness()
}

#[test]
fn node_is_ready_after_syncing() {
    let mut world = World::new(&["n1"]);
    assert_eq!(readiness(&world, "n1"), Ok(()));

    world.start_ok("n1", 40);
    world
        .anti_entropy_delays
        .insert((node("n1"), node("n2")), Duration::from_millis(50));
    world.join("n2", 1, false);
    assert_eq!(readiness(&world, "n2"), Err(NotReady::Comparing));

    world.run_for(5_000);
    assert_eq!((readiness(&world, "n1"), readiness(&world, "n2")), (Ok(()), Ok(())));
    assert_eq!(world.hubs["n2"].registry().len(), 40);

    world.input("n2", HubInput::Leave);
    assert_eq!((readiness(&world, "n1"), readiness(&world, "n2")), (Ok(()), Err(NotReady::Leaving)));
}

#[test]
fn lone_node_is_ready_after_searching() {
    let mut world = World::new(&[]);
    world.join("n1", 1, false);
    world.run_for(2_000);
    assert_eq!(readiness(&world, "n1"), Err(NotReady::Joining));
    world.run_for(1_500);
    assert_eq!(readiness(&world, "n1"), Ok(()));
}

/// Nodes that are ready stay ready when another node joins or crashes.
#[test]
fn readiness_survives_membership_changes() {
    let mut world = World::new(&["n1", "n2"]);
    world.run_for(1_000);
    for (name, others) in [("n3", ["n1", "n2"]), ("n4", ["n1", "n2"])] {
        world
            .anti_entropy_delays
            .insert((node("n1"), node(name)), Duration::from_millis(50));
        world.join(name, 1, false);
        assert!(others.iter().all(|other| readiness(&world, other).is_ok()));
    }

    world.crash("n3");
    assert!(["n1", "n2"].iter().all(|other| readiness(&world, other).is_ok()));
}

#[test]
fn node_without_quorum_reports_locked() {
    let partition = Partition::StaticQuorum { quorum_size: 2, startup_confirm: false };
    let mut world = World::with(&["n1", "n2"], HubConfig { partition, ..without_handover() });
    world.run_for(2_000);
    assert_eq!((readiness(&world, "n1"), readiness(&world, "n2")), (Ok(()), Ok(())));

    world.crash("n2");
    world.run_for(5_000);
    assert_eq!(readiness(&world, "n1"), Err(NotReady::Locked));

    world.join("n2", 2, false);
    world.run_for(12_000);
    assert_eq!((readiness(&world, "n1"), readiness(&world, "n2")), (Ok(()), Ok(())));
}

/// An operator who starts nodes one by one must see that the first ones wait for a quorum (`Locked`). A node that joins
/// or restarts when there are enough nodes for a quorum must report a different reason, since it only needs time.
#[test]
fn readiness_distinguishes_locked_from_joining() {
    let partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
    let mut world = World::with(&[], HubConfig { partition, ..without_handover() });
    world.join("n1", 1, false);
    assert_eq!(readiness(&world, "n1"), Err(NotReady::Locked));

    world.join("n2", 1, false);
    world.run_for(12_000);
    assert_eq!((readiness(&world, "n1"), readiness(&world, "n2")), (Err(NotReady::Locked), Err(NotReady::Locked)));

    world.join("n3", 1, false);
    assert_eq!(readiness(&world, "n3"), Err(NotReady::Joining));
    world.run_for(15_000);
    assert!(["n1", "n2", "n3"].iter().all(|name| readiness(&world, name).is_ok()));

    world.crash("n3");
    world.join("n3", 2, false);
    assert_eq!(readiness(&world, "n3"), Err(NotReady::Comparing));

    world.run_for(15_000);
    assert!(["n1", "n2", "n3"].iter().all(|name| readiness(&world, name).is_ok()));
}

/// A node that cannot follow the hub's settings is not ready. So a roll-out stops there, and no children are lost.
#[test]
fn missing_custom_strategy_prevents_readiness() {
    let mut world = World::with(&["n1", "n2"], HubConfig { migration: custom_migration(), ..HubConfig::new(hub_id()) });
    world.run_for(1_000);
    world.crash("n2");

    let before = world.config.clone();
    world.config = HubConfig::new(hub_id());
    world.join("n2", 2, false);
    world.run_for(20_000);
    assert_eq!((readiness(&world, "n1"), readiness(&world, "n2")), (Ok(()), Err(NotReady::ConfigMismatch)));

    world.config = before;
    world.crash("n2");
    world.join("n2", 3, false);
    world.run_for(2_000);
    assert_eq!((readiness(&world, "n1"), readiness(&world, "n2")), (Ok(()), Ok(())));
}
