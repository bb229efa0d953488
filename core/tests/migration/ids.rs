//! Each handed-over state has an id, which ensures that it is merged exactly once, whichever messages the node that
//! keeps it has missed.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::driver::ExitReason;
use process_hub_core::hook::HookKind;
use process_hub_core::id::ChildId;
use process_hub_core::internals::{HandoverStep, HubInput, HubMessage};
use process_hub_core::request::StartOptions;
use process_hub_core::steering::Steer;

use crate::world::build::{config, steer};
use crate::world::{World, id, node, spec};

fn migrate(world: &mut World, child: &ChildId, to: &str) {
    world.request("n2", steer(Steer::Migrate { id: child.clone(), to: node(to), timeout: Duration::from_secs(1) }));
}

/// Three nodes, and a child whose state is on its way from `n1` to `n2`. All messages of handover step `lost` are
/// dropped.
fn moving(way: &str, lost: &HandoverStep) -> (World, ChildId) {
    let mut world = World::with(&["n1", "n2", "n3"], config(&[("migration", way)]));
    world.states = Some(BTreeMap::new());

    let child = (0..)
        .map(|at| id(format!("c{at}")))
        .find(|child| world.hubs["n1"].owner(child) == Some(&node("n1")));
    let child = child.unwrap();
    world.start("n1", vec![spec(child.as_str())], StartOptions::default()).unwrap();
    world
        .states
        .as_mut()
        .unwrap()
        .insert((child.clone(), node("n1")), "work".into());

    world.loses = Some(match lost {
        HandoverStep::Commit => |_, _, body| matches!(body, HubMessage::Handover { step: HandoverStep::Commit, .. }),
        _ => |_, _, body| matches!(body, HubMessage::Handover { step: HandoverStep::Taken(_), .. }),
    });
    migrate(&mut world, &child, "n2");
    world.loses = None;
    (world, child)
}

/// How many states the instances of `n2` and `n3` were given.
fn received_states(world: &World) -> usize {
    world
        .received_states
        .iter()
        .filter(|((at, _), _)| at.as_str() != "n1")
        .map(|(_, times)| times)
        .sum()
}

#[test]
fn state_is_not_merged_into_its_own_descendant() {
    let (mut world, child) = moving("cold:handover", &HandoverStep::Taken(Ok(())));
    // The old node fails to take its state back. Meanwhile the new copy serves with that state, and moves to n3.
    world.failing.insert(node("n1"));
    world.partition(&["n1"], &["n2", "n3"]);
    migrate(&mut world, &child, "n3");
    assert_eq!((world.count("n3"), received_states(&world)), (1, 2));

    world.heal();
    world.run_for(5_000);
    world.assert_converged(1);
    assert_eq!((received_states(&world), world.hubs["n1"].lost_states()), (2, 0));
}

/// Builds a cluster in which `n2` and `n3` consider `n1` dead, and the child's new copy serves. `n1` has noticed
/// nothing.
fn with_unnoticed_takeover() -> (World, ChildId) {
    let (mut world, child) = moving("hot:handover", &HandoverStep::Commit);
    let old = world.member("n1").unwrap();
    for other in ["n2", "n3"] {
        world.cut.extend([(node("n1"), node(other)), (node(other), node("n1"))]);
        world.down(other, &old);
    }
    world.run();
    (world, child)
}

fn notice(world: &mut World) {
    world.cut.clear();
    let old = world.member("n1").unwrap();
    for other in ["n2", "n3"] {
        world.input(other, HubInput::MemberUp(old.clone()));
    }
    world.run_for(5_000);
    world.assert_converged(1);
}

#[test]
fn state_outlives_a_successor_that_ended_unseen() {
    let (mut world, child) = with_unnoticed_takeover();
    world.exit("n2", child.as_str(), ExitReason::Error("it fails".into()));
    world.run();
    notice(&mut world);
    let next = (node("n2"), world.live[&(child, node("n2"))]);
    assert_eq!((next.1, world.received_states.get(&next)), (2, Some(&1)), "the next instance merges the state");
}

#[test]
fn successor_that_moved_on_unseen_merges_nothing() {
    let (mut world, child) = with_unnoticed_takeover();
    migrate(&mut world, &child, "n3");
    notice(&mut world);
    let delivered = world.hooks_on("n1", |event| event.kind() == HookKind::HandoverDelivered);
    assert_eq!((received_states(&world), delivered.len()), (2, 1));
}
