//! A node leaves or closes its hub while work is in progress.

use std::time::Duration;

use process_hub_core::Hub;
use process_hub_core::config::{HubConfig, Migration, Partition};
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{Boot, Member, RequestId};
use process_hub_core::internals::HubInput;
use process_hub_core::request::{OnFailure, StartError, StartOptions, StartOutcome, StopError, StopOptions, Target};

use crate::world::build::without_handover;
use crate::world::{World, hub_id, id, node, spec};

/// A joining node does not know the declared children yet, so it must reject its pending requests when it leaves.
#[test]
fn leaving_joiner_rejects_pending_requests() {
    let mut world = World::new(&["n1"]);
    world.start_ok("n1", 3);

    let before = world.live.clone();
    let me = Member { node: node("n2"), boot: Boot(7) };
    let hub = Hub::new(world.config.clone(), me.clone(), false, world.now).unwrap();
    world.hubs.insert(me.node.clone(), hub);
    world.input("n2", HubInput::Tick);

    let other = world.member("n1").unwrap();
    world.input("n2", HubInput::MemberUp(other));
    world.input("n1", HubInput::MemberUp(me));
    let start = Request::Start { hub: hub_id(), children: vec![spec("c2")], options: StartOptions::default() };
    world.input("n2", HubInput::Request { id: RequestId(901), request: start });

    let stop = Request::Stop { hub: hub_id(), ids: vec![id("c1")], options: StopOptions::default() };
    world.input("n2", HubInput::Request { id: RequestId(902), request: stop });
    world.input("n2", HubInput::Leave);
    assert_eq!(world.replies.remove(&RequestId(901)), Some(Reply::Start(Err(StartError::Leaving))));
    assert_eq!(world.replies.remove(&RequestId(902)), Some(Reply::Stop(Err(StopError::Leaving))));

    world.run();
    world.run_for(12_000);
    assert_eq!(world.live, before, "running children are untouched");
}

/// A closing hub broadcasts the rollback of its unfinished starts, however many changes it has broadcast just before.
#[test]
fn a_closing_hub_broadcasts_its_rollbacks() {
    for broadcasts in [0, 6] {
        let mut world = World::new(&["n1", "n2"]);
        let theirs = (0..).map(|at| format!("x{at}"));
        let theirs = theirs
            .into_iter()
            .find(|name| world.hubs["n1"].owner(&id(name)) == Some(&node("n2")))
            .unwrap();
        world.start_duration = Duration::from_secs(5);
        world.run_for(100);

        let options = StartOptions { on_failure: OnFailure::Rollback, ..StartOptions::default() };
        world.request("n1", Request::Start { hub: hub_id(), children: vec![spec(&theirs)], options });
        world.run_for(100);

        for at in 0..broadcasts {
            let options = StartOptions { wait: false, ..StartOptions::default() };
            let request = Request::Start { hub: hub_id(), children: vec![spec(format!("y{at}"))], options };
            world.input("n1", HubInput::Request { id: RequestId(800 + at), request });
            world.input("n1", HubInput::Tick);
        }

        let me = world.member("n1").unwrap();
        world.input("n1", HubInput::Close);
        world.run();
        world.hubs.remove("n1");
        world.down("n2", &me);
        world.run_for(10_000);
        assert!(world.hubs["n2"].registry().lookup(&id(&theirs)).is_none(), "after {broadcasts} broadcasts");
    }
}

/// A leaving node rolls back its unfinished starts. The rollback must reach the children on other nodes, since the
/// reply to the caller reports them as stopped.
#[test]
fn leaving_node_rolls_back_open_starts() {
    let mut world = World::new(&["n1", "n2"]);
    let theirs = (0..)
        .map(|at| format!("x{at}"))
        .filter(|name| world.hubs["n1"].owner(&id(name)) == Some(&node("n2")));
    let theirs: Vec<String> = theirs.take(2).collect();
    world.start("n1", vec![spec(&theirs[1])], StartOptions::default()).unwrap();
    world.start_duration = Duration::from_secs(2);

    let options = StartOptions {
        on_failure: OnFailure::Rollback,
        check_existing: false,
        ..StartOptions::default()
    };
    let children = theirs.iter().map(spec).collect();
    let asked = world.request("n1", Request::Start { hub: hub_id(), children, options });

    world.input("n1", HubInput::Leave);
    world.run_for(1_000);
    assert!(!world.hubs["n1"].has_left());

    world.run_for(4_000);
    assert!(world.hubs["n1"].has_left());
    assert!(matches!(&world.replies[&asked], Reply::Start(Ok(StartOutcome::Done(result))) if result.rollback));
    assert!(world.hubs["n2"].registry().lookup(&id(&theirs[0])).is_none());
    assert_eq!(world.live.len(), 1, "only the child that ran before is left");
}

