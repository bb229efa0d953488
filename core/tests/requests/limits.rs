//! Requests that exceed a limit are queued, rejected at once or split. Accepted work is never lost.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::Hub;
use process_hub_core::driver::{Effect, Effects, Packet, Reply, Request};
use process_hub_core::id::{Boot, ChildId, Kind, Member, RequestId};
use process_hub_core::internals::{Batch, HubInput, HubMessage, Message, WireDot, WireStop};
use process_hub_core::request::{StartOptions, StartOutcome, Status, StopError, StopOptions, StopOutcome};
use process_hub_core::spec::ChildSpec;
use process_hub_core::status::Phase;
use process_hub_core::steering::{Steer, Steered};

use crate::world::{World, hub_id, id, node};

fn large(name: &str, bytes: usize) -> ChildSpec {
    ChildSpec::new(ChildId::new(name).unwrap(), Kind::new("counter").unwrap(), vec![7; bytes])
}

/// The request is within all limits but larger than the send window: 1,000 children with 12 KiB of arguments each. On
/// two healthy nodes it must complete.
#[test]
fn start_larger_than_window_completes() {
    let mut world = World::new(&["n1", "n2"]);
    let children: Vec<ChildSpec> = (0..1_000).map(|at| large(&format!("c{at}"), 12 << 10)).collect();
    let begun = world.now;
    let result = world.start("n1", children, StartOptions::default()).unwrap();
    assert_eq!((result.status, result.started.len()), (Status::Ok, 1_000), "errors: {}", result.errors.len());
    assert!(world.now.since(begun).as_millis() < 500, "no member fell behind");
    world.assert_converged(1_000);
}

/// The starts of open requests are sent again to a joining node, even if they exceed the send window.
#[test]
fn node_joins_during_large_open_start() {
    let mut world = World::new(&["n1", "n2"]);
    let children: Vec<ChildSpec> = (0..1_000)
        .map(|at| large(&format!("c{at}"), 12 << 10).requires(["gpu"]))
        .collect();
    let begun = world.now;

    // No node has the required label, so the request stays open.
    let request = Request::Start { hub: hub_id(), children, options: StartOptions::default() };
    let request = world.request("n1", request);

    world.join("n3", 1, false);
    world.run_for(1_000);
    assert!(!world.replies.contains_key(&request), "still open after {:?}", world.now.since(begun));
    assert!(world.hubs.values().all(|hub| hub.view().len() == 3 && hub.is_settled()));
}

/// Cuts the link between two nodes in both directions, without either node noticing.
fn silence(world: &mut World, one: &str, other: &str) {
    world.cut.extend([(node(one), node(other)), (node(other), node(one))]);
}

/// Fills the send window to a silent member, by declaring `count` children of 60 KiB each that no node can run.
fn fill(world: &mut World, at: &str, count: usize) {
    let children = (0..count)
        .map(|at| large(&format!("fill{at}"), 60 << 10).requires(["gpu"]))
        .collect();
    let options = StartOptions { wait: false, ..StartOptions::default() };
    world.request(at, Request::Start { hub: hub_id(), children, options });
}

fn stop(world: &mut World, ids: Vec<ChildId>, wait: bool, timeout: u64) -> RequestId {
    let options = StopOptions { wait, timeout: Duration::from_secs(timeout) };
    world.request("n1", Request::Stop { hub: hub_id(), ids, options })
}

/// Invariant STOPPED in `simtests/README.md`: a stop is reported as done only once its children are no longer declared.
/// If the node cannot begin the stop before the timeout, it fails with `Overloaded` and changes nothing.
#[test]
fn delayed_stop_reports_its_true_outcome() {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 3);
    silence(&mut world, "n1", "n2");
    fill(&mut world, "n1", 60);

    let in_vain = [false, true].map(|wait| stop(&mut world, vec![id("c1")], wait, 1));
    let later = stop(&mut world, vec![id("c2")], false, 60);
    assert!(in_vain.iter().chain([&later]).all(|stop| !world.replies.contains_key(stop)));

    world.run_for(1_500);
    for stop in in_vain {
        let reply = world.replies.remove(&stop).unwrap();
        assert!(matches!(reply, Reply::Stop(Err(StopError::Overloaded(_)))), "{reply:?}");
    }
    assert!(world.hubs["n1"].registry().lookup(&id("c1")).is_some());

    world.cut.clear();
    world.run_for(15_000);
    assert_eq!(world.replies.remove(&later), Some(Reply::Stop(Ok(StopOutcome::Initiated))));
    assert!(world.hubs.values().all(|hub| hub.registry().lookup(&id("c2")).is_none()));
    assert!(world.hubs.values().all(|hub| hub.registry().lookup(&id("c1")).is_some()));
}

