//! A running hub changes to guided distribution. Its children stay where they are.

use std::time::Duration;

use process_hub_core::config::Distribution;
use process_hub_core::driver::Request;
use process_hub_core::internals::HubMessage;
use process_hub_core::steering::{Hindrance, Steer};

use super::changes::{COUNT, running, set};
use crate::world::build::{config, direction, steer};
use crate::world::{World, hub_id, id, node};

/// Pins all children to a node that then crashes. They restart on their owners on the hash ring, but their pins still
/// name the crashed node.
fn with_stale_pins(migration: &str) -> World {
    let mut world = running(config(&[("migration", migration)]));
    world.join("n4", 1, false);
    for id in (0..COUNT).map(|at| id(format!("c{at}"))) {
        let away = if world.hubs["n1"].owner(&id) == Some(&node("n4")) {
            &["n1", "n4"][..]
        } else {
            &["n4"]
        };

        for to in away {
            world
                .request("n1", steer(Steer::Migrate { id: id.clone(), to: node(to), timeout: Duration::from_secs(5) }));
        }
    }
    assert_eq!(world.count("n4"), COUNT);

    world.crash("n4");
    world.run_for(1_000);
    world
}

#[test]
fn children_are_mapped_to_where_they_run() {
    for migration in ["cold:handover=false", "autonomous"] {
        for mut world in [running(config(&[("migration", migration)])), with_stale_pins(migration)] {
            let before = world.live.clone();
            set(&mut world, "n2", "distribution", "guided").unwrap();
            world.join("n5", 1, false);
            world.run_for(20_000);
            assert_eq!(world.live, before);
            world.assert_converged(COUNT);
        }
    }
}

#[test]
fn stale_pin_is_replaced_by_new_home() {
    let mut world = with_stale_pins("cold:handover=false");
    let before = world.live.clone();

    // Hold these links back, so that no view completes under `guided` before n5 has joined.
    world
        .held_links
        .extend([direction("n3", "n1"), direction("n3", "n2"), direction("n1", "n3")]);
    set(&mut world, "n2", "distribution", "guided").unwrap();
    world.join("n5", 1, false);
    world.run_for(100);

    world.release();
    world.run_for(20_000);
    assert_eq!(world.live, before);
    world.assert_converged(COUNT);
}

#[test]
fn stale_pin_is_replaced_via_joiner() {
    let mut world = with_stale_pins("cold:handover=false");
    let before = world.live.clone();
    world.loses = Some(|_, to, body| to.as_str() == "n5" && !matches!(body, HubMessage::Hello(_)));
    world.join("n5", 1, false);
    world.held_links.extend([direction("n2", "n1"), direction("n2", "n3")]);
    set(&mut world, "n2", "distribution", "guided").unwrap();
    assert_eq!(world.hubs["n1"].config().distribution, Distribution::Guided);

    world.loses = None;
    world.release();
    world.run_for(20_000);
    assert_eq!(world.live, before);
}

#[test]
fn guided_rollout_waits_for_last_node() {
    let worlds = [
        (with_stale_pins("cold:handover=false"), 1),
        (running(config(&[("distribution", "load-balancer")])), 1),
        (running(config(&[("redundancy", "replication:3")])), 3),
    ];

    for (mut world, copies) in worlds {
        world.config.set("distribution", "guided").unwrap();
        for name in ["n1", "n2"] {
            world.crash(name);
            world.join(name, 2, false);
            world.run_for(1_000);
        }
        assert!(world.count("n3") > 0);
        world.crash("n3");
        world.run_for(20_000);
        assert!(matches!(world.hubs["n1"].settings().hindrance, Some(Hindrance::NodesAway(_))));
        assert_eq!(world.live.len(), COUNT * copies.min(2));

        for name in ["n3", "n4"] {
            world.join(name, 2, false);
        }
        world.run_for(20_000);
        assert_eq!(world.hubs["n1"].settings().effective, world.config.shared_fields());
        assert_eq!(world.live.len(), COUNT * copies);
    }
}

#[test]
fn partitioned_node_pins_nothing_to_itself() {
    let mut world = running(config(&[]));
    let child = id("c0");
    let to = if world.hubs["n1"].owner(&child) == Some(&node("n1")) {
        "n2"
    } else {
        "n1"
    };

    world.request("n1", steer(Steer::Migrate { id: child.clone(), to: node(to), timeout: Duration::from_secs(5) }));
    world.partition(&["n1", "n2"], &["n3"]);
    set(&mut world, "n1", "distribution", "guided").unwrap();
    world.heal();
    world.run_for(20_000);
    assert_eq!(world.hubs["n3"].owner(&child), Some(&node(to)));
    world.assert_converged(COUNT);
}

#[test]
fn stale_pin_is_replaced_after_a_restart_of_all() {
    let mut world = with_stale_pins("cold:handover=false");
    let mut saving = world.hubs["n1"].begin_saving();
    let part = Box::new(world.hubs["n1"].save_part(&mut saving).unwrap());
    for name in ["n1", "n2", "n3"] {
        world.crash(name);
    }
    world.config.set("distribution", "guided").unwrap();
    world.join("n1", 2, true);
    world.request("n1", Request::Restore { hub: hub_id(), part });
    world.join("n2", 2, false);
    world.run_for(20_000);
    world.assert_converged(COUNT);

    // The children's new mapping to nodes is permanent: they neither return to n4 nor fail over.
    let before = world.live.clone();
    world.join("n4", 2, false);
    world.run_for(20_000);
    assert_eq!(world.live, before);
    let staying = world.count("n1");
    world.crash("n2");
    world.run_for(20_000);
    assert!(world.live.len() == staying && staying < COUNT);
}

#[test]
fn stale_pin_is_replaced_if_its_stand_in_is_lost() {
    let mut world = with_stale_pins("cold:handover=false");
    assert!(world.count("n3") > 0);

    world.held_links.insert(direction("n2", "n3"));
    world.held_links.insert(direction("n1", "n3"));
    set(&mut world, "n2", "distribution", "guided").unwrap();
    world.crash("n3");
    world.release();
    world.run_for(20_000);
    world.assert_converged(COUNT);
}

#[test]
fn pin_to_a_present_node_becomes_its_mapping() {
    let mut world = running(config(&[]));
    let child = id("c0");
    let to = if world.hubs["n1"].owner(&child) == Some(&node("n2")) {
        "n3"
    } else {
        "n2"
    };

    world.request("n1", steer(Steer::Migrate { id: child.clone(), to: node(to), timeout: Duration::from_secs(5) }));
    set(&mut world, "n1", "distribution", "guided").unwrap();
    world.crash(to);
    world.run_for(20_000);
    assert!(world.live.keys().all(|(running, _)| *running != child));
}
