//! Operator commands on nodes and children, while membership changes.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Hub;
use process_hub_core::config::{Distribution, Factor, HubConfig, Migration, Model, Partition, Redundancy, Signal};
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{Boot, Member, NodeId, RequestId};
use process_hub_core::internals::{HandoverStep, HubInput, HubMessage};
use process_hub_core::request::StartOptions;
use process_hub_core::steering::{Steer, SteerError, Steered};

use crate::world::build::without_handover;
use crate::world::{World, hub_id, id, node, spec};

fn ask(world: &mut World, at: &str, act: Steer) -> RequestId {
    world.request(at, Request::Steer { hub: hub_id(), act })
}

fn copies(copies: u32, model: Model) -> HubConfig {
    let redundancy = Redundancy::Replication { factor: Factor::Copies(copies), model, signal: Signal::None };
    HubConfig { redundancy, ..without_handover() }
}

fn mapped(child: &str, nodes: &[&str]) -> StartOptions {
    let nodes: Vec<NodeId> = nodes.iter().map(|name| node(name)).collect();
    StartOptions {
        child_mapping: Some([(id(child), nodes)].into_iter().collect()),
        ..StartOptions::default()
    }
}

fn hosts(world: &World, child: &str) -> Vec<String> {
    world
        .live
        .keys()
        .filter(|(name, _)| *name == id(child))
        .map(|(_, at)| at.to_string())
        .collect()
}

fn migrate(child: &str, to: &str, seconds: u64) -> Steer {
    Steer::Migrate { id: id(child), to: node(to), timeout: Duration::from_secs(seconds) }
}

#[test]
fn guided_child_stays_when_target_is_lost() {
    let mut world =
        World::with(&["n1", "n2", "n3"], HubConfig { distribution: Distribution::Guided, ..without_handover() });
    world.start("n1", vec![spec("a")], mapped("a", &["n1"])).unwrap();

    for other in ["n1", "n3"] {
        world.cut.insert((node("n2"), node(other)));
        world.cut.insert((node(other), node("n2")));
    }

    let request = ask(&mut world, "n3", migrate("a", "n2", 10));
    world.run_for(500);
    assert_eq!(hosts(&world, "a"), ["n1"]);

    world.crash("n2");
    world.run_for(12_000);
    assert_eq!(hosts(&world, "a"), ["n1"], "{:?}", world.replies.get(&request));
}

#[test]
fn leave_completes_when_other_node_is_cordoned() {
    for migration in [
        Migration::cold_swap().without_handover(),
        Migration::hot_swap().without_handover(),
        Migration::hot_swap().with_handover(),
    ] {
        let mut world =
            World::with(&["n1", "n2"], HubConfig { migration: migration.clone(), ..HubConfig::new(hub_id()) });
        world.states = Some(Default::default());
        world.start_ok("n1", 10);
        ask(&mut world, "n2", Steer::Cordon);
        world.run_for(1_000);
        world.input("n1", HubInput::Leave);
        world.run_for(120_000);
        assert_eq!(world.hubs["n1"].local_len(), 0, "{migration:?}");
    }
}

#[test]
fn simultaneous_drains_lose_no_child() {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 20);
    for (at, number) in [("n1", 901), ("n2", 902)] {
        let act = Steer::Drain { deadline: Duration::from_secs(5) };
        world.input(at, HubInput::Request { id: RequestId(number), request: Request::Steer { hub: hub_id(), act } });
    }

    world.run();
    world.run_for(10_000);
    assert_eq!(world.live.len(), 20);
}

/// A copy on a leaving node will end, so no other copy may end in its favour.
#[test]
fn draining_node_keeps_copies_when_peer_leaves() {
    for weightless in [false, true] {
        let signal = Signal::None;
        let redundancy = Redundancy::Replication { factor: Factor::ClusterSize, model: Model::ActiveActive, signal };
        let mut world = World::with(&["n1", "n2"], HubConfig { redundancy, ..without_handover() });
        world.start_ok("n1", 20);
        world.run_for(1_000);
        assert_eq!(world.live.len(), 40);

        let act = if weightless {
            Steer::Weight(0)
        } else {
            Steer::Drain { deadline: Duration::from_secs(5) }
        };
        world.input("n1", HubInput::Request { id: RequestId(901), request: Request::Steer { hub: hub_id(), act } });
        world.input("n2", HubInput::Leave);
        world.run_for(10_000);
        assert_eq!((world.count("n1"), world.count("n2")), (20, 0), "weightless: {weightless}");
    }
}

