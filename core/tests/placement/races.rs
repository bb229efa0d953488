//! Placement where messages of different members overtake each other, or are lost.

use crate::world::build::{balanced, children, direction, start, steer, without_handover};

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{Distribution, Factor, HubConfig, LoadBalancer, Model, Redundancy, Signal};
use process_hub_core::driver::{ExitReason, Request};
use process_hub_core::id::{ChildId, NodeId, RequestId};
use process_hub_core::internals::{Batch, HubInput, HubMessage};
use process_hub_core::request::{StartOptions, StopOptions};
use process_hub_core::spec::Role;
use process_hub_core::steering::Steer;
use process_hub_core::strategy::Replicate;

use crate::world::{World, hub_id, id, node, spec};

#[test]
fn concurrent_balanced_starts_leave_one_active() {
    for (first, second) in [("n2", "n3"), ("n3", "n2")] {
        let redundancy =
            Redundancy::Replication { factor: Factor::Copies(2), model: Model::ActivePassive, signal: Signal::None };
        let mut world = World::with(&["n1", "n2", "n3", "n4"], HubConfig { redundancy, ..balanced() });

        // Hold back the messages to `second`, so that it does not learn of the start that is requested on `first`.
        for from in ["n1", "n4", first] {
            world.held_links.insert(direction(from, second));
        }
        world.request(first, start(children(20)));

        let owners = |world: &World| -> Vec<Vec<NodeId>> {
            let of = |at| world.hubs["n1"].owners(&id(format!("c{at}"))).into_iter().cloned().collect();
            (0..20).map(of).collect()
        };
        let before = owners(&world);
        assert!(before.iter().all(|owners| owners.len() == 2));

        world.request(second, start(children(20)));
        world.release();
        world.run_for(2_000);
        assert_eq!(world.live.len(), 40, "{first} and then {second}");

        for (child, found) in world.hubs["n1"].registry().iter() {
            let roles: Vec<Role> = found.placements.iter().map(|copy| copy.role).collect();
            assert_eq!(roles, [Role::Active, Role::Passive], "{child}");
        }
    }
}

#[test]
fn a_partly_broadcast_pause_outlives_its_author() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.held_links.insert(direction("n1", "n3"));
    world.request("n1", steer(Steer::Pause));
    world.crash("n1");
    world.release();
    world.run_for(1_000);

    let paused = |name: &str| world.hubs[name].steering().paused;
    assert_eq!((paused("n2"), paused("n3")), (true, true));
}

/// A copy whose start was stopped must end at once, even while a concurrent start of the child waits to be placed.
#[test]
fn stopped_copy_ends_despite_concurrent_start() {
    let distribution = Distribution::CentralizedLoadBalancer(LoadBalancer::default());
    let mut world = World::with(&["n1", "n2", "n3"], HubConfig { distribution, ..without_handover() });

    // n3 receives no starts, and n1 never finishes comparing its registry with n3's.
    world.loses = Some(|_, to, body| match body {
        HubMessage::Same { .. } | HubMessage::Digests { .. } | HubMessage::Listing { .. } => to.as_str() != "n2",
        HubMessage::Batch { .. } => to.as_str() == "n3",
        _ => false,
    });

    world.request("n2", start(children(20)));
    world.partition(&["n1"], &["n3"]);
    world.heal();
    world.run_for(100);

    let first = world.live.clone();
    world.held_links.insert(direction("n3", "n2"));
    world.request("n3", start(children(20)));

    let here = |world: &World| {
        first
            .iter()
            .filter(|(at, sequence)| at.1 == node("n1") && world.live.get(at) == Some(sequence))
            .count()
    };
    assert!(here(&world) > 0);

    let ids = children(20).into_iter().map(|spec| spec.id).collect();
    world.request("n2", Request::Stop { hub: hub_id(), ids, options: StopOptions::default() });
    assert_eq!(here(&world), 0);
}