/// A stop that has begun is completed, even after its caller has timed out.
#[test]
#[ignore = "long"]
fn begun_stop_completes_after_timeout() {
    let mut world = World::new(&["n1", "n2"]);
    let name = |at: usize| ChildId::new(format!("{at:0250}")).unwrap();
    let children = (0..16_000)
        .map(|at| ChildSpec::new(name(at), Kind::new("counter").unwrap(), vec![1]))
        .collect();
    world.start("n1", children, StartOptions::default()).unwrap();
    silence(&mut world, "n1", "n2");
    fill(&mut world, "n1", 30);

    let stop = stop(&mut world, (0..16_000).map(name).collect(), true, 1);
    world.run_for(1_500);

    let left = world.hubs["n1"].registry().len();
    assert!((31..16_030).contains(&left), "{left}");
    let Some(Reply::Stop(Ok(StopOutcome::Done(result)))) = world.replies.remove(&stop) else { panic!("no answer") };
    assert_eq!((result.status, result.errors.len()), (Status::Error, 16_000));

    world.cut.clear();
    world.run_for(15_000);
    assert!(world.hubs.values().all(|hub| hub.registry().len() == 30));
}

/// A start that has declared some of its children declares the rest, even after its caller has timed out.
#[test]
fn begun_start_completes_despite_slow_member() {
    for wait in [false, true] {
        let mut world = World::new(&["n1", "n2"]);
        silence(&mut world, "n1", "n2");

        let children = (0..5_000).map(|at| large(&format!("c{at}"), 1 << 10)).collect();
        let options = StartOptions { wait, timeout: Duration::from_secs(1), ..StartOptions::default() };
        let start = world.request("n1", Request::Start { hub: hub_id(), children, options });
        // Even with `wait: false`, the reply comes only once all children are declared.
        assert_eq!(world.replies.remove(&start), None);

        world.run_for(1_500);
        let timed_out = |reply: &Reply| matches!(reply, Reply::Start(Ok(StartOutcome::Done(result))) if result.status == Status::Error);
        assert_eq!(world.replies.remove(&start).as_ref().map(timed_out), Some(true));

        world.cut.clear();
        world.run_for(15_000);
        world.assert_converged(5_000);
    }
}

#[test]
#[ignore = "long"]
fn thousands_of_concurrent_moves_complete() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 7_000);

    let mut begun = Vec::new();
    let mut at = 0;
    for name in ["n1", "n2"] {
        let others = world
            .live
            .keys()
            .filter(|(_, at)| at.as_str() != "n3")
            .map(|(child, _)| child.clone());
        let some: Vec<ChildId> = others.skip(at).take(2_200).collect();
        at += 2_200;

        for child in some {
            world.next += 1;
            let act = Steer::Migrate { id: child, to: node("n3"), timeout: Duration::from_secs(30) };
            let request = Request::Steer { hub: hub_id(), act };
            world.input(name, HubInput::Request { id: RequestId(world.next), request });
            begun.push(RequestId(world.next));
        }
    }

    world.run_for(40_000);
    let moved = |id: &RequestId| matches!(world.replies.get(id), Some(Reply::Steered(Ok(Steered::Migrated(_)))));
    assert_eq!(begun.iter().filter(|id| moved(id)).count(), 4_400);
    assert_eq!(world.live.len(), 7_000);
    world.assert_converged(7_000);
}

