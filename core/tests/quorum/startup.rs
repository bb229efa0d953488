//! The minimum of nodes below which a new hub stays locked.

use process_hub_core::config::HubOptions;
use process_hub_core::request::{StartError, StartOptions};
use process_hub_core::status::{Lock, NotReady};

use super::{leave, locks, serving};
use crate::world::build::{children, config};
use crate::world::{World, hub_id};

/// Two nodes of a new hub that needs three.
fn waiting(rule: &str) -> World {
    let mut world = World::with(&[], config(&[("partition", rule), ("first_start", "true")]));
    world.options.startup_nodes = 3;
    world.join("n1", 1, false);
    world.join("n2", 1, false);
    world.run_for(30_000);
    world
}

#[test]
fn a_new_hub_is_locked_below_its_startup_nodes() {
    for rule in ["divergence", "dynamic:60", "static:2:startup_confirm=false", "majority:3"] {
        let mut world = waiting(rule);
        for hub in world.hubs.values() {
            assert_eq!(hub.readiness(), Err(NotReady::Locked), "{rule}");
            assert!(matches!(hub.lock_cause(), Some(Lock::Startup { needed: 3, up: 2, .. })), "{rule}");
        }
        assert_eq!(world.start("n1", children(1), StartOptions::default()).err(), Some(StartError::Locked(hub_id())));

        world.join("n3", 1, false);
        world.run_for(10_000);
        assert_eq!(serving(&world), ["n1", "n2", "n3"], "{rule}");
        world.start_ok("n1", 30);
        world.run_for(1_000);
        world.assert_converged(30);
    }
}

#[test]
fn a_hub_that_has_begun_serves_and_admits_nodes_below_the_minimum() {
    let mut world = waiting("divergence");
    world.join("n3", 1, false);
    world.run_for(10_000);
    world.start_ok("n1", 30);
    world.crash("n2");
    world.crash("n3");
    world.run_for(1_000);
    assert_eq!((serving(&world), world.count("n1")), (vec!["n1"], 30));

    world.join("n2", 2, false);
    world.run_for(1_000);
    assert_eq!((serving(&world), locks(&world)), (vec!["n1", "n2"], 0));
    world.assert_converged(30);
}

#[test]
fn a_node_that_has_left_does_not_count() {
    let mut world = waiting("divergence");
    leave(&mut world, "n2");
    world.join("n3", 1, false);
    world.run_for(10_000);
    assert!(
        world
            .hubs
            .values()
            .all(|hub| matches!(hub.lock_cause(), Some(Lock::Startup { up: 2, .. })))
    );
}

#[test]
fn the_minimum_is_at_most_the_largest_cluster() {
    let mut options = HubOptions::default();
    options.startup_nodes = 1_025;
    assert!(options.check().unwrap_err().to_string().contains("startup_nodes"));
}
