//! Children that move when they keep failing on a node.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::config::{HubConfig, Migration};
use process_hub_core::driver::ExitReason;
use process_hub_core::id::NodeId;
use process_hub_core::internals::HubInput;
use process_hub_core::steering::{Rule, Steer};

use crate::world::build::{config, steer};
use crate::world::{World, hub_id, id, node, spec};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

/// Three nodes that move a child after three failures, and the node that runs their child `c0`.
fn cluster(config: HubConfig) -> (World, String) {
    let mut world = World::with(&[], config);
    world.options.move_after_failures.insert(spec("c0").kind, 3);
    world.states = Some(BTreeMap::new());

    for name in &NAMES {
        world.join(name, 1, *name == "n1");
    }
    world.start_ok("n1", 1);

    let first = place(&world);
    (world, first)
}

fn plain() -> (World, String) {
    cluster(config(&[]))
}

fn place(world: &World) -> String {
    let nodes: Vec<&NodeId> = world.live.keys().map(|(_, node)| node).collect();
    assert_eq!(nodes.len(), 1, "{nodes:?}");
    nodes[0].to_string()
}

fn exit(world: &mut World, reason: ExitReason) {
    world.exit(&place(world), "c0", reason);
    world.run_for(1_000);
}

fn fail(world: &mut World, times: usize) {
    for _ in 0..times {
        exit(world, ExitReason::Error("no disk".into()));
    }
}

fn others(first: &str) -> Vec<&'static str> {
    NAMES.into_iter().filter(|name| *name != first).collect()
}

#[test]
fn child_moves_at_its_limit_and_every_node_explains_why() {
    for migration in
        [Migration::cold_swap().without_handover(), Migration::hot_swap().with_handover(), Migration::Autonomous]
    {
        let (mut world, first) = cluster(HubConfig { migration, ..HubConfig::new(hub_id()) });
        fail(&mut world, 2);
        assert_eq!(place(&world), first);

        fail(&mut world, 1);
        assert_ne!(place(&world), first);

        world.assert_converged(1);
        for hub in world.hubs.values() {
            let Rule::Avoiding { avoided, .. } = hub.explain(&id("c0")).unwrap().rule else { panic!("no reason") };
            assert_eq!(avoided, [(node(&first), "no disk".into())]);
        }
    }
}

#[test]
fn a_normal_end_or_a_long_run_resets_the_count() {
    let (mut world, first) = plain();
    fail(&mut world, 2);
    exit(&mut world, ExitReason::Normal);
    fail(&mut world, 2);
    world.run_for(60_000);
    fail(&mut world, 2);
    assert_eq!(place(&world), first);
}

#[test]
fn child_that_fails_everywhere_backs_off_and_finds_the_repaired_node() {
    for repaired in NAMES {
        let (mut world, _) = plain();
        world.failing.extend(NAMES.map(node));
        fail(&mut world, 1);
        world.run_for(39_000);
        // One node's back-off allows about ten starts in four seconds.
        assert!((30..=330).contains(&world.starts), "{} starts", world.starts);

        world.failing.remove(repaired);
        world.run_for(30_000);
        assert_eq!(place(&world), repaired);
    }
}

#[test]
fn operator_can_move_a_child_back() {
    let (mut world, first) = plain();
    fail(&mut world, 3);
    world.request("n1", steer(Steer::Migrate { id: id("c0"), to: node(&first), timeout: Duration::from_secs(5) }));
    world.run_for(1_000);
    fail(&mut world, 2);
    assert_eq!(place(&world), first);
}

#[test]
fn serving_copy_stays_when_its_owner_cannot_run_it_even_under_a_cordon() {
    let (mut world, first) = plain();
    world.request(&first, steer(Steer::Drain { deadline: Duration::from_secs(5) }));
    world.run_for(1_000);

    let second = place(&world);
    let copies = world.live.clone();
    world.request(&second, steer(Steer::Cordon));
    world.input(&first, HubInput::CannotRun { id: id("c0"), reason: "no file".into() });
    world.request(&first, steer(Steer::Undrain));
    world.run_for(5_000);
    assert_eq!(world.live, copies);
    world.assert_converged(1);
}

#[test]
fn old_failures_do_not_hold_up_a_drain() {
    let (mut world, first) = plain();
    for name in others(&first) {
        world.input(name, HubInput::CannotRun { id: id("c0"), reason: "no file".into() });
    }

    world.request(&first, steer(Steer::Drain { deadline: Duration::from_secs(5) }));
    world.run_for(1_000);
    assert_ne!(place(&world), first);
}

#[test]
fn state_survives_a_move_to_a_node_where_the_child_fails() {
    for migration in [Migration::cold_swap(), Migration::hot_swap()] {
        let config = HubConfig { migration, ..HubConfig::new(hub_id()) };
        let (mut world, first) = cluster(config);
        let broken = node(others(&first)[0]);

        world.states.as_mut().unwrap().insert((id("c0"), node(&first)), "work".into());
        world.failing.insert(broken.clone());
        world.request("n1", steer(Steer::Migrate { id: id("c0"), to: broken, timeout: Duration::from_secs(5) }));
        world.run_for(5_000);
        assert_eq!(place(&world), first);
        assert_eq!(world.states.as_ref().unwrap()[&(id("c0"), node(&first))], "work");
        world.assert_converged(1);
    }
}

#[test]
fn child_with_only_a_precondition_leaves_a_last_resort_that_fails() {
    let mut world = World::with(&[], config(&[]));
    for name in &NAMES {
        world.join(name, 1, *name == "n1");
    }
    world.start_ok("n1", 1);

    for name in NAMES {
        world.input(name, HubInput::CannotRun { id: id("c0"), reason: "no file".into() });
    }
    world.run_for(1_000);

    for _ in 0..4 {
        let before = place(&world);
        fail(&mut world, 1);
        assert_ne!(place(&world), before);
    }
}

#[test]
fn repaired_node_gets_a_try_although_it_once_failed_its_precondition() {
    for is_down in [false, true] {
        let (mut world, repaired) = plain();
        let second = others(&repaired)[0];
        let migrate = Steer::Migrate { id: id("c0"), to: node(second), timeout: Duration::from_secs(5) };
        world.request("n1", steer(migrate));
        world.run_for(1_000);

        if is_down {
            // The second restart is delayed, so the reports come while no copy serves.
            fail(&mut world, 1);
            world.exit(second, "c0", ExitReason::Error("no disk".into()));
            assert!(world.live.is_empty());
        }

        for name in others(second) {
            world.input(name, HubInput::CannotRun { id: id("c0"), reason: "no file".into() });
        }

        world
            .failing
            .extend(others(second).into_iter().filter(|name| *name != repaired).map(node));
        world.run_for(61_000);
        assert_eq!(place(&world), second);

        fail(&mut world, 3);
        assert_eq!(place(&world), repaired);
    }
}
