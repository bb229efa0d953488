//! Children whose owner cannot read their spec.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{Distribution, HubConfig, Migration, limits};
use process_hub_core::driver::{ExitReason, Reply};
use process_hub_core::hook::HookKind;
use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::internals::{HubInput, HubMessage, Snapshot};
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;
use process_hub_core::steering::{Steer, SteerError};
use process_hub_core::strategy::{Candidate, Distribute};

use crate::world::build::{direction, steer, without_handover};
use crate::world::{World, hub_id, id, node, spec};

fn cannot_read(world: &mut World, name: &str, child: &ChildId) {
    world.input(name, HubInput::Unreadable { id: child.clone(), reason: "no such kind".into() });
    world.run();
}

/// Eight children run on n3. Their owner n2 announced that it cannot read their specs before n1, which decides their
/// placement, knew of the children.
fn announced_early(migration: Migration) -> World {
    let mut world = World::with(&["n1", "n2", "n3"], HubConfig { migration, ..HubConfig::new(hub_id()) });
    let labels = || ["l"].into_iter().collect();
    let homed = (0..)
        .map(|at| id(format!("c{at}")))
        .filter(|child| world.hubs["n1"].owner(child) == Some(&node("n1")));
    let homed: Vec<ChildId> = homed.take(8).collect();
    world.partition(&["n1"], &["n2", "n3"]);
    world.request("n3", steer(Steer::Labels(labels())));
    let labelled = homed.iter().map(|child| spec(child.as_str())).map(|mut spec| {
        spec.requires = labels();
        spec
    });
    world.start("n3", labelled.collect(), StartOptions::default()).unwrap();
    world.failing.insert(node("n2"));
    for child in &homed {
        cannot_read(&mut world, "n2", child);
    }
    world.request("n2", steer(Steer::Labels(labels())));
    world.run_for(1_000);
    assert_eq!(world.count("n3"), homed.len());

    // n2's announcements reach n1 before the starts, which arrive only through the periodic registry comparison.
    world
        .anti_entropy_delays
        .extend(["n2", "n3"].map(|from| (direction(from, "n1"), Duration::from_millis(100))));
    world.heal();
    world.run_for(20_000);
    world
}

#[test]
fn report_that_overtakes_its_start_is_kept() {
    let world = announced_early(Migration::cold_swap().without_handover());
    assert_eq!(world.hooks_of(HookKind::ChildStartFailed), []);
    assert_eq!(world.count("n3"), 8);
}

#[test]
fn new_stream_lists_all_reports_ahead_of_the_starts() {
    let mut world = World::new(&["n1", "n2"]);
    let children: Vec<ChildId> = (0..limits::SLICE + 50).map(|at| id(format!("c{at}"))).collect();
    world.start_ok("n1", children.len());

    for child in &children {
        world.input("n2", HubInput::Unreadable { id: child.clone(), reason: "no such kind".into() });
    }
    world.run_for(1_000);

    // Only the listing can bring the reports to n3.
    world.loses = Some(|from, to, body| {
        let is_change = matches!(body, HubMessage::Batch { batch, .. } if batch.snapshot == Snapshot::Not && !batch.unreadable.is_empty());
        is_change && (from, to) == (&node("n2"), &node("n3"))
    });
    world.join("n3", 1, false);
    world.run_for(100);

    for id in children {
        let request = world.request("n3", steer(Steer::Migrate { id, to: node("n2"), timeout: Duration::ZERO }));
        let reply = world.replies.remove(&request);
        assert!(matches!(reply, Some(Reply::Steered(Err(SteerError::Unreadable { .. })))), "{reply:?}");
    }
}

#[test]
fn autonomous_owner_announces_again_after_crash() {
    let mut world = announced_early(Migration::Autonomous);
    for (child, _) in world.live.clone().into_keys() {
        world.exit("n3", child.as_str(), ExitReason::Killed);
    }
    world.run_for(20_000);
    assert_eq!(world.count("n3"), 8);
}

