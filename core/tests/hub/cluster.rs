//! Clusters of hubs without the membership layer. Messages arrive in order and without delay unless a test changes
//! that. Random faults, delays and oracles are left to the simulator in `simtests`.

use std::time::Duration;

use process_hub_core::config::limits;
use process_hub_core::driver::{ExitReason, Request};
use process_hub_core::id::{Boot, ChildId, Kind, Member, NodeId, RequestId};
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::request::{CallError, ChildFailure, OnFailure, StartError, StartOptions, Status};
use process_hub_core::spec::{ChildSpec, Restart};

use crate::world::{World, hub_id, id, node, spec};

#[test]
fn one_node_starts_calls_and_stops() {
    let mut world = World::new(&["n1"]);
    let result = world.start_ok("n1", 3);
    assert_eq!(result.status, Status::Ok);
    assert_eq!(result.nodes().map(NodeId::as_str).collect::<Vec<_>>(), ["n1", "n1", "n1"]);

    world.assert_converged(3);
    world.call("n1", "c1").unwrap();
    assert_eq!(world.call("n1", "nobody"), Err(CallError::NotFound(id("nobody"))));

    let stopped = world.stop("n1", &["c1", "nobody"]);
    assert_eq!(stopped.stopped, [(id("c1"), vec![node("n1")])]);
    assert_eq!(stopped.errors[0].reason, ChildFailure::NotFound);
    world.assert_converged(2);
}

#[test]
fn fourth_node_takes_only_its_share() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n2", 1_000);
    world.assert_converged(1_000);

    for name in ["n1", "n2", "n3"] {
        assert!((250..420).contains(&world.count(name)), "{name}: {}", world.count(name));
        world.call(name, "c7").unwrap();
    }

    let before = world.live.clone();
    let starts = world.starts;
    world.join("n4", 1, false);
    world.assert_converged(1_000);

    let moved = world.starts - starts;
    assert_eq!(moved, world.count("n4"), "only the joiner starts children");
    assert!((180..330).contains(&moved), "{moved}");

    let stayed = world
        .live
        .iter()
        .filter(|(key, sequence)| before.get(*key) == Some(sequence))
        .count();
    assert_eq!(stayed, 1_000 - moved, "nothing else was touched");
}

#[test]
fn dead_nodes_children_restart_elsewhere() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 300);

    let lost = world.count("n2");
    let starts = world.starts;
    world.crash("n2");
    world.assert_converged(300);
    assert_eq!(world.starts - starts, lost);

    world.join("n2", 2, false);
    world.assert_converged(300);
}

#[test]
fn stop_during_partition_survives_the_heal() {
    let mut world = World::new(&["n1", "n2", "n3", "n4"]);
    world.start_ok("n1", 200);
    world.partition(&["n1", "n2"], &["n3", "n4"]);
    assert_eq!(world.live.len(), 400, "each side serves all");

    world.stop("n1", &["c1", "c2", "c3"]);
    assert_eq!(world.start("n4", vec![spec("new")], StartOptions::default()).unwrap().status, Status::Ok);

    world.heal();
    world.run_for(2_000);
    world.assert_converged(198);
    assert!(world.hubs[&node("n3")].registry().lookup(&id("c2")).is_none());
}

#[test]
fn concurrent_starts_of_one_id_converge_to_one() {
    let mut world = World::new(&["n1", "n2"]);
    world.partition(&["n1"], &["n2"]);
    world.start("n1", vec![spec("c")], StartOptions::default()).unwrap();
    world
        .start("n2", vec![spec("c").restart(Restart::Transient)], StartOptions::default())
        .unwrap();
    world.heal();
    world.assert_converged(1);
    world.stop("n2", &["c"]);
    world.assert_converged(0);
}

#[test]
fn anti_entropy_repairs_a_missed_change() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.cut.insert((node("n1"), node("n3")));
    world.start_ok("n1", 50);
    world.cut.clear();
    world.run_for(1_000);
    world.assert_converged(50);
}