/// Two copies meet after a partition, and all nodes have weight 0. One copy stays and gets the other's state.
#[test]
fn one_duplicate_survives_without_owners() {
    for migration in [Migration::cold_swap().without_handover(), Migration::hot_swap().with_handover()] {
        let mut world =
            World::with(&["n1", "n2"], HubConfig { migration: migration.clone(), ..HubConfig::new(hub_id()) });
        world.states = Some(Default::default());
        world.start_ok("n1", 20);
        world.partition(&["n1"], &["n2"]);
        world.run_for(2_000);
        assert_eq!(world.live.len(), 40);

        ask(&mut world, "n1", Steer::Weight(0));
        ask(&mut world, "n2", Steer::Weight(0));
        world.hooks.clear();
        world.heal();
        world.run_for(10_000);
        assert_eq!(world.live.len(), 20, "{migration:?}");

        let superseded = world
            .hooks
            .iter()
            .filter(|(_, event)| event.key() == "child_superseded")
            .count();
        assert_eq!(superseded, 20, "{migration:?}");
    }
}

/// Each child has a copy on every node. When no node may own children any more, one copy of each child must keep
/// running.
#[test]
fn one_replica_survives_without_owners() {
    let factor = Factor::ClusterSize;
    let signal = Signal::Active;
    for model in [Model::ActivePassive, Model::ActiveActive] {
        let redundancy = Redundancy::Replication { factor, model, signal };
        let mut world = World::with(&["n1", "n2"], HubConfig { redundancy, ..without_handover() });
        world.start_ok("n1", 20);
        assert_eq!(world.live.len(), 40);

        ask(&mut world, "n2", Steer::Weight(0));
        ask(&mut world, "n1", Steer::Drain { deadline: Duration::from_secs(5) });
        world.run_for(10_000);
        assert_eq!(world.live.len(), 20, "{model:?}");

        let superseded = world
            .hooks
            .iter()
            .filter(|(_, event)| event.key() == "child_superseded")
            .count();
        assert_eq!(superseded, 20, "{model:?}");
    }
}

/// A lost `LeaseGrant` must not delay the drain until the next renewal, a third of a lease later.
#[test]
fn lost_lease_grant_barely_delays_drain() {
    let partition = Partition::MajorityQuorum { initial_cluster_size: 1, track_max_size: true };
    let lease = Duration::from_secs(60);
    let config = HubConfig { partition, lease, first_start: true, ..without_handover() };
    let mut world = World::with(&["n1", "n2", "n3"], config);
    world.run_for(2_000);
    world.start_ok("n1", 20);
    assert!(world.count("n3") > 0);

    world.loses = Some(|from, to, body| {
        (from.as_str(), to.as_str()) == ("n2", "n3") && matches!(body, HubMessage::LeaseGrant { .. })
    });
    ask(&mut world, "n3", Steer::Drain { deadline: Duration::from_secs(5) });
    assert!(world.count("n3") > 0, "not all have confirmed that it owns nothing");

    world.loses = None;
    world.run_for(1_000);
    assert_eq!((world.count("n3"), world.live.len()), (0, 20));
}

#[test]
fn copies_skip_all_cordoned_nodes() {
    let mut world = World::with(&["n1", "n2", "n3", "n4"], copies(2, Model::ActiveActive));
    ask(&mut world, "n1", Steer::Cordon);
    ask(&mut world, "n2", Steer::Cordon);
    world.run_for(1_000);
    world.start_ok("n3", 40);
    world.run_for(5_000);

    let counts = ["n1", "n2", "n3", "n4"].map(|name| world.count(name));
    assert_eq!(counts, [0, 0, 40, 40]);
}

#[test]
fn joining_node_rejects_pause() {
    let mut world = World::new(&["n1", "n2"]);
    ask(&mut world, "n1", Steer::Pause);
    ask(&mut world, "n1", Steer::Resume);
    world.run_for(1_000);

    let me = Member { node: node("n3"), boot: Boot(7) };
    let hub = Hub::new(world.config.clone(), me.clone(), false, world.now).unwrap();
    world.hubs.insert(me.node.clone(), hub);
    world.input("n3", HubInput::Tick);

    for other in ["n1", "n2"] {
        let member = world.member(other).unwrap();
        world.input("n3", HubInput::MemberUp(member));
        world.input(other, HubInput::MemberUp(me.clone()));
    }

    let request = Request::Steer { hub: hub_id(), act: Steer::Pause };
    world.input("n3", HubInput::Request { id: RequestId(901), request });
    world.run();
    world.run_for(3_000);
    assert_eq!(world.replies.remove(&RequestId(901)), Some(Reply::Steered(Err(SteerError::Joining(hub_id())))));
    assert!(!world.hubs["n1"].steering().paused);
}

