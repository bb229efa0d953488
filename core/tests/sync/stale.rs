//! A node that may have missed a stop or a pin decides nothing for that child (guarantee 3 in `docs/internals/guarantees.md`).

use std::time::Duration;

use process_hub_core::driver::{ExitReason, Reply, Request};
use process_hub_core::id::ChildId;
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::request::{StopOptions, StopOutcome};

use crate::world::build::{config, direction};
use crate::world::{World, hub_id, id, node};

const COUNT: usize = 60;
const MAJORITY: (&str, &str) = ("partition", "majority:3");

/// Three nodes with children, and those children that run on n1. No periodic comparison helps.
fn cluster(setting: (&str, &str)) -> (World, Vec<ChildId>) {
    let settings = [setting, ("synchronization", "pubsub:sync_interval=60m")];
    let mut world = World::with(&["n1", "n2", "n3"], config(&settings));
    world.run_for(15_000);
    world.start_ok("n2", COUNT);
    let own = on_n1(&world);
    (world, own)
}

fn on_n1(world: &World) -> Vec<ChildId> {
    world
        .live
        .keys()
        .filter(|(_, at)| *at == node("n1"))
        .map(|(child, _)| child.clone())
        .collect()
}

fn cut_off_n1(world: &mut World) {
    world.partition(&["n1"], &["n2", "n3"]);
    world.run_for(12_000);
}

fn stop(world: &mut World, at: &str, children: &[ChildId]) {
    assert_eq!(world.stop(at, &children.iter().map(ChildId::as_str).collect::<Vec<_>>()).errors, []);
}

/// Heals all cuts, but delays the answers to n1's comparisons by a second.
fn heal_slowly(world: &mut World) {
    world
        .anti_entropy_delays
        .extend(["n2", "n3"].map(|from| (direction(from, "n1"), Duration::from_secs(1))));
    world.heal();
}

#[test]
fn supervisor_restarts_no_stopped_child_after_a_heal() {
    for migration in ["cold:handover=false", "autonomous"] {
        let (mut world, own) = cluster(("migration", migration));
        cut_off_n1(&mut world);
        let all: Vec<ChildId> = (0..COUNT).map(|at| id(format!("c{at}"))).collect();
        stop(&mut world, "n2", &all);
        heal_slowly(&mut world);

        let before = world.starts;
        for child in &own {
            world.exit("n1", child.as_str(), ExitReason::Killed);
        }

        world.run_for(10_000);
        assert_eq!(world.starts, before, "{migration}");
        world.assert_converged(0);
    }
}

#[test]
fn only_the_ranges_that_differ_wait_for_their_listing() {
    let (mut world, own) = cluster(MAJORITY);
    cut_off_n1(&mut world);
    stop(&mut world, "n2", &own[..1]);
    world.loses = Some(|_, _, body| matches!(body, HubMessage::Listing { .. }));
    world.heal();
    world.run_for(1_000);
    assert_eq!(on_n1(&world), own[1..]);
}

/// n1 has compared with n3 before n3 acknowledges the stop, and never meets n2, which made the stop.
#[test]
fn stop_of_a_node_that_is_never_met_stays() {
    let (mut world, own) = cluster(MAJORITY);
    cut_off_n1(&mut world);
    for (one, other) in [("n1", "n3"), ("n3", "n1")] {
        world.cut.remove(&direction(one, other));
        world.input(one, HubInput::MemberUp(world.member(other).unwrap()));
    }

    world.run();
    stop(&mut world, "n2", &own[..1]);
    world.crash("n2");
    world.run_for(12_000);
    world.assert_converged(COUNT - 1);
}

/// n1 has never seen the starts. It finds that n3 has none of them, and then gets them from n2.
#[test]
fn stale_member_brings_no_stopped_child_into_a_compared_range() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    cut_off_n1(&mut world);
    world.start_ok("n2", COUNT);
    world.partition(&["n2"], &["n3"]);
    stop(&mut world, "n3", &(0..COUNT).map(|at| id(format!("c{at}"))).collect::<Vec<_>>());
    world.start_ok_named("n3", "other", 1);
    world.loses = Some(|from, _, body| *from == node("n3") && matches!(body, HubMessage::Listing { .. }));

    world
        .anti_entropy_delays
        .insert(direction("n2", "n1"), Duration::from_millis(100));
    world.heal();
    world.run_for(5_000);
    assert_eq!(world.hubs["n1"].registry().len(), 0);
}

#[test]
fn stop_is_not_answered_while_a_lost_node_may_restart_the_child() {
    let (mut world, own) = cluster(MAJORITY);
    // n1 does not notice the cut before its lease ends.
    let lost = world.member("n1").unwrap();
    for other in ["n2", "n3"] {
        world.cut.extend([direction("n1", other), direction(other, "n1")]);
        world.down(other, &lost);
    }
    world.run();

    let stop = world.request("n2", Request::Stop { hub: hub_id(), ids: own.clone(), options: StopOptions::default() });
    while !world.replies.contains_key(&stop) {
        world.run_for(50);
    }
    assert!(world.hubs["n1"].is_locked() && world.count("n1") == 0);
    let Reply::Stop(Ok(StopOutcome::Done(result))) = &world.replies[&stop] else { panic!("the stop is refused") };
    assert_eq!((result.stopped.len(), &result.errors[..]), (own.len(), &[][..]));
}

#[test]
fn joiner_that_answers_no_comparison_delays_no_takeover() {
    let (mut world, _) = cluster(("migration", "cold:handover=false"));
    world.loses = Some(|from, _, body| *from == node("n4") && !matches!(body, HubMessage::Hello(_)));
    world.join("n4", 1, false);
    world.crash("n3");
    assert_eq!(world.count("n1") + world.count("n2"), COUNT);
}

#[test]
fn silent_member_with_a_gap_delays_a_takeover_only_until_it_is_dropped() {
    let (mut world, _) = cluster(("migration", "cold:handover=false"));
    cut_off_n1(&mut world);
    world.loses = Some(|from, _, body| *from == node("n1") && matches!(body, HubMessage::Same { .. }));
    world.heal();
    world.cut.insert(direction("n1", "n2"));
    world.crash("n3");
    world.run_for(u64::try_from(world.config.barrier_timeout.as_millis()).unwrap() + 100);
    assert_eq!(world.count("n2"), COUNT);
}