/// A temporary member connects to `at`, sends stops for the starts `counters` of each given incarnation, and
/// disconnects.
fn send_stops_for_incarnations(world: &mut World, at: &str, incarnations: &[Member], counters: &[u64]) {
    let now = world.now;
    let to = world.member(at).unwrap();
    world.next += 1;

    let me = Member { node: node("x"), boot: Boot(world.next) };
    let mut hub = Hub::new(world.config.clone(), me.clone(), false, now).unwrap();
    let mut effects = Effects::new();
    hub.step(now, HubInput::MemberUp(to), &mut effects);
    world.input(at, HubInput::MemberUp(me.clone()));

    for effect in effects {
        if let Effect::Send { message: Packet(Message::Hub { body, .. }), .. } = effect {
            world.input(at, HubInput::Message { from: me.clone(), body });
        }
    }

    for (number, incarnations) in incarnations.chunks(1_000).enumerate() {
        let stop = |origin: u16| {
            let dots = counters.iter().map(|counter| WireDot { origin, counter: *counter }).collect();
            WireStop { id: id("gone"), dots }
        };
        let stops = (0..incarnations.len() as u16).map(stop).collect();
        let batch = Arc::new(Batch { origins: incarnations.to_vec(), stops, ..Batch::default() });
        let body = HubMessage::Batch { epoch: 1, number: number as u64, batch };
        world.input(at, HubInput::Message { from: me.clone(), body });
    }

    world.input(at, HubInput::MemberDown(me));
    world.run();
}

/// A cluster that knows 4,200 past incarnations. The children that n3 started are stopped, but n2 is cut off and has
/// missed the stop.
fn stopped_with_many_incarnations() -> World {
    let mut world = World::new(&["n1", "n2"]);
    let incarnations: Vec<Member> = (0..4_200)
        .map(|at| Member { node: node(&format!("m{}", at % 100)), boot: Boot(1 + at / 100) })
        .collect();
    send_stops_for_incarnations(&mut world, "n1", &incarnations, &[1]);
    send_stops_for_incarnations(&mut world, "n2", &incarnations, &[1]);
    world.join("n3", 1, false);
    world.start_ok("n3", 20);
    world.partition(&["n1", "n3"], &["n2"]);

    let all: Vec<String> = (0..20).map(|at| format!("c{at}")).collect();
    world.stop("n1", &all.iter().map(String::as_str).collect::<Vec<_>>());
    world
}

/// Models 100 nodes that each restarted 42 times. The records of those restarts could not be compacted, because a lost
/// node was never forgotten by an operator.
#[test]
#[ignore = "long"]
fn stop_survives_four_thousand_restarts() {
    let mut world = stopped_with_many_incarnations();
    world.heal();
    world.run_for(60_000);
    assert_eq!(world.live.len(), 0, "{:?}", world.live);
    world.assert_converged(0);
}

/// A context is truncated to fit a message, but must not omit the same incarnations each time. Otherwise a restarted
/// node would mistake the stopped starts of those incarnations for new ones.
#[test]
#[ignore = "long"]
fn stop_survives_restart_of_all_witnesses() {
    let mut world = stopped_with_many_incarnations();
    for name in ["n1", "n3"] {
        world.crash(name);
        world.run_for(1_000);
        world.join(name, 2, false);
        world.partition(&["n1", "n3"], &["n2"]);
        world.run_for(120_000);
    }

    world.heal();
    world.run_for(60_000);
    assert_eq!(world.live.len(), 0, "{:?}", world.live);
    world.assert_converged(0);
}

/// A context lists a start individually if it follows a gap in the start numbers. With many incarnations and gaps, the
/// context must still fit a message.
#[test]
fn a_context_fits_into_a_message() {
    let mut world = World::new(&["n1"]);
    let incarnations: Vec<Member> = (0..600)
        .map(|at| Member { node: node(&format!("m{at}")), boot: Boot(1) })
        .collect();
    let counters: Vec<u64> = (0..600).map(|at| 100_000 + 2 * at).collect();
    send_stops_for_incarnations(&mut world, "n1", &incarnations, &counters);

    // `World` encodes every message that it delivers, so an oversized context would fail here.
    world.join("n2", 1, false);
    world.run_for(1_000);
    assert_eq!(world.hubs["n2"].phase(), Phase::Ready);
}
