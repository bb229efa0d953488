//! Hook events: when each one fires, on which node, how often, and with which data.

use std::time::Duration;

use process_hub_core::config::{HubConfig, Migration, Redundancy};
use process_hub_core::driver::ExitReason;
use process_hub_core::hook::{HookEvent, HookKind, StartedChild, TopologyChange};
use process_hub_core::id::{Boot, Member, NodeId, Pid, Token};
use process_hub_core::internals::HubInput;
use process_hub_core::request::{ChildFailure, StartOptions, Status};

use crate::world::build::custom_migration;
use crate::world::{World, hub_id, id, node, spec};

fn of_kinds(kinds: &[HookKind]) -> impl Fn(&HookEvent) -> bool {
    move |event| kinds.contains(&event.kind())
}

fn member(name: &str, boot: u64) -> Member {
    Member { node: node(name), boot: Boot(boot) }
}

const VIEW: [HookKind; 6] = [
    HookKind::PreNodeJoin,
    HookKind::PostNodeJoin,
    HookKind::PreNodeLeave,
    HookKind::PostNodeLeave,
    HookKind::PreRedistribution,
    HookKind::PostRedistribution,
];

#[test]
fn join_and_loss_fire_hooks_in_order() {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 60);
    world.hooks.clear();
    world.join("n3", 1, false);

    let joined = member("n3", 1);
    let nodes = vec![node("n3")];
    let up = [
        HookEvent::PreNodeJoin { node: joined.clone() },
        HookEvent::PreRedistribution { event: TopologyChange::NodeUp, nodes: nodes.clone() },
        HookEvent::PostRedistribution { event: TopologyChange::NodeUp, nodes: nodes.clone() },
        HookEvent::PostNodeJoin { node: joined.clone() },
    ];

    for name in ["n1", "n2"] {
        assert_eq!(world.hooks_on(name, of_kinds(&VIEW)), up, "{name}");
    }
    world.assert_converged(60);
    world.hooks.clear();
    world.crash("n3");

    let down = [
        HookEvent::PreNodeLeave { node: joined.clone() },
        HookEvent::PreRedistribution { event: TopologyChange::NodeDown, nodes: nodes.clone() },
        HookEvent::PostRedistribution { event: TopologyChange::NodeDown, nodes },
        HookEvent::PostNodeLeave { node: joined },
    ];

    for name in ["n1", "n2"] {
        assert_eq!(world.hooks_on(name, of_kinds(&VIEW)), down, "{name}");
    }
    world.assert_converged(60);
}

/// All `PreChildrenRedistribution` events fire between `PreRedistribution` and `PostRedistribution`.
#[test]
fn redistribution_hooks_enclose_the_moves() {
    let mut world = World::new(&["n1"]);
    world.start_ok("n1", 60);
    world.hooks.clear();
    world.join("n2", 1, false);

    let moves = [HookKind::PreRedistribution, HookKind::PreChildrenRedistribution, HookKind::PostRedistribution];
    let fired = world.hooks_on("n1", of_kinds(&moves));
    let kinds: Vec<_> = fired.iter().map(HookEvent::kind).collect();
    assert_eq!((kinds.first(), kinds.last()), (Some(&moves[0]), Some(&moves[2])));
    assert!(kinds[1..kinds.len() - 1].iter().all(|kind| *kind == moves[1]) && kinds.len() > 2, "{kinds:?}");

    let moved = fired.iter().map(|event| match event {
        HookEvent::PreChildrenRedistribution { event, node: to, children } => {
            assert_eq!((*event, to), (Some(TopologyChange::NodeUp), &node("n2")));
            children.len()
        }
        _ => 0,
    });
    assert_eq!(moved.sum::<usize>(), world.count("n2"));
}

#[test]
fn leaving_node_fires_leave_hooks() {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 20);
    world.hooks.clear();
    world.input("n2", HubInput::Leave);
    world.run();

    let nodes = vec![node("n2")];
    let down = [
        HookEvent::PreNodeLeave { node: member("n2", 1) },
        HookEvent::PreRedistribution { event: TopologyChange::NodeDown, nodes: nodes.clone() },
        HookEvent::PostRedistribution { event: TopologyChange::NodeDown, nodes },
        HookEvent::PostNodeLeave { node: member("n2", 1) },
    ];

    assert_eq!(world.hooks_on("n1", of_kinds(&VIEW)), down);
    assert_eq!(world.count("n1"), 20);
}

/// The node, pid and winning token of the only `ChildSuperseded` event.
fn superseded(world: &World) -> (NodeId, Pid, Option<Token>) {
    match &world.hooks_of(HookKind::ChildSuperseded)[..] {
        [(at, HookEvent::ChildSuperseded { id: child, pid, winner })] => {
            assert_eq!((child.as_str(), &pid.node), ("c0", at));
            (at.clone(), pid.clone(), winner.clone())
        }
        other => panic!("expected one event, on the copy's node: {other:?}"),
    }
}

/// Both sides of a partition run one child. After the heal, the losing copy's node fires `ChildSuperseded` with the
/// winner's token.
#[test]
fn losing_copy_fires_superseded_hook() {
    let mut world = World::new(&["n1", "n2"]);
    world.start_ok("n1", 1);
    world.partition(&["n1"], &["n2"]);

    let before = world.live.clone();
    assert_eq!(before.len(), 2);
    assert_eq!(world.hooks_of(HookKind::ChildSuperseded), []);

    world.heal();
    world.assert_converged(1);
    let (at, pid, winner) = superseded(&world);
    assert_eq!(before.get(&(id("c0"), at.clone())), Some(&pid.sequence));

    let left = &world.hubs[&at].registry().lookup(&id("c0")).unwrap().placements[0];
    assert_ne!(left.pid.node, at);
    assert_eq!(winner.as_ref(), Some(&left.token));
}

