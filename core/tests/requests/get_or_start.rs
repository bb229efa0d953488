//! Get-or-start (guarantee 23 in `docs/internals/guarantees.md`).

use std::time::Duration;

use process_hub_core::config::limits;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{ChildId, Kind, RequestId};
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::request::{GetOrStartError, GetOrStartOutcome, StartOptions, StopOptions};
use process_hub_core::spec::ChildSpec;
use process_hub_core::steering::Steer;

use crate::world::build::{config, direction, start, steer};
use crate::world::{World, hub_id, id, node, spec};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn settled() -> World {
    let mut world = World::new(&NODES);
    world.run_for(500);
    world
}

/// A child id for which the node `starter` declares the child on behalf of all get-or-start callers.
fn child_of(world: &World, starter: &str) -> ChildId {
    let is_its = |child: &ChildId| {
        world.hubs["n1"]
            .starter(child)
            .is_some_and(|member| member.node == node(starter))
    };
    (0..1_000).map(|number| id(format!("c{number}"))).find(is_its).unwrap()
}

/// Passes a get-or-start request to the node `at`, without delivering the resulting messages.
fn ask(world: &mut World, at: &str, spec: ChildSpec) -> RequestId {
    world.next += 1;
    let id = RequestId(world.next);
    world.input(
        at,
        HubInput::Request {
            id,
            request: Request::GetOrStart { hub: hub_id(), spec, timeout: Duration::from_secs(2) },
        },
    );

    id
}

fn outcome(world: &mut World, request: RequestId) -> Result<GetOrStartOutcome, GetOrStartError> {
    match world.replies.remove(&request) {
        Some(Reply::GetOrStart(outcome)) => outcome,
        other => panic!("{other:?}"),
    }
}

fn get_or_start(world: &mut World, at: &str, spec: ChildSpec) -> Result<GetOrStartOutcome, GetOrStartError> {
    let request = ask(world, at, spec);
    world.run_for(2_100);
    outcome(world, request)
}

#[test]
fn concurrent_callers_start_one_instance() {
    let mut world = settled();
    let requests: Vec<_> = NODES.iter().cycle().take(9).map(|at| ask(&mut world, at, spec("c"))).collect();
    world.run_for(100);

    let outcomes: Vec<_> = requests
        .into_iter()
        .map(|request| outcome(&mut world, request).unwrap())
        .collect();
    assert_eq!(
        outcomes
            .iter()
            .filter(|outcome| **outcome == GetOrStartOutcome::Started)
            .count(),
        1
    );
    assert_eq!(world.starts, 1);
    assert!(world.hubs.values().all(|hub| hub.registry().declared(&id("c")).count() == 1));
}

#[test]
fn a_running_child_is_found_in_one_step() {
    let mut world = settled();
    assert_eq!(get_or_start(&mut world, "n2", spec("c")), Ok(GetOrStartOutcome::Started));
    let request = ask(&mut world, "n3", spec("c"));
    assert_eq!(outcome(&mut world, request), Ok(GetOrStartOutcome::Found));
    assert!(world.wires.is_empty());
}

#[test]
fn another_kind_is_an_error() {
    let mut world = settled();
    get_or_start(&mut world, "n1", spec("c")).unwrap();
    let other = ChildSpec::new(id("c"), Kind::new("echo").unwrap(), Vec::new());
    assert_eq!(get_or_start(&mut world, "n2", other), Err(GetOrStartError::OtherKind(id("c"), spec("c").kind)));
}

#[test]
fn a_stopped_instance_is_not_found() {
    let mut world = settled();
    get_or_start(&mut world, "n1", spec("c")).unwrap();
    let others: Vec<_> = NODES
        .into_iter()
        .filter(|name| !world.live.contains_key(&(id("c"), node(name))))
        .collect();
    let caller = others[0];
    let replacer = others[1];
    // The caller's node receives the stop and the new start, but not the end of the old instance.
    world
        .held_links
        .extend(world.live.keys().map(|(_, owner)| (owner.clone(), node(caller))));
    let other = ChildSpec::new(id("c"), Kind::new("echo").unwrap(), Vec::new());
    world.request(replacer, Request::Stop { hub: hub_id(), ids: vec![id("c")], options: StopOptions::default() });
    let children = vec![other.clone()];
    world.request(replacer, Request::Start { hub: hub_id(), children, options: StartOptions::default() });
    world.run_for(50);
    let shown = world.hubs[caller].registry().lookup(&id("c")).unwrap();
    assert_eq!((shown.spec.as_deref(), shown.placements.len()), (Some(&other), 1));

    let request = ask(&mut world, caller, other);
    assert!(!world.replies.contains_key(&request));
    world.release();
    world.run_for(100);
    assert_eq!(outcome(&mut world, request), Ok(GetOrStartOutcome::Found));
}