#[test]
fn move_completes_when_target_learns_last() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    let child = (0..)
        .map(|at| format!("x{at}"))
        .find(|name| world.hubs["n1"].owner(&id(name)) == Some(&node("n3")))
        .unwrap();
    world.start("n1", vec![spec(&child)], StartOptions::default()).unwrap();
    world.cut.insert((node("n1"), node("n2")));
    ask(&mut world, "n1", migrate(&child, "n2", 60));

    let mut waited = 0;
    while world.hubs["n2"].owner(&id(&child)) != Some(&node("n2")) && waited < 600 {
        world.run_for(50);
        waited += 1;
    }

    world.cut.clear();
    world.run_for(3_000);
    assert_eq!(hosts(&world, &child), ["n2"]);
}

#[test]
fn pause_applies_under_autonomous_migration() {
    let mut world =
        World::with(&["n1", "n2"], HubConfig { migration: Migration::Autonomous, ..HubConfig::new(hub_id()) });
    world.start_ok("n1", 30);

    let before = world.live.clone();
    ask(&mut world, "n1", Steer::Pause);
    world.run_for(1_000);
    world.join("n3", 1, false);
    world.run_for(3_000);
    assert_eq!(world.live, before);
}

#[test]
fn guided_move_keeps_absent_node_mapped() {
    for factor in [Factor::Copies(3), Factor::ClusterSize] {
        let redundancy = Redundancy::Replication { factor, model: Model::ActiveActive, signal: Signal::None };
        let config = HubConfig { distribution: Distribution::Guided, redundancy, ..without_handover() };
        let mut world = World::with(&["n1", "n2", "n3"], config);
        world.start("n1", vec![spec("a")], mapped("a", &["n1", "n2", "n3"])).unwrap();
        assert_eq!(hosts(&world, "a").len(), 3);

        world.crash("n3");
        world.run_for(1_000);
        ask(&mut world, "n1", migrate("a", "n2", 5));
        world.run_for(1_000);
        world.join("n3", 2, false);
        world.run_for(5_000);
        assert_eq!(hosts(&world, "a"), ["n1", "n2", "n3"]);
    }
}

/// A drain must not stop a guided child (one whose node the caller chose), because its state would be lost. The drain
/// reports the child as remaining.
#[test]
fn guided_child_stays_on_draining_node() {
    let migration = Migration::hot_swap().with_handover();
    let config = HubConfig { distribution: Distribution::Guided, migration, ..HubConfig::new(hub_id()) };
    let mut world = World::with(&["n1", "n2"], config);
    world.states = Some(Default::default());
    world.start("n1", vec![spec("a")], mapped("a", &["n1"])).unwrap();

    let request = ask(&mut world, "n1", Steer::Drain { deadline: Duration::from_secs(5) });
    world.run_for(6_000);
    assert_eq!(hosts(&world, "a"), ["n1"]);
    assert_eq!(world.replies.get(&request), Some(&Reply::Steered(Ok(Steered::Drained(1)))));

    ask(&mut world, "n1", migrate("a", "n2", 5));
    world.run_for(1_000);
    assert_eq!(hosts(&world, "a"), ["n2"]);
}

/// n1 is cordoned and has no copy, and n2 is cordoned and keeps its copy. The copy on n3 fails and must restart there.
#[test]
fn failed_copy_restarts_beside_cordoned_copy() {
    use process_hub_core::driver::ExitReason;

    let mut world = World::with(&["n1", "n2", "n3"], copies(2, Model::ActiveActive));
    let child = (0..)
        .map(|at| format!("x{at}"))
        .find(|name| world.hubs["n1"].owners(&id(name)) == [&node("n1"), &node("n3")])
        .unwrap();
    world.start("n1", vec![spec(&child)], StartOptions::default()).unwrap();
    ask(&mut world, "n1", Steer::Cordon);

    ask(&mut world, "n1", Steer::Drain { deadline: Duration::from_secs(5) });
    world.run_for(2_000);
    ask(&mut world, "n2", Steer::Cordon);
    ask(&mut world, "n1", Steer::Undrain);
    world.run_for(2_000);
    assert_eq!(hosts(&world, &child), ["n2", "n3"]);

    world.exit("n3", &child, ExitReason::Error("broken".into()));
    world.run_for(60_000);
    assert_eq!(hosts(&world, &child), ["n2", "n3"]);
}