#[test]
fn kept_state_returns_when_spec_is_unreadable() {
    let migration = Migration::cold_swap().with_handover();
    let config = HubConfig { distribution: Distribution::Guided, migration, ..HubConfig::new(hub_id()) };
    let mut world = World::with(&["n1", "n2"], config);
    world.states = Some(BTreeMap::new());
    let children: Vec<ChildId> = (0..8).map(|at| id(format!("c{at}"))).collect();
    let child_mapping = Some(children.iter().map(|child| (child.clone(), vec![node("n1")])).collect());
    let specs = children.iter().map(|child| spec(child.as_str())).collect();
    world
        .start("n1", specs, StartOptions { child_mapping, ..StartOptions::default() })
        .unwrap();
    world.failing.insert(node("n2"));
    // A start that failed at once would send the states back before the report.
    world.start_duration = Duration::from_millis(500);
    for child in &children {
        world
            .states
            .as_mut()
            .unwrap()
            .insert((child.clone(), node("n1")), "work".into());

        let id = child.clone();
        let to = node("n2");
        world.request("n1", steer(Steer::Migrate { id, to, timeout: Duration::from_secs(60) }));
    }
    assert_eq!(world.count("n1"), 0, "only their states are left");

    world.steps_left = Some(100_000);
    for child in &children {
        cannot_read(&mut world, "n2", child);
    }
    world.run_for(5_000);
    assert!(world.starts < 1_000, "{} starts", world.starts);
    assert_eq!(world.count("n1"), children.len());
    assert!(
        children
            .iter()
            .all(|child| world.states.as_ref().unwrap()[&(child.clone(), node("n1"))] == "work")
    );
}

/// A custom distribution: the first of these nodes that is a member owns all children.
struct FirstOf(&'static [&'static str]);

impl Distribute for FirstOf {
    fn name(&self) -> &'static str {
        "first-of"
    }

    fn owners(&self, _: &ChildSpec, members: &[Candidate], copies: usize) -> Vec<NodeId> {
        let is_there = |name: &NodeId| members.iter().any(|member| member.node == *name);
        self.0.iter().copied().map(node).filter(is_there).take(copies).collect()
    }
}

/// Eight children are started on n3 while their owner n2 is cut off. n2 finds that it cannot read their specs only
/// after the partition heals.
fn healed_under_custom(migration: Migration) -> World {
    let distribution = Distribution::Custom(Arc::new(FirstOf(&["n2", "n3"])));
    let mut world = World::with(&["n1", "n2", "n3"], HubConfig { distribution, migration, ..HubConfig::new(hub_id()) });
    world.states = Some(BTreeMap::new());
    world.partition(&["n2"], &["n1", "n3"]);
    world.start_ok("n3", 8);

    for state in world.states.as_mut().unwrap().values_mut() {
        *state = "work".into();
    }
    world.failing.insert(node("n2"));
    world.heal();

    for at in 0..8 {
        cannot_read(&mut world, "n2", &id(format!("c{at}")));
    }
    world.run_for(20_000);
    world
}

#[test]
fn custom_distribution_chooses_among_readers() {
    for migration in
        [Migration::cold_swap().without_handover(), Migration::hot_swap().without_handover(), Migration::Autonomous]
    {
        let world = healed_under_custom(migration.clone());
        assert_eq!((world.live.len(), world.count("n3")), (8, 8), "{migration:?}");
    }
}

#[test]
fn state_survives_a_move_to_an_unreadable_custom_owner() {
    for migration in [Migration::cold_swap(), Migration::hot_swap()] {
        let world = healed_under_custom(migration);
        assert_eq!(world.count("n3"), 8);
        assert!(world.live.keys().all(|copy| world.states.as_ref().unwrap()[copy] == "work"));
    }
}

#[test]
fn load_balancer_replaces_an_owner_that_cannot_read() {
    let distribution = Distribution::CentralizedLoadBalancer(Default::default());
    let mut world = World::with(&["n1", "n2", "n3"], HubConfig { distribution, ..without_handover() });
    world.start_ok("n1", 9);
    assert!(world.count("n2") > 0);

    world.failing.insert(node("n2"));
    for (child, _) in world.live.clone().into_keys().filter(|(_, host)| *host == node("n2")) {
        cannot_read(&mut world, "n2", &child);
        world.exit("n2", child.as_str(), ExitReason::Killed);
    }
    world.run_for(20_000);
    assert_eq!(world.count("n1") + world.count("n3"), 9);
}
