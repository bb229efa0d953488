//! A node's behaviour before it knows the declared children: with and without saved state, and while leaving.

use crate::world::build::custom_migration;
use crate::world::{World, hub_id, id, node, spec};
use process_hub_core::config::{HubConfig, Migration, NodeConfig};
use process_hub_core::driver::{Effect, Effects, Input, Reply, Request};
use process_hub_core::hook::HookKind;
use process_hub_core::id::{Boot, HubId, Member, RequestId};
use process_hub_core::internals::HubInput;
use process_hub_core::request::{CallError, StartError, StartOptions, StopOptions, StopOutcome, Target};
use process_hub_core::{Hub, Node, Time};
use std::time::Duration;

/// A program opens a hub and makes requests immediately, before its node has synchronized the registry.
#[test]
fn joining_node_queues_requests_until_synced() {
    let mut world = World::new(&["n1"]);
    world.start_ok("n1", 5);

    let n1 = world.member("n1").unwrap();
    let n2 = Member { node: node("n2"), boot: Boot(1) };
    let hub = Hub::new(world.config.clone(), n2.clone(), false, world.now).unwrap();
    world.hubs.insert(n2.node.clone(), hub);

    let options = StartOptions::default();
    let start = world.request("n2", Request::Start { hub: hub_id(), children: vec![spec("c4")], options });
    let options = StopOptions::default();
    let stop = world.request("n2", Request::Stop { hub: hub_id(), ids: vec![id("c3")], options });
    let calls = ["c2", "nobody"].map(|child| {
        let to = Target::Child(id(child));
        world.request("n2", Request::Call { hub: hub_id(), to, payload: "hi".into(), timeout: Duration::from_secs(5) })
    });

    world.input("n1", HubInput::MemberUp(n2));
    world.input("n2", HubInput::MemberUp(n1));
    world.run();

    let answers = calls.map(|call| world.replies.remove(&call));
    let not_found = CallError::NotFound(id("nobody"));
    assert_eq!(answers, [Some(Reply::Call(Ok("hi".into()))), Some(Reply::Call(Err(not_found)))]);
    let existing = StartError::AlreadyStarted(vec![id("c4")]);
    assert_eq!(world.replies.remove(&start), Some(Reply::Start(Err(existing))));

    match world.replies.remove(&stop) {
        Some(Reply::Stop(Ok(StopOutcome::Done(result)))) => assert_eq!(result.errors, []),
        other => panic!("{other:?}"),
    }
    assert!(!world.live.keys().any(|(child, _)| *child == id("c3")));
    assert_eq!(world.hooks_of(HookKind::ChildSuperseded), []);

    world.run_for(1_000);
    world.assert_converged(4);
}

/// Two nodes join simultaneously, and reach each other before they reach the node that runs the children.
#[test]
fn two_joiners_alone_start_nothing() {
    let mut world = World::new(&["n1"]);
    world.start_ok("n1", 20);

    let joining = ["n2", "n3"].map(|name| Member { node: node(name), boot: Boot(1) });
    for me in &joining {
        let hub = Hub::new(world.config.clone(), me.clone(), false, world.now).unwrap();
        world.hubs.insert(me.node.clone(), hub);
        world.cut.extend([(node("n1"), me.node.clone()), (me.node.clone(), node("n1"))]);
    }

    let all = [&joining[..], &[world.member("n1").unwrap()]].concat();
    for (at, other) in all
        .iter()
        .flat_map(|at| all.iter().filter(move |other| *other != at).map(move |other| (at, other)))
    {
        world.input(at.node.as_str(), HubInput::MemberUp(other.clone()));
    }

    world.run_for(1_000);
    assert!(world.live.keys().all(|(_, at)| *at == node("n1")), "{:?}", world.live);

    world.cut.clear();
    world.run_for(10_000);
    assert_eq!(world.hooks_of(HookKind::ChildSuperseded), []);
    world.assert_converged(20);
}

/// A node restores its saved registry, but lacks the hub's custom strategy and so cannot join. It must not start the
/// restored children while the other members are up.
#[test]
fn restored_children_wait_beside_mismatched_members() {
    let mut world = World::with(&["n1", "n2"], HubConfig { migration: custom_migration(), ..HubConfig::new(hub_id()) });
    world.start_ok("n1", 30);

    let mut saving = world.hubs["n1"].begin_saving();
    let part = Box::new(world.hubs["n1"].save_part(&mut saving).unwrap());
    let members = ["n1", "n2"].map(|name| world.member(name).unwrap());
    let config = HubConfig { migration: Migration::hot_swap().without_handover(), ..world.config.clone() };
    let n3 = Member { node: node("n3"), boot: Boot(2) };
    world
        .hubs
        .insert(n3.node.clone(), Hub::new(config, n3.clone(), false, world.now).unwrap());

    for member in &members {
        world.input("n3", HubInput::MemberUp(member.clone()));
        world.input(member.node.as_str(), HubInput::MemberUp(n3.clone()));
    }

    let restored = world.request("n3", Request::Restore { hub: hub_id(), part });
    assert_eq!(world.replies.remove(&restored), Some(Reply::Restored(Ok(()))));
    world.run_for(30_000);
    assert_eq!((world.live.len(), world.count("n3")), (30, 0));

    world.crash("n1");
    world.crash("n2");
    world.run_for(3_000);
    assert_eq!(world.count("n3"), 30);
}