/// The registry drops its records of a node's past incarnations even while a call is waiting for its reply.
#[test]
fn open_call_retains_no_past_incarnation() {
    use process_hub_core::request::Target;

    let trial = World::new(&["n1", "n2"]);
    let slow = (0..)
        .map(|at| format!("s{at}"))
        .find(|name| trial.hubs["n1"].owner(&id(name)) == Some(&node("n1")));
    let slow = slow.unwrap();
    let mut world = World::with(&["n1"], HubConfig { past_lives: 0, ..without_handover() });
    world.start_duration = Duration::from_secs(1_000_000);
    let options = StartOptions { wait: false, ..StartOptions::default() };
    world.request("n1", Request::Start { hub: hub_id(), children: vec![spec(&slow)], options });
    world.start_duration = Duration::ZERO;
    let to = Target::Child(id(&slow));
    world.request(
        "n1",
        Request::Call { hub: hub_id(), to, payload: "hi".into(), timeout: Duration::from_secs(100_000) },
    );
    for boot in 1..=20 {
        world.join("n2", boot, false);
        world.start_ok_named("n2", "t", 1);
        world.stop("n2", &["t0"]);
        world.run_for(20_000);
        world.crash("n2");
    }
    world.join("n2", 99, false);
    world.run_for(60_000);
    assert_eq!(world.hubs["n1"].open_requests(), 1);
    assert!(world.hubs["n1"].registry().lives() < 5, "{}", world.hubs["n1"].registry().lives());
}

/// A node crashes after each possible step of its leave. The others must take over its children every time.
#[test]
fn crash_during_leave_loses_no_child() {
    for migration in [
        Migration::cold_swap().without_handover(),
        Migration::hot_swap().without_handover(),
        Migration::hot_swap().with_handover(),
    ] {
        let mut steps = 0;
        loop {
            let config = HubConfig { migration: migration.clone(), ..HubConfig::new(hub_id()) };
            let mut world = World::with(&["n1", "n2", "n3"], config);
            world.states = Some(Default::default());
            world.start_ok("n2", 6);
            world.steps_left = Some(steps);
            world.input("n1", HubInput::Leave);

            while world.steps_left != Some(0) && world.hubs["n1"].local_len() + world.hubs["n1"].in_flight() > 0 {
                world.run_for(50);
            }

            let was_over = world.steps_left != Some(0);
            world.steps_left = None;
            world.crash("n1");
            world.run_for(20_000);
            world.assert_converged(6);

            if was_over {
                break;
            }

            steps += 1;
        }
        assert!(steps > 20, "{steps}");
    }
}

/// A joiner that waits for a quorum stays `Joining`. Once it has synchronized, a leaving node must go, instead of
/// waiting until its deadline for the joiner to become ready.
#[test]
fn locked_node_leaves_once_joiner_has_synced() {
    let partition = Partition::MajorityQuorum { initial_cluster_size: 1, track_max_size: true };
    let mut world =
        World::with(&["n1", "n2", "n3", "n4", "n5"], HubConfig { partition, first_start: true, ..without_handover() });
    world.start_ok("n1", 20);
    world.config.first_start = false;

    for name in &["n2", "n3", "n4", "n5"] {
        world.crash(name);
    }
    world.run_for(20_000);
    assert_eq!(world.live.len(), 0, "it is locked");

    world.held_links.insert((node("n1"), node("n2")));
    world.join("n2", 2, false);
    world.input("n1", HubInput::Leave);
    world.run_for(1_000);
    assert!(!world.hubs["n1"].has_left(), "no other node has the declared children");

    world.release();
    world.run_for(2_000);
    assert!(world.hubs["n1"].has_left());

    world.crash("n1");
    for name in &["n3", "n4", "n5"] {
        world.join(name, 2, false);
    }

    world.join("n1", 2, false);
    world.run_for(60_000);
    world.assert_converged(20);
}

/// The node may end at any moment, and its links with it.
#[test]
fn a_plain_cast_after_the_goodbye_is_answered_only_once_it_has_arrived() {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 1);
    world.input("n2", HubInput::Leave);
    world.run_for(1_000);
    assert!(world.hubs["n2"].has_left());

    world.held_links.insert((node("n2"), node("n1")));
    let cast = world.request("n2", Request::Cast { hub: hub_id(), to: Target::Child(id("c0")), payload: "x".into() });
    assert!(!world.replies.contains_key(&cast));

    world.release();
    assert_eq!(world.replies.get(&cast), Some(&Reply::Cast(Ok(()))));
}