#[test]
fn batches_are_refused_continued_or_rolled_back() {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 2);
    let again = world.start("n1", vec![spec("c0"), spec("x")], StartOptions::default());
    assert_eq!(again, Err(StartError::AlreadyStarted(vec![id("c0")])));

    let lenient = StartOptions { check_existing: false, ..StartOptions::default() };
    let mixed = world
        .start("n2", vec![spec("c0"), spec("x"), spec("x")], lenient.clone())
        .unwrap();
    let reasons: Vec<_> = mixed.errors.iter().map(|failure| failure.reason.clone()).collect();
    assert_eq!(reasons, [ChildFailure::AlreadyStarted, ChildFailure::AlreadyStarted]);
    assert_eq!(mixed.cids().map(ChildId::as_str).collect::<Vec<_>>(), ["x"]);

    world.broken.insert(id("bad"));
    let failed = world.start("n1", vec![spec("bad"), spec("good")], lenient.clone()).unwrap();
    assert_eq!(failed.errors[0].reason, ChildFailure::StartFailed("broken".into()));
    assert_eq!(failed.started.len(), 1);

    world.run_for(1_000);
    world.assert_converged(4);

    let rollback = StartOptions { on_failure: OnFailure::Rollback, ..lenient };
    let undone = world.start("n2", vec![spec("bad"), spec("fine")], rollback).unwrap();
    assert!(undone.rollback);
    assert_eq!((undone.errors.len(), undone.started.len()), (1, 1));
    world.assert_converged(4);
}

#[test]
fn restart_rules_are_honoured() {
    let mut world = World::new(&["n1"]);
    let children = vec![
        spec("p"),
        spec("t").restart(Restart::Transient),
        spec("u").restart(Restart::Transient),
        spec("x").restart(Restart::Temporary),
    ];

    world.start("n1", children, StartOptions::default()).unwrap();
    for (child, reason) in [
        ("p", ExitReason::Normal),
        ("t", ExitReason::Normal),
        ("u", ExitReason::Error("boom".into())),
        ("x", ExitReason::Error("boom".into())),
    ] {
        world.exit("n1", child, reason);
    }

    world.run();
    world.assert_converged(2);
    let left: Vec<_> = world.live.keys().map(|(id, _)| id.as_str().to_owned()).collect();
    assert_eq!(left, ["p", "u"]);
}

#[test]
fn a_leaving_node_hands_over_and_is_done() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 300);
    world.input("n2", HubInput::Leave);
    world.run();
    assert_eq!(world.count("n2"), 0);

    let gone = world.member("n2").unwrap();
    world.hubs.remove("n2");
    for name in ["n1", "n3"] {
        world.down(name, &gone);
    }
    world.run();
    world.assert_converged(300);
}

#[test]
#[ignore = "long"]
fn large_batch_is_processed_in_slices() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n3", 30_000);
    world.assert_converged(30_000);
    let before = world.messages;
    world.run_for(60_000);
    assert!(world.messages - before < 200, "idle nodes send few messages: {}", world.messages - before);
}

/// A start request that spans several batches is answered only once all of them are acknowledged. Otherwise the
/// children in the unacknowledged batches would be lost if the requesting node crashed.
#[test]
fn start_waits_for_all_batch_acks() {
    let mut world = World::new(&["n1", "n2"]);
    let home = |name: &String| world.hubs[&node("n1")].owner(&id(name)) == Some(&node("n1"));
    let names: Vec<String> = (0..).map(|at| format!("c{at}")).filter(home).take(4).collect();
    let large = |name| ChildSpec::new(id(name), Kind::new("counter").unwrap(), vec![0; 50_000]);
    let children = names.iter().map(large).collect();
    let options = StartOptions::default();
    let request = RequestId(1_000);
    world.input(
        "n1",
        HubInput::Request { id: request, request: Request::Start { hub: hub_id(), children, options } },
    );

    while world.wires.is_empty() {
        world.now += Duration::from_millis(1);
        world.input("n1", HubInput::Tick);
    }

    let sent = world.wires.len();
    let mut batches = 0;
    world.wires.retain(|(_, _, body)| {
        batches += usize::from(matches!(body, HubMessage::Batch { .. }));
        batches < 2
    });
    assert!(batches > 1 && world.wires.len() < sent, "it takes several");

    world.run();
    assert_eq!(world.live.len(), 4);
    assert!(!world.replies.contains_key(&request), "n2 has half of it");

    // Wait for n1 to resend the lost batches. That takes up to four seconds, because n1 allows for a large batch still
    // being on its way over a slow link.
    world.run_for(4_500);
    assert!(world.replies.contains_key(&request));

    world.replies.clear();
    world.assert_converged(4);
}