/// The first node of a cluster has no join addresses; the others dial it. After a power loss it must still wait for
/// them, since they may have saved newer state.
#[test]
fn restored_first_node_waits_for_peers() {
    for returns in [false, true] {
        let mut world = World::new(&["n1", "n2"]);
        world.start_ok("n1", 10);

        let save = |world: &World, at: &str| {
            let mut saving = world.hubs[at].begin_saving();
            Request::Restore { hub: hub_id(), part: Box::new(world.hubs[at].save_part(&mut saving).unwrap()) }
        };
        let older = save(&world, "n1");
        world.stop("n2", &["c1", "c2"]);

        let newer = save(&world, "n2");
        world.crash("n1");
        world.crash("n2");
        world.join("n1", 2, true);
        world.request("n1", older);
        world.run_for(5_000);
        assert_eq!(world.live.len(), 0);

        if returns {
            world.join("n2", 2, false);
            world.request("n2", newer);
        }
        world.run_for(20_000);
        world.assert_converged(if returns { 8 } else { 10 });
    }
}

/// A node is asked to leave while its program is still opening hubs.
#[test]
fn late_hub_does_not_delay_leave() {
    let mut at = Node::new(NodeConfig::new(node("n1"), "n1:1"), Boot(1), 1).unwrap();
    let mut effects = Effects::new();
    let mut ask = |id, request| {
        at.step(Time::from_millis(id), Input::Request { id: RequestId(id), request }, &mut effects);
    };
    ask(1, Request::open_hub(HubConfig::new(hub_id())));
    ask(2, Request::Leave { deadline: Duration::from_secs(60) });
    ask(3, Request::open_hub(HubConfig::new(HubId::new("late").unwrap())));

    for now in 3..1_000 {
        at.step(Time::from_millis(now), Input::Tick, &mut effects);
    }

    let left = |effect: &Effect| matches!(effect, Effect::Reply { reply: Reply::Left(0), .. });
    assert!(effects.iter().any(left));
}

/// Three nodes that have lost power together, and have restored the same 30 children at the same instant.
fn restored_together() -> World {
    let names = ["n1", "n2", "n3"];
    let mut world = World::new(&names);
    world.start_ok("n1", 30);
    let mut saving = world.hubs["n1"].begin_saving();
    let part = Box::new(world.hubs["n1"].save_part(&mut saving).unwrap());

    for name in &names {
        world.crash(name);
    }
    world.starts = 0;
    world.steps_left = Some(0);

    for name in names {
        world.join(name, 2, false);
        world.request(name, Request::Restore { hub: hub_id(), part: part.clone() });
    }

    world.steps_left = None;
    world.run_for(1_000);
    assert_eq!(world.starts, 0);

    world
}

#[test]
fn simultaneous_restores_start_each_child_once() {
    let mut world = restored_together();
    world.batch_interval = Duration::from_millis(20);
    world.run_for(20_000);
    world.assert_converged(30);
    assert_eq!(world.starts, 30);
}

#[test]
fn barrier_timeout_bounds_delay_of_restored_children() {
    let mut world = restored_together();
    world.hubs.retain(|name, _| *name == node("n1"));
    let bound = world.config.recovery_grace + world.config.barrier_timeout;
    world.run_for(bound.as_millis().try_into().unwrap());
    assert_eq!(world.count("n1"), 30);
}

#[test]
fn grace_ends_when_all_named_nodes_are_back() {
    let mut world = restored_together();
    world.run_for(2_500);
    world.assert_converged(30);
}

/// n1 saved its registry before n3 joined, so only n2's saved registry names n3. After a restart, both must wait for n3
/// until `recovery_grace` ends.
#[test]
fn grace_lasts_while_any_disk_names_a_missing_node() {
    let save = |world: &World, at: &str| {
        let mut saving = world.hubs[at].begin_saving();
        Request::Restore { hub: hub_id(), part: Box::new(world.hubs[at].save_part(&mut saving).unwrap()) }
    };
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 10);

    let older = save(&world, "n1");
    world.join("n3", 1, false);

    let newer = save(&world, "n2");
    for name in &["n1", "n2", "n3"] {
        world.crash(name);
    }
    world.steps_left = Some(0);

    for (name, disk) in [("n1", older), ("n2", newer)] {
        world.join(name, 2, false);
        world.request(name, disk);
    }
    world.steps_left = None;
    world.run_for(9_000);
    assert_eq!(world.live.len(), 0);

    world.run_for(2_000);
    world.assert_converged(10);
}