/// Both sides of a partition declare the same child. `ChildSuperseded` fires for the copy of the losing declaration.
#[test]
fn losing_declaration_fires_superseded_hook() {
    let mut world = World::new(&["n1", "n2"]);
    world.partition(&["n1"], &["n2"]);
    world.start_ok("n1", 1);
    world.start_ok("n2", 1);

    let before = world.live.clone();
    assert_eq!(before.len(), 2);

    world.heal();
    world.assert_converged(1);
    let (at, pid, _) = superseded(&world);
    assert_eq!(before.get(&(id("c0"), at)), Some(&pid.sequence));
}

/// `ChildStartFailed` fires on the child's node, after `PostChildrenStart`. If no caller waits for the start, the node
/// retries it and fires the hook for each failure.
#[test]
fn start_failure_hook_fires_on_owner() {
    let mut world = World::new(&["n1", "n2"]);
    world.broken.insert(id("bad"));
    let owner = world.hubs[&node("n1")].owner(&id("bad")).unwrap().to_string();
    let other = if owner == "n1" { "n2" } else { "n1" };
    world.hooks.clear();
    let result = world.start(&owner, vec![spec("bad")], StartOptions::default()).unwrap();
    assert_eq!(result.status, Status::Error);
    let failure = ChildFailure::StartFailed("broken".into());
    let failed = HookEvent::ChildStartFailed { id: id("bad"), reason: failure.clone() };
    assert_eq!(result.errors[0].reason, failure);
    let kinds = [HookKind::PreChildrenStart, HookKind::PostChildrenStart, HookKind::ChildStartFailed];
    let fired = world.hooks_on(&owner, of_kinds(&kinds));
    assert_eq!(fired.len(), 3, "{fired:?}");
    assert_eq!(fired[0], HookEvent::PreChildrenStart { children: vec![id("bad")] });
    let HookEvent::PostChildrenStart { children } = &fired[1] else { unreachable!("{fired:?}") };
    assert!(
        matches!(&children[..], [StartedChild { outcome: Err(words), .. }] if words == "broken"),
        "{children:?}"
    );
    assert_eq!(fired[2], failed);
    assert_eq!(world.hooks_on(other, of_kinds(&kinds)), []);

    // A child that has run before stays declared when its restart fails, and is retried.
    world.broken.clear();
    world.start(&owner, vec![spec("bad")], StartOptions::default()).unwrap();
    world.broken.insert(id("bad"));
    world.hooks.clear();
    world.exit(&owner, "bad", ExitReason::Normal);
    world.run_for(500);
    let again = world.hooks_on(&owner, of_kinds(&[HookKind::ChildStartFailed]));
    assert!(again.len() > 1 && again.iter().all(|event| *event == failed), "{again:?}");
    world.broken.clear();
    world.run_for(5_000);
    world.assert_converged(1);
}

/// With two restarts allowed per window, the third failure fires `RestartIntensityReached` once and delays the restart.
#[test]
fn restart_intensity_fires_once_and_delays() {
    let mut config = HubConfig::new(hub_id());
    config.max_restarts = 2;
    config.restart_window = Duration::from_secs(4);
    let mut world = World::with(&["n1", "n2"], config);
    world.start_ok("n1", 1);

    let host = world.live.keys().next().unwrap().1.to_string();
    let fail = |world: &mut World| {
        world.exit(&host, "c0", ExitReason::Error("boom".into()));
        world.run_for(200);
    };
    for _ in 0..2 {
        fail(&mut world);
        assert_eq!((world.hooks_of(HookKind::RestartIntensityReached), world.live.len()), (vec![], 1));
    }

    fail(&mut world);
    let reached = vec![(node(&host), HookEvent::RestartIntensityReached { id: id("c0") })];
    assert_eq!((world.hooks_of(HookKind::RestartIntensityReached), world.live.len()), (reached.clone(), 0));

    world.run_for(4_000);
    assert_eq!(world.hooks_of(HookKind::RestartIntensityReached), reached);
    world.assert_converged(1);
}

/// Two nodes with incompatible settings each report the other node and the differing fields once.
#[test]
fn config_mismatch_hook_fires_once() {
    let mut world = World::with(&["n1"], HubConfig { migration: custom_migration(), ..HubConfig::new(hub_id()) });
    world.config.migration = Migration::hot_swap().without_handover();
    world.config.redundancy = Redundancy::replication(3);
    world.config.max_restarts = 7;
    world.join("n2", 1, false);
    world.run_for(30_000);

    let fields = |ours: [&str; 2], theirs: [&str; 2]| {
        ["redundancy", "migration"]
            .into_iter()
            .enumerate()
            .map(|(at, name)| (name.into(), ours[at].into(), theirs[at].into()))
            .collect::<Vec<_>>()
    };

    let one = ["singularity", "custom own v1"];
    let other = ["replication:3", "hot:handover=false"];
    let expected = vec![
        (node("n1"), HookEvent::ConfigMismatch { node: member("n2", 1), fields: fields(one, other) }),
        (node("n2"), HookEvent::ConfigMismatch { node: member("n1", 1), fields: fields(other, one) }),
    ];
    let mut fired = world.hooks_of(HookKind::ConfigMismatch);
    fired.sort_by(|a, b| a.0.cmp(&b.0));
    assert_eq!(fired, expected);
    assert!(world.hubs.values().all(|hub| hub.view().len() == 1), "it is kept out of the view");
}