/// The hello of a ready node that has just connected.
fn hello(world: &World) -> process_hub_core::internals::Hello {
    process_hub_core::internals::Hello {
        config: world.hubs[&node("n1")].config().digest(),
        terms: Default::default(),
        phase: process_hub_core::status::Phase::Ready,
        minted: Boot(1),
        position: None,
        told: (0, 0),
        answer: false,
        attributes: process_hub_core::status::Attributes::default(),
        memory: process_hub_core::internals::WireMemory::default(),
        known: None,
    }
}

#[test]
fn child_declared_in_incomplete_view_starts() {
    let mut world = World::new(&["n1", "n2"]);
    let ghost = Member { node: node("n3"), boot: Boot(1) };

    // n3 enters the view but never marks it, so the view stays incomplete.
    for name in ["n1", "n2"] {
        world.input(name, HubInput::MemberUp(ghost.clone()));
        let body = HubMessage::Hello(Box::new(hello(&world)));
        world.input(name, HubInput::Message { from: ghost.clone(), body });
    }

    world.run();
    let children = (0..60).map(|at| spec(format!("c{at}"))).collect();
    let options = StartOptions { wait: false, ..StartOptions::default() };
    world.request("n1", Request::Start { hub: hub_id(), children, options });
    assert!(world.live.len() < 60, "some belong to n3 for the moment");

    for name in ["n1", "n2"] {
        world.down(name, &ghost);
    }
    world.run_for(1_000);
    world.replies.clear();
    world.assert_converged(60);
}

/// A child passes from n1 to n3 and back, before n1 has seen all members confirm the view in which n3 owns it. n3 may
/// be running the child, so n1 must not start it merely because n1 owned it in the last confirmed view.
#[test]
fn interim_owner_prevents_a_second_copy() {
    let mut world = World::new(&["n1", "n2"]);
    let ring = |names: &[&str]| process_hub_core::hashing::Ring::new(names.iter().map(|name| (node(name), 1)));
    let two = ring(&["n1", "n2"]);

    let three = ring(&["n1", "n2", "n3"]);
    let owned = |child: &ChildId| {
        let hash = process_hub_core::hashing::stable_hash(child.as_str().as_bytes());
        two.owner(hash) == Some(&node("n1")) && three.owner(hash) == Some(&node("n3"))
    };
    let child = (0..).map(|at| id(format!("c{at}"))).find(owned).unwrap();
    let start = |child: &ChildId| {
        let options = StartOptions { wait: false, ..StartOptions::default() };
        Request::Start { hub: hub_id(), children: vec![spec(child.as_str())], options }
    };

    // n3 joins. n2's confirmation of the new view does not reach n1, so n1 never considers that view complete.
    world.cut.insert((node("n2"), node("n1")));
    world.join("n3", 1, false);
    world.run_for(500);

    // n3's messages stop reaching n1 too, and n3 starts the child.
    world.cut.insert((node("n3"), node("n1")));
    world.request("n2", start(&child));
    assert!(world.live.contains_key(&(child.clone(), node("n3"))));

    // n3 begins to leave. Only its hello reaches n1, as if by another route.
    world.input("n3", HubInput::Leave);

    let hub = &world.hubs[&node("n3")];
    let hello = process_hub_core::internals::Hello {
        config: hub.config().digest(),
        terms: Default::default(),
        phase: hub.phase(),
        minted: Boot(1),
        position: None,
        told: (0, 0),
        answer: false,
        attributes: process_hub_core::status::Attributes::default(),
        memory: process_hub_core::internals::WireMemory::default(),
        known: None,
    };

    let from = world.member("n3").unwrap();
    world.input("n1", HubInput::Message { from, body: HubMessage::Hello(Box::new(hello)) });
    // n1 owns the child again, and a caller on n1 starts it too.
    assert_eq!(world.hubs[&node("n1")].owner(&child), Some(&node("n1")));

    world.next += 1;
    world.input("n1", HubInput::Request { id: RequestId(world.next), request: start(&child) });
    world.input("n1", HubInput::Tick);
    assert!(!world.live.contains_key(&(child.clone(), node("n1"))), "two copies in a connected cluster");

    world.cut.clear();
    world.run_for(5_000);
    world.replies.clear();
    assert_eq!(world.live.keys().collect::<Vec<_>>(), [&(child, node("n1"))]);
}

