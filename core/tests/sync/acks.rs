//! Acknowledgements that nothing waits for ride on later batches. Each message here is one frame.

use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::RequestId;
use process_hub_core::internals::HubInput;
use process_hub_core::request::{ChildFailure, StartOptions, StartOutcome, StopOptions};
use process_hub_core::spec::ChildSpec;

use crate::world::build::{config, direction, start};
use crate::world::{World, hub_id, id, node, spec};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// How long an acknowledgement waits for a batch, in milliseconds.
const DELAY: u64 = 50;
/// How long a child takes to start, in milliseconds. Its declaration and its row are then two broadcasts.
const START_TIME: u64 = 2;

fn idle(mut world: World) -> World {
    world.run_for(200);
    world.start_duration = Duration::from_millis(START_TIME);
    assert_eq!(in_flight(&world), 0);
    world
}

fn in_flight(world: &World) -> usize {
    world.hubs.values().map(|hub| hub.in_flight()).sum()
}

/// Lets time pass, and returns the number of frames meanwhile.
fn frames_in(world: &mut World, millis: u64) -> usize {
    let before = world.messages;
    let end = world.now + Duration::from_millis(millis);
    while world.now < end {
        world.now += Duration::from_micros(500);
        world.run();
    }

    world.messages - before
}

/// A new child that belongs on `owner`.
fn child_on(world: &World, owner: &str) -> ChildSpec {
    let names = (0..).map(|at| id(format!("c{}-{at}", world.next)));
    spec(
        names
            .into_iter()
            .find(|name| world.hubs["n1"].owner(name) == Some(&node(owner)))
            .unwrap()
            .as_str(),
    )
}

/// Makes a request on n1, asserts that it is answered as soon as a child can be up, and returns the number of frames.
fn frames_of(world: &mut World, request: Request) -> usize {
    let before = world.messages;
    let request = world.request("n1", request);
    frames_in(world, START_TIME);
    assert!(world.replies.contains_key(&request), "the request waits for a deferred acknowledgement");
    world.messages - before
}

fn frames_of_start(world: &mut World, owner: &str) -> usize {
    frames_of(world, start(vec![child_on(world, owner)]))
}

fn initiate(children: Vec<ChildSpec>) -> Request {
    Request::Start {
        hub: hub_id(),
        children,
        options: StartOptions { wait: false, ..StartOptions::default() },
    }
}

/// The declaration and the row take four frames. The caller needs one acknowledgement: it rides on the row of another
/// node's child, and is a fifth frame otherwise.
///
/// If no batch follows, the other acknowledgements are frames of their own after the delay: seven frames in all.
#[test]
fn lone_start_takes_at_most_five_frames_and_defers_the_rest() {
    for (owner, at_once, deferred) in [("n1", 5, 2), ("n2", 4, 3), ("n3", 4, 3)] {
        let mut world = idle(World::new(&NODES));
        assert_eq!(frames_of_start(&mut world, owner), at_once, "{owner}");
        world.assert_converged(1);
        assert_eq!(frames_in(&mut world, DELAY - START_TIME - 5), 0, "{owner}");
        assert_eq!(frames_in(&mut world, 10), deferred, "{owner}");
        assert_eq!(in_flight(&world), 0);
    }
}

/// This count includes every acknowledgement.
#[test]
fn starts_one_after_another_take_fewer_than_five_frames_each() {
    let mut world = idle(World::new(&NODES));
    let before = world.messages;

    for at in 0..100 {
        frames_of(&mut world, start(vec![spec(format!("c{at}"))]));
        frames_in(&mut world, 3);
    }
    frames_in(&mut world, DELAY);

    let frames = world.messages - before;
    assert!((400..450).contains(&frames) && in_flight(&world) == 0, "{frames}");
}

#[test]
fn unawaited_start_takes_four_frames() {
    for owner in NODES {
        let mut world = idle(World::new(&NODES));
        let child = child_on(&world, owner);
        assert_eq!(frames_of(&mut world, initiate(vec![child])), 4, "{owner}");
    }
}

#[test]
fn hub_with_gossip_defers_nothing() {
    let mut world = idle(World::with(&NODES, config(&[("synchronization", "gossip")])));
    for owner in NODES {
        assert_eq!((frames_of_start(&mut world, owner), in_flight(&world)), (8, 0), "{owner}");
    }
}