/// If the transfer of a state for a merge stalls for two seconds, the state is offered again.
#[test]
fn stalled_merge_is_retried() {
    let mut world = World::with(
        &["n1", "n2"],
        HubConfig { migration: Migration::hot_swap().with_handover(), ..HubConfig::new(hub_id()) },
    );
    world.states = Some(Default::default());
    world.start_ok("n1", 1);
    world.partition(&["n1"], &["n2"]);
    world.run_for(2_000);
    assert_eq!(world.live.len(), 2);

    let large = Bytes::from(vec![7; 3 << 20]);
    for state in world.states.as_mut().unwrap().values_mut() {
        *state = large.clone();
    }

    world.loses = Some(
        |_, _, body| matches!(body, HubMessage::Handover { step: HandoverStep::Chunk { offset, .. }, .. } if *offset >= 1 << 20),
    );
    world.heal();
    world.run_for(3_000);
    assert!(world.received_states.is_empty());

    world.loses = None;
    world.run_for(5_000);
    assert_eq!((world.live.len(), world.received_states.values().sum::<usize>()), (1, 1));
}

/// Pausing rebalancing cancels pending moves, so the new copies that wait to take over (the standbys) must stop.
#[test]
fn pause_stops_unneeded_standbys() {
    let migration = Migration::hot_swap().with_handover();
    let mut world = World::with(&["n1", "n2"], HubConfig { migration, ..HubConfig::new(hub_id()) });
    world.states = Some(Default::default());
    world.start_ok("n1", 20);
    world.failing_snapshots = world.live.keys().map(|(child, _)| child.clone()).collect();
    world.join("n3", 1, false);
    world.run_for(200);
    assert!(world.live.len() > 20);

    ask(&mut world, "n1", Steer::Pause);
    world.run_for(5_000);
    assert_eq!(world.live.len(), 20);
}

/// A member is presumed dead, and returns before its entries are removed from the registry. Its instances must not
/// count as stopped.
#[test]
fn briefly_lost_member_causes_no_duplicates() {
    let partition = Partition::StaticQuorum { quorum_size: 2, startup_confirm: false };
    let mut world = World::with(&["n1", "n2"], HubConfig { partition, first_start: true, ..without_handover() });
    world.start_ok("n1", 6_000);
    world.hangs = world.live.keys().map(|(child, _)| child.clone()).collect();
    world.join("n3", 1, false);
    world.run_for(5_000);
    assert_eq!(world.count("n3"), 0);

    let back = world.member("n1").unwrap();
    world.loses =
        Some(|from, to, body| from.as_str() == "n1" && to.as_str() == "n3" && matches!(body, HubMessage::Batch { .. }));
    world.down("n3", &back);
    world.input("n3", HubInput::MemberUp(back));
    world.run_for(200);
    assert_eq!(world.live.len(), 6_000, "some run twice");
}

/// A completed move must not be undone when the node through which the operator requested it restarts.
#[test]
fn completed_move_survives_operator_node_restart() {
    let config = HubConfig { distribution: Distribution::Guided, ..without_handover() };
    let mut world = World::with(&["n1", "n2", "n3", "n4"], config);
    world.start("n1", vec![spec("a")], mapped("a", &["n4"])).unwrap();
    world.loses = Some(|from, to, body| {
        let gives = matches!(body, HubMessage::Batch { batch, .. } if !batch.assigns.is_empty());
        (from.as_str(), to.as_str()) == ("n3", "n2") && gives
    });
    ask(&mut world, "n3", migrate("a", "n1", 10));
    assert_eq!(hosts(&world, "a"), ["n1"]);

    // The restarted n3 synchronizes with n2, which missed the move. n3's messages reach n1 and n4 only later.
    world.loses = Some(|from, to, body| {
        let asks = matches!(body, HubMessage::Pull { .. } | HubMessage::PullRange { .. });
        let is_batch_of_n3 = from.as_str() == "n3" && matches!(body, HubMessage::Batch { .. });
        ["n1", "n4"].contains(&to.as_str()) && ["n2", "n3"].contains(&from.as_str()) && (asks || is_batch_of_n3)
    });
    world.crash("n3");

    for other in ["n1", "n4"] {
        world.cut.insert((node("n3"), node(other)));
        world.cut.insert((node(other), node("n3")));
    }

    world.join("n3", 2, false);
    world.cut.clear();
    world.run_for(2_000);
    world.loses = None;
    world.run_for(20_000);
    assert_eq!(hosts(&world, "a"), ["n1"]);
}