/// A joiner must issue higher fencing tokens than stopped copies had, but those copies are no longer in the registry.
/// So each member reports its highest token at the end of the list of copies that it sends to the joiner.
#[test]
fn joiner_tokens_exceed_those_of_stopped_copies() {
    let mut world = World::new(&["n1"]);
    world.start_ok("n1", 20);

    let gone: Vec<String> = (0..20).map(|at| format!("c{at}")).collect();
    let names: Vec<&str> = gone.iter().map(String::as_str).collect();
    world.stop("n1", &names);
    world.join("n2", 1, false);
    world.start_ok_named("n1", "d", 20);

    let lookups = (0..20).filter_map(|at| world.hubs[&node("n2")].registry().lookup(&id(format!("d{at}"))));
    let tokens: Vec<u64> = lookups
        .flat_map(|found| found.placements)
        .map(|placed| placed.token.counter)
        .collect();
    assert!(tokens.len() == 20 && tokens.iter().all(|token| *token > 20), "{tokens:?}");
}

/// A congested member delays new requests for a few seconds only. After that the others proceed without it.
#[test]
fn congested_member_delays_others_only_briefly() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    let slow = world.member("n3").unwrap();
    world.held_links.insert((node("n1"), node("n3")));
    world.input("n1", HubInput::Congested(slow.clone()));
    let large = |at: usize| ChildSpec { args: vec![0; 60_000].into(), ..spec(format!("large{at}")) };
    let ask = |children: Vec<ChildSpec>| Request::Start { hub: hub_id(), children, options: StartOptions::default() };
    for at in 0..40 {
        world.request("n1", ask(vec![large(at)]));
    }
    let known = |world: &World, name: &str| world.hubs[name].registry().len();
    let before = known(&world, "n2");
    world.request("n1", ask((0..20).map(|at| spec(format!("c{at}"))).collect()));
    assert_eq!(known(&world, "n2"), before, "n3's backlog delays the request");
    world.run_for(6_000);
    let after = known(&world, "n2");
    assert!(after >= before + 20, "{before} children were known, and {after} are");

    // Once its queue has drained, the slow member catches up.
    world.held_messages.clear();
    world.release();
    world.input("n1", HubInput::Drained(slow));
    world.run_for(6_000);
    world.assert_converged(after);
}

/// A job that every node starts runs once, not once for each start.
#[test]
fn a_finished_job_ends_all_its_concurrent_starts() {
    let mut world = World::new(&["n1", "n2"]);
    let ways = [("n1", "n2"), ("n2", "n1")].map(|(one, other)| (node(one), node(other)));
    world.held_links.extend(ways);

    for name in ["n1", "n2"] {
        let job = ChildSpec { restart: Restart::Temporary, ..spec("job") };
        let options = StartOptions { wait: false, ..StartOptions::default() };
        world.request(name, Request::Start { hub: hub_id(), children: vec![job], options });
    }

    world.release();
    world.run_for(1_000);
    assert_eq!(world.live.len(), 1);

    let (child, at) = world.live.keys().next().unwrap().clone();
    world.exit(at.as_str(), child.as_str(), ExitReason::Normal);
    world.run_for(1_000);
    assert!(world.live.is_empty(), "it runs again");
    assert!(world.hubs.values().all(|hub| hub.registry().lookup(&child).is_none()));
}

/// A context is truncated to fit a frame. Stops in the omitted part must still reach the nodes that missed them.
#[test]
fn stops_spread_however_large_the_context() {
    let mut world = World::new(&["n1"]);
    world.start_ok("n1", 3_000);
    world.loses = Some(|_, _, body| matches!(body, HubMessage::Listing { from, .. } if *from > u64::MAX / 3 * 2));
    world.join("n2", 1, false);
    world.crash("n1");
    world.loses = None;
    world.run_for(5_000);

    let known = world.hubs[&node("n2")].registry().len();
    assert!((600..3_000).contains(&known), "{known}");

    world.join("n3", 1, false);
    world.run_for(2_000);
    world.partition(&["n2"], &["n3"]);

    let ids: Vec<ChildId> = world.hubs[&node("n2")].registry().iter().map(|(id, _)| id.clone()).collect();
    world.request("n2", Request::Stop { hub: hub_id(), ids, options: Default::default() });
    world.run_for(1_000);
    world.heal();
    world.run_for(60_000);
    world.replies.clear();
    world.assert_converged(0);
}