/// n3 pins a child to n2, and crashes before the pin reaches n1. n1 is next on the hash ring, but must not start a
/// second copy beside n2's.
#[test]
fn a_partly_broadcast_pin_outlives_its_author() {
    let restart_backoff = Duration::from_secs(1);
    let mut world = World::with(&["n1", "n2"], HubConfig { restart_backoff, ..without_handover() });
    world.start_ok("n1", 60);

    let on = |world: &World, name: &str| -> Vec<ChildId> {
        world
            .live
            .keys()
            .filter(|(_, at)| at.as_str() == name)
            .map(|(child, _)| child.clone())
            .collect()
    };

    let before = on(&world, "n1");
    world.join("n3", 1, false);
    world.run_for(1_000);

    let child = on(&world, "n3")
        .into_iter()
        .find(|child| before.contains(child))
        .expect("some come from n1");
    world.loses = Some(|from, to, body| {
        let gives = |batch: &Batch| !batch.assigns.is_empty();
        from.as_str() == "n3" && to.as_str() == "n1" && matches!(body, HubMessage::Batch { batch, .. } if gives(batch))
    });
    world.request("n3", steer(Steer::Migrate { id: child.clone(), to: node("n2"), timeout: Duration::from_secs(5) }));

    let at = (child.clone(), node("n2"));
    assert!(world.live.contains_key(&at));

    // Fail the copy until it is in back-off. Its first restart is immediate, so this takes more than one failure.
    while world.live.contains_key(&at) {
        world.exit("n2", child.as_str(), ExitReason::Error("it fails".into()));
        world.run();
    }
    world.crash("n3");

    // n1 now decides the child's placement, but lacks the pin until the next registry comparison. So it may move the
    // child once unnecessarily.
    for _ in 0..400 {
        world.run_for(50);
        assert!(!(on(&world, "n1").contains(&child) && world.live.contains_key(&at)), "it runs twice");
    }
    assert!(world.live.contains_key(&at));
}

/// Four nodes and a child that an operator has moved, which pins it to its new node. Once a pin exists, the hub must
/// allow for a lost node having pinned other children too.
fn four_with_a_child_that_was_moved() -> World {
    let mut world = World::new(&["n1", "n2", "n3", "n4"]);
    world.start_ok("n1", 60);

    let child = world
        .live
        .keys()
        .find(|(_, at)| at.as_str() == "n3")
        .expect("it has some")
        .0
        .clone();

    world.request("n3", steer(Steer::Migrate { id: child, to: node("n2"), timeout: Duration::from_secs(5) }));
    world
}

/// n4's answers in registry comparisons take three seconds to reach n1, while the view keeps changing. Late answers
/// must still count, or the crashed node's children would not restart until the link is idle.
#[test]
fn failover_survives_late_answers_and_view_changes() {
    let mut world = four_with_a_child_that_was_moved();
    world.anti_entropy_delays.insert(direction("n4", "n1"), Duration::from_secs(3));
    world.crash("n3");

    for second in 0..6 {
        world.request("n2", steer(Steer::Weight(if second % 2 == 0 { 2 } else { 1 })));
        world.run_for(1_000);
    }
    world.assert_converged(60);
}

#[test]
fn continuous_owner_restarts_in_incomplete_view() {
    let mut world = four_with_a_child_that_was_moved();
    let at = world
        .live
        .keys()
        .find(|(_, at)| at.as_str() == "n1")
        .expect("it has some")
        .clone();

    world.loses =
        Some(|from, to, body| from.as_str() == "n4" && to.as_str() == "n1" && matches!(body, HubMessage::Batch { .. }));
    world.crash("n3");
    world.exit("n1", at.0.as_str(), ExitReason::Error("it fails".into()));
    world.run_for(500);
    assert!(world.live.contains_key(&at), "it waits for n4");
}

#[derive(Debug)]
struct OnHalfOfThem;

impl Replicate for OnHalfOfThem {
    fn name(&self) -> &str {
        "on half of them"
    }