#[test]
fn quorum_acknowledges_a_start_at_once() {
    let mut world = World::with(&["n1", "n2", "n3", "n4", "n5"], config(&[("partition", "majority:5")]));
    world.run_for(30_000);

    let mut world = idle(world);
    for owner in NODES {
        frames_of_start(&mut world, owner);
    }
    assert_eq!(world.live.len(), 3);
}

#[test]
fn stop_waits_for_no_deferred_acknowledgement() {
    for (owner, exists) in [("n1", true), ("n2", true), ("n2", false)] {
        let mut world = idle(World::new(&NODES));
        let child = child_on(&world, owner);
        let ids = vec![if exists { child.id.clone() } else { id("unknown") }];
        frames_of(&mut world, start(vec![child]));
        frames_of(&mut world, Request::Stop { hub: hub_id(), ids, options: StopOptions::default() });
        assert_eq!(world.live.len(), usize::from(!exists));
    }
}

#[test]
fn superseded_start_waits_for_no_deferred_acknowledgement() {
    let mut world = idle(World::new(&NODES));
    // n1 has made more starts, so its next one loses.
    frames_of_start(&mut world, "n1");

    let child = child_on(&world, "n3");
    world.held_links.extend([direction("n2", "n1"), direction("n3", "n1")]);
    world.request("n2", start(vec![child.clone()]));
    frames_in(&mut world, START_TIME);

    let request = world.request("n1", start(vec![child]));
    world.release();
    let Some(Reply::Start(Ok(StartOutcome::Done(result)))) = world.replies.get(&request) else { panic!("no answer") };
    assert_eq!(result.errors[0].reason, ChildFailure::Superseded);
}

#[test]
fn leave_waits_for_no_deferred_acknowledgement() {
    let mut world = idle(World::new(&NODES));
    frames_of_start(&mut world, "n1");
    world.input("n1", HubInput::Leave);
    frames_in(&mut world, 5);
    assert!(world.hubs["n1"].has_left());
}

#[test]
fn full_window_waits_for_no_deferred_acknowledgement() {
    let mut world = idle(World::new(&NODES));
    // Nobody sends a row, which could carry an acknowledgement.
    world.start_duration = Duration::from_secs(1);

    let kind = spec("c").kind;
    let large = |at| ChildSpec::new(id(format!("c{at}")), kind.clone(), vec![0; 32 << 10]);
    for at in 0..300 {
        let request = initiate(vec![large(at)]);
        world.input("n1", HubInput::Request { id: RequestId(1_000 + at), request });
        world.run();
        assert!(world.hubs["n1"].waiting().0 <= 512 << 10 && world.replies.contains_key(&RequestId(1_000 + at)));
    }
}

/// The other member's deferred acknowledgement answers the first start. Later starts ask that member.
#[test]
fn silent_member_delays_one_start_by_the_delay_at_most() {
    let mut world = idle(World::new(&NODES));
    world.held_links.insert(direction("n1", "n2"));
    let request = world.request("n1", start(vec![child_on(&world, "n1")]));
    frames_in(&mut world, DELAY + 1);
    assert!(world.replies.contains_key(&request));
    frames_of_start(&mut world, "n1");
}

#[test]
fn nearest_member_is_asked_for_the_acknowledgement() {
    for far in ["n2", "n3"] {
        let mut world = idle(World::new(&NODES));
        world.rates.insert(direction(far, "n1"), 500);

        // A stop times all members.
        world.start_ok("n1", 1);
        world.stop("n1", &["c0"]);
        world.run_for(200);

        for _ in 0..5 {
            frames_of_start(&mut world, "n1");
        }
    }
}

/// A batch carries eight acknowledgements. A start may wait for any of the others, so they follow it at once.
#[test]
fn broadcast_leaves_no_acknowledgement_deferred() {
    let names: Vec<String> = (1..=11).map(|at| format!("n{at}")).collect();
    let mut world = idle(World::new(&names.iter().map(String::as_str).collect::<Vec<_>>()));
    let requests: Vec<_> = names[1..]
        .iter()
        .map(|at| world.request(at, start(vec![child_on(&world, "n1")])))
        .collect();
    frames_in(&mut world, START_TIME + 1);
    assert!(requests.iter().all(|request| world.replies.contains_key(request)));
}

#[test]
fn resent_batch_is_acknowledged_at_once() {
    let mut world = idle(World::new(&NODES));
    world.cut.insert(direction("n1", "n3"));
    frames_of_start(&mut world, "n2");
    world.cut.clear();
    frames_in(&mut world, 490);
    assert_eq!(in_flight(&world), 1);

    frames_in(&mut world, 15);
    assert_eq!(in_flight(&world), 0);
}
