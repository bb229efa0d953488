//! Handovers and merges while the view changes.

use crate::world::build::{direction, handing_over, steer};
use crate::world::{World, id, node, spec};
use process_hub_core::config::{HubConfig, Partition};
use process_hub_core::driver::{ChildEvent, ExitReason};
use process_hub_core::hook::HookKind;
use process_hub_core::internals::{HandoverStep, HubInput, HubMessage, RowState};
use process_hub_core::request::StartOptions;
use process_hub_core::steering::Steer;
use std::collections::BTreeMap;
use std::time::Duration;

/// A standby comes up before all members have confirmed the current view of the cluster. Once they have, its node must
/// check the child again and let the standby serve.
#[test]
fn early_standby_serves_once_view_completes() {
    let mut world = World::with(&["n1", "n2"], handing_over());
    world.states = Some(BTreeMap::new());
    world.start_ok("n1", 60);
    world.start_duration = Duration::from_millis(500);
    world.join("n3", 1, false);

    let (new, old): (Vec<_>, Vec<_>) = world.live.clone().into_iter().partition(|((_, at), _)| at.as_str() == "n3");
    assert!(!new.is_empty());

    // The old copies fail while their successors are still starting.
    for ((child, at), _) in old
        .into_iter()
        .filter(|((child, _), _)| new.iter().any(|((id, _), _)| id == child))
    {
        world.exit(at.as_str(), child.as_str(), ExitReason::Error("it fails".into()));
    }

    world.run();
    world.held_links.insert(direction("n1", "n3"));
    world.request("n2", steer(Steer::Labels(["new"].into_iter().collect())));
    world.run_for(1_000);
    assert!(!world.hubs["n3"].is_settled(), "it waits for n1");

    world.release();
    world.run_for(5_000);
    world.assert_converged(60);
}

/// Two partitioned nodes that have both been running all children for a while.
fn two_that_were_apart() -> World {
    let mut world = World::with(&["n1", "n2"], handing_over());
    world.states = Some(BTreeMap::new());
    world.start_ok("n1", 20);
    world.partition(&["n1"], &["n2"]);
    world.run_for(2_000);
    world
}

#[test]
fn state_merges_once_despite_raised_boot() {
    let mut world = two_that_were_apart();
    assert_eq!(world.live.len(), 40);

    // The acknowledgements are lost, so n1 offers its states again.
    world.loses = Some(|_, _, body| matches!(body, HubMessage::Handover { step: HandoverStep::Taken(_), .. }));
    world.heal();
    world.run_for(50);
    world.raise("n1", 2);
    world.loses = None;
    world.run_for(5_000);
    world.assert_converged(20);

    let at_n2 = world.received_states.iter().filter(|((at, _), _)| at.as_str() == "n2");
    let times: Vec<usize> = at_n2.map(|(_, times)| *times).collect();
    assert!(!times.is_empty() && times.iter().all(|times| *times == 1), "{times:?}");
}

/// If a copy has rejected a state, a repeated offer of that state must not be answered as if it had been accepted.
#[test]
fn rejected_state_is_never_reported_delivered() {
    let mut world = two_that_were_apart();
    for ((_, node), sequence) in world.live.clone() {
        world.input(node.as_str(), HubInput::Child { sequence, event: ChildEvent::Changed });
    }

    world.takes_no_state = true;
    world.loses = Some(|_, _, body| matches!(body, HubMessage::Handover { step: HandoverStep::Taken(_), .. }));
    world.heal();
    world.run_for(50);
    world.loses = None;
    world.run_for(5_000);

    let count_hooks = |kind| world.hooks.iter().filter(|(_, event)| event.kind() == kind).count();
    assert_eq!(count_hooks(HookKind::HandoverDelivered), 0);
    assert!(count_hooks(HookKind::MigrationFailed) > 0);
}

/// A move is reversed while the registry shows both copies as serving, and the node that places the child (its home) no
/// longer knows which copy is the successor. The successor has the newer state, and must survive.
#[test]
fn reversed_move_keeps_the_successor() {
    let quorum = Partition::DynamicQuorum { quorum_size: 50, threshold_time: Duration::from_secs(30) };
    for partition in [Partition::Divergence, quorum] {
        let mut world = World::with(&["n1", "n2", "n3"], HubConfig { partition, ..handing_over() });
        world.states = Some(BTreeMap::new());
        let mut names = (0..).map(|at| id(format!("c{at}")));
        let child = names.find(|child| world.hubs["n1"].owner(child) == Some(&node("n1"))).unwrap();
        world.start("n1", vec![spec(child.as_str())], StartOptions::default()).unwrap();
        let migrate = |world: &mut World, to: &str| {
            let id = child.clone();
            let to = node(to);
            world.request("n1", steer(Steer::Migrate { id, to, timeout: Duration::from_secs(60) }));
        };
        migrate(&mut world, "n2");
        // n2 sends `Commit` to n3, but does not learn that n3's copy serves.
        world.loses = Some(|from, to, body| {
            let HubMessage::Batch { batch, .. } = body else { return false };
            (from.as_str(), to.as_str()) == ("n3", "n2") && batch.rows.iter().any(|row| row.state == RowState::Running)
        });
        migrate(&mut world, "n3");
        let before = world.live.clone();
        let successor = (child.clone(), node("n3"));
        assert_eq!((world.count("n2"), world.count("n3")), (1, 1));
        world.states.as_mut().unwrap().insert(successor, "work of n3".into());

        let old = world.member("n2").unwrap();
        world.down("n1", &old);
        world.input("n1", HubInput::MemberUp(old));
        world.run();
        migrate(&mut world, "n2");
        assert_eq!(world.hubs["n1"].owner(&child), Some(&node("n2")));
        assert_eq!(world.live, before);

        world.loses = None;
        world.run_for(5_000);
        world.assert_converged(1);
        assert_eq!(world.states.unwrap()[&(child, node("n2"))], "work of n3");
    }
}

#[test]
fn move_survives_raised_boot_during_commit() {
    let mut world = World::with(&["n1", "n2", "n3"], handing_over());
    world.states = Some(BTreeMap::new());
    let child = (0..)
        .map(|at| id(format!("c{at}")))
        .find(|child| world.hubs["n1"].owner(child) == Some(&node("n1")));
    let child = child.unwrap();
    world.start("n1", vec![spec(child.as_str())], StartOptions::default()).unwrap();
    let migrate = |world: &mut World, to: &str| {
        let id = child.clone();
        let to = node(to);
        world.request("n1", steer(Steer::Migrate { id, to, timeout: Duration::from_secs(60) }));
    };
    migrate(&mut world, "n2");
    world
        .states
        .as_mut()
        .unwrap()
        .insert((child.clone(), node("n2")), "work".into());
    world.loses = Some(|_, _, body| matches!(body, HubMessage::Handover { step: HandoverStep::Commit, .. }));
    migrate(&mut world, "n1");
    assert_eq!((world.count("n1"), world.count("n2")), (1, 1));

    world.raise("n2", 2);
    world.loses = None;
    world.run_for(60_000);
    world.assert_converged(1);
    assert_eq!(world.states.unwrap()[&(child, node("n1"))], "work");
}