/// Sending the list of all copies that a member runs may take longer than `barrier_timeout`. If the transfer began
/// again at each timeout, the member's children would run twice.
#[test]
#[ignore = "long"]
fn slow_listing_keeps_member_in_view() {
    let mut world = World::new(&["n1", "n2"]);
    let long = "x".repeat(200);
    world.start_ok_named("n1", &long, 12_000);
    world.partition(&["n1"], &["n2"]);
    world.run_for(2_000);
    assert_eq!(world.live.len(), 24_000);

    world.batch_interval = Duration::from_millis(600);
    world.heal();

    // Allow a minute for the lists of copies to arrive, and another for the orders that stop the duplicates.
    for _ in 0..120 {
        world.run_for(1_000);
        assert!(world.hubs.values().all(|hub| hub.view().len() == 2), "a slow member was left out");
    }

    world.batch_interval = Duration::ZERO;
    world.replies.clear();
    assert_eq!(world.live.len(), 12_000);
}

/// After a partition heals, each step does bounded work, however many children were stopped on the other side.
#[test]
#[ignore = "long"]
fn stops_after_heal_apply_in_slices() {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 20_000);
    world.partition(&["n1"], &["n2"]);
    world.run_for(2_000);

    let ids: Vec<ChildId> = world.hubs[&node("n1")].registry().iter().map(|(id, _)| id.clone()).collect();
    world.request("n1", Request::Stop { hub: hub_id(), ids, options: Default::default() });
    world.run_for(1_000);
    world.most_effects = 0;
    world.heal();
    world.run_for(10_000);
    world.replies.clear();
    world.assert_converged(0);
    assert!(world.most_effects < 9 * limits::SLICE, "{}", world.most_effects);
}

/// Each step of a rollback does bounded work, however large the start.
#[test]
#[ignore = "long"]
fn large_rollback_runs_in_slices() {
    let mut world = World::new(&["n1", "n2"]);
    world.broken.insert(id("c7"));

    let options = StartOptions { on_failure: OnFailure::Rollback, ..StartOptions::default() };
    let children = (0..20_000).map(|at| spec(format!("c{at}"))).collect();
    let result = world.start("n1", children, options).unwrap();
    assert_eq!((result.started.len(), result.errors.len(), result.rollback), (19_999, 1, true));

    world.replies.clear();
    world.assert_converged(0);
    assert!(world.most_effects < 9 * limits::SLICE, "{}", world.most_effects);
}

/// n1 inherits the children of a lost node. Before it has started them all, some pass to a newcomer, and return when
/// the newcomer dies. n1 must still start them.
#[test]
fn children_that_a_newcomer_briefly_owned_are_started() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 6_000);
    let gone = world.member("n3").unwrap();
    world.hubs.remove(&gone.node);
    world.live.retain(|(_, at), _| *at != gone.node);

    for name in ["n1", "n2"] {
        world.down(name, &gone);
        for _ in 0..20 {
            world.input(name, HubInput::Tick);
        }
    }

    // Deliver messages until n2's confirmation of the view without n3 reaches n1. n1 then begins to start the children
    // that it inherits from n3.
    while let Some((from, to, body)) = world.wires.pop_front() {
        let marks =
            to.node.as_str() == "n1" && matches!(&body, HubMessage::Batch { batch, .. } if batch.installed.is_some());
        world.input(to.node.as_str(), HubInput::Message { from, body });
        if marks {
            break;
        }
    }

    let ghost = Member { node: node("n4"), boot: Boot(1) };
    world.input("n1", HubInput::MemberUp(ghost.clone()));

    let body = HubMessage::Hello(Box::new(hello(&world)));
    world.input("n1", HubInput::Message { from: ghost.clone(), body });
    for _ in 0..20 {
        world.input("n1", HubInput::Tick);
    }

    world.down("n1", &ghost);
    world.run_for(60_000);
    world.replies.clear();
    world.assert_converged(6_000);
}