    fn copies(&self, members: usize) -> usize {
        members / 2
    }

    fn model(&self) -> Model {
        Model::ActivePassive
    }
}

/// A passive copy is promoted to active while rebalancing is paused. When the pause ends, the copy on the child's new
/// owner must not become active as well.
#[test]
fn new_copy_respects_promotion_during_pause() {
    let redundancy = Redundancy::Custom(Arc::new(OnHalfOfThem));
    let names = ["n1", "n2", "n3", "n4", "n5", "n6"];
    let mut world = World::with(&names, HubConfig { redundancy, ..without_handover() });
    world.start_ok("n1", 200);
    world.request("n3", steer(Steer::Pause));
    world.run_for(100);

    // Pin to n6 the children whose first two owners are n1 and n2. They move there once the pause ends.
    let led = |id: &ChildId| {
        let owners = world.hubs["n3"].owners(id);
        owners[..2] == [&node("n1"), &node("n2")] && *owners[2] != node("n6")
    };
    let given: Vec<ChildId> = children(200).into_iter().map(|spec| spec.id).filter(led).collect();

    for id in &given {
        let to = node("n6");
        world.request("n3", steer(Steer::Migrate { id: id.clone(), to, timeout: Duration::from_secs(5) }));
    }
    world.run_for(5_000);

    // n1 crashes. All nodes agree on the new view, but n2 cannot finish comparing its registry with those of the
    // others.
    world.loses = Some(|_, to, body| matches!(body, HubMessage::Same { .. }) && to.as_str() == "n2");
    world.crash("n1");
    world.run_for(20);

    // From here on n6 receives no batches from n2.
    world.loses =
        Some(|from, to, body| from.as_str() == "n2" && to.as_str() == "n6" && matches!(body, HubMessage::Batch { .. }));
    world.run_for(3_000);

    let leads = |world: &World, id: &ChildId, at: &str| {
        let last = world.roles.iter().rfind(|(of, on, _)| of == id && *on == node(at));
        world.live.contains_key(&(id.clone(), node(at))) && last.is_some_and(|(_, _, role)| *role == Role::Active)
    };
    let led_by = |world: &World, at: &str| given.iter().filter(|id| leads(world, id, at)).count();

    world.request("n3", steer(Steer::Resume));
    world.run_for(1_000);
    assert_eq!((led_by(&world, "n2"), led_by(&world, "n6")), (given.len(), 0));

    world.loses = None;
    world.run_for(5_000);
    assert_eq!(led_by(&world, "n2") + led_by(&world, "n6"), given.len());
}

/// A promoted copy needs a higher fencing token than the last active copy, even if its node never received that copy's
/// registry entry.
#[test]
fn next_active_copy_has_higher_token() {
    let redundancy =
        Redundancy::Replication { factor: Factor::Copies(3), model: Model::ActivePassive, signal: Signal::None };
    let config = HubConfig { redundancy, distribution: Distribution::Guided, ..without_handover() };
    let mut world = World::with(&["n1", "n2", "n3"], config);

    let start = |nodes: [&str; 3]| {
        let mapping = [(id("c"), nodes.into_iter().map(node).collect())].into_iter().collect();
        let options = StartOptions { child_mapping: Some(mapping), ..StartOptions::default() };
        Request::Start { hub: hub_id(), children: vec![spec("c")], options }
    };

    let leader = |world: &World| {
        let copies = world.hubs["n3"].registry().lookup(&id("c")).unwrap().placements;
        copies
            .into_iter()
            .find(|copy| copy.role == Role::Active)
            .map(|copy| (copy.pid.node, copy.token.counter))
    };

    world.run_for(1_000);
    world.held_links.insert(direction("n1", "n2"));
    world.request("n3", start(["n1", "n3", "n2"]));
    world.run_for(10);

    let (first, before) = leader(&world).unwrap();
    world.request("n3", Request::Stop { hub: hub_id(), ids: vec![id("c")], options: StopOptions::default() });
    world.request("n3", start(["n2", "n3", "n1"]));
    world.run_for(100);
    assert_eq!((first, leader(&world)), (node("n1"), None), "n2 has received nothing from n1");

    world.release();
    world.run_for(100);
    let (second, after) = leader(&world).unwrap();
    assert!(second == node("n2") && after > before, "{after} after {before}");
}