#[test]
fn a_failed_start_reaches_a_remote_caller() {
    let mut world = settled();
    let child = child_of(&world, "n2");
    world.broken.insert(child.clone());
    assert_eq!(get_or_start(&mut world, "n1", spec(&child)), Err(GetOrStartError::Failed(child, "broken".into())));
}

#[test]
fn an_oversized_spec_is_not_forwarded() {
    let mut world = settled();
    let large = ChildSpec::new(child_of(&world, "n2"), spec("c").kind, vec![0; limits::SPEC]);
    let request = ask(&mut world, "n1", large);
    assert!(matches!(outcome(&mut world, request), Err(GetOrStartError::Failed(_, why)) if why.contains("limit")));
    assert!(world.wires.is_empty());
}

#[test]
fn a_silent_starter_ends_in_a_timeout() {
    let mut world = settled();
    let child = child_of(&world, "n2");
    world.held_links.insert(direction("n1", "n2"));
    assert_eq!(get_or_start(&mut world, "n1", spec(&child)), Err(GetOrStartError::Timeout(child)));
}

#[test]
fn a_lost_starter_is_replaced() {
    let mut world = settled();
    let child = child_of(&world, "n2");
    let request = ask(&mut world, "n1", spec(&child));

    world.crash("n2");
    world.run_for(1_000);
    assert_eq!(outcome(&mut world, request), Ok(GetOrStartOutcome::Started));
    assert_eq!(world.starts, 1);
}

#[test]
fn a_start_that_congestion_delays_past_a_view_change_is_dropped() {
    let reweigh = |world: &mut World| world.request("n1", steer(Steer::Weight(64)));
    let mut world = settled();
    let mut later = settled();
    reweigh(&mut later);
    let is_on = |world: &World, child: &ChildId, name| world.hubs["n1"].owner(child) == Some(&node(name));
    let mut ids = (0..).map(|at| id(format!("c{at}")));
    let child = ids
        .find(|child| is_on(&world, child, "n2") && is_on(&later, child, "n1"))
        .unwrap();

    world.held_links.insert(direction("n2", "n3"));
    let large = |at| ChildSpec::new(id(format!("large{at}")), spec("c").kind, vec![0; limits::SPEC / 2]);
    world.request("n2", start((0..2 * limits::WINDOW / limits::SPEC).map(large).collect()));
    let delayed = ask(&mut world, "n2", spec(&child));
    reweigh(&mut world);
    world.held_links.insert(direction("n1", "n2"));
    ask(&mut world, "n1", spec(&child));
    world.run();
    assert_eq!(["n1", "n2"].map(|name| world.hubs[name].registry().declared(&child).count()), [1, 0]);

    // The congestion ends before the start of n1 arrives.
    world.held_links.remove(&direction("n2", "n3"));
    world.wires.extend(std::mem::take(&mut world.held_messages));
    world.run();
    world.release();
    world.run_for(1_000);
    assert_eq!(world.hubs["n2"].registry().declared(&child).count(), 1);
    assert_eq!(outcome(&mut world, delayed), Ok(GetOrStartOutcome::Found));
}

#[test]
fn a_repeated_frame_does_not_undo_a_stop() {
    let mut world = settled();
    let child = child_of(&world, "n2");
    ask(&mut world, "n1", spec(&child));

    let frame = world
        .wires
        .back()
        .cloned()
        .filter(|(_, _, body)| matches!(body, HubMessage::StartOnce { .. }))
        .unwrap();

    world.run_for(100);
    world.stop("n1", &[child.as_str()]);
    world.wires.push_back(frame);
    world.run_for(100);
    assert_eq!((world.starts, world.live.len()), (1, 0));
}

#[test]
fn a_cancelled_request_is_answered_once() {
    let mut world = settled();
    let child = child_of(&world, "n2");
    let request = ask(&mut world, "n1", spec(&child));
    world.input("n1", HubInput::Cancel(request));
    assert_eq!(outcome(&mut world, request), Err(GetOrStartError::Timeout(child)));

    world.input("n1", HubInput::Cancel(request));
    world.run_for(3_000);
    assert!(!world.replies.contains_key(&request));
}

#[test]
fn a_locked_hub_refuses() {
    let mut world = World::with(&NODES, config(&[("partition", "majority:3")]));
    world.run_for(15_000);
    world.partition(&["n1"], &["n2", "n3"]);
    world.run_for(5_000);
    assert_eq!(get_or_start(&mut world, "n1", spec("c")), Err(GetOrStartError::Locked(hub_id())));
}

#[test]
fn closing_the_hub_answers_every_caller() {
    let mut world = settled();
    let requests = NODES.map(|starter| {
        let child = child_of(&world, starter);
        ask(&mut world, "n1", spec(child))
    });
    world.input("n1", HubInput::Close);

    for request in requests {
        assert_eq!(outcome(&mut world, request), Err(GetOrStartError::UnknownHub(hub_id())));
    }
}