/// A child is started, stopped and started again, and n2 receives the stop without the first start. n2 must not run the
/// new copy while the old copy is still running.
#[test]
fn start_waits_for_copy_of_unseen_start() {
    for hangs in [true, false] {
        let mut world = World::new(&["n1", "n2"]);
        for (name, label) in [("n1", "left"), ("n2", "right")] {
            world.request(name, steer(Steer::Labels([label].into_iter().collect())));
        }

        world.run_for(1_000);
        if hangs {
            world.hangs.insert(id("c"));
        }

        let quick = StartOptions { wait: false, ..StartOptions::default() };
        let mut ask = |request| {
            world.next += 1;
            world.input("n1", HubInput::Request { id: RequestId(world.next), request });
        };
        let start = |children| Request::Start { hub: hub_id(), children, options: quick.clone() };

        // Cause a burst of changes first, so that the node sends the next three in a single batch.
        for at in 0..6 {
            ask(start(vec![spec(format!("other{at}"))]));
        }

        ask(start(vec![spec("c").requires(["left"])]));
        ask(Request::Stop {
            hub: hub_id(),
            ids: vec![id("c")],
            options: StopOptions { wait: false, ..StopOptions::default() },
        });
        ask(start(vec![spec("c").requires(["right"])]));
        world.run_for(2_000);

        let hosts: Vec<&NodeId> = world
            .live
            .keys()
            .filter(|(child, _)| *child == id("c"))
            .map(|(_, host)| host)
            .collect();
        assert_eq!(hosts, [&node(if hangs { "n1" } else { "n2" })]);
    }
}

/// A child is stopped and started again on another node. The stop reaches the first copy's node only through the
/// periodic registry comparison (anti-entropy), and the new copy must wait until then.
#[test]
fn restart_elsewhere_waits_for_first_copy() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    for (name, label) in [("n2", "right"), ("n3", "left")] {
        world.request(name, steer(Steer::Labels([label].into_iter().collect())));
    }
    world.run_for(1_000);

    let quick = StartOptions { wait: false, ..StartOptions::default() };
    let start = |label| Request::Start {
        hub: hub_id(),
        children: vec![spec("c").requires([label])],
        options: quick.clone(),
    };

    world.held_links.insert(direction("n3", "n2"));
    world.start_duration = Duration::from_millis(300);
    world.request("n3", start("left"));
    world.run_for(100);
    world.loses =
        Some(|from, to, body| *from == node("n1") && *to == node("n3") && !matches!(body, HubMessage::Hello(_)));

    let stop = Request::Stop {
        hub: hub_id(),
        ids: vec![id("c")],
        options: StopOptions { wait: false, ..StopOptions::default() },
    };

    // Cause a burst of changes first, so that the node sends the stop and the new start in a single batch.
    let others = (0..6).map(|at| Request::Start {
        hub: hub_id(),
        children: vec![spec(format!("other{at}")).requires(["right"])],
        options: quick.clone(),
    });

    for request in others.chain([stop, start("right")]) {
        world.next += 1;
        world.input("n1", HubInput::Request { id: RequestId(world.next), request });
    }
    world.run_for(100);
    world.release();

    for _ in 0..400 {
        world.run_for(50);
        let hosts: Vec<&NodeId> = world
            .live
            .keys()
            .filter(|(child, _)| *child == id("c"))
            .map(|(_, host)| host)
            .collect();
        assert!(hosts.len() < 2, "it runs on {hosts:?}");
    }
    assert!(world.live.contains_key(&(id("c"), node("n2"))));
}
