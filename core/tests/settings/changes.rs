//! The shared settings change while the hub runs.

use std::collections::BTreeMap;

use bytes::Bytes;
use process_hub_core::config::{HubConfig, Migration};
use process_hub_core::driver::Reply;
use process_hub_core::hook::{HookEvent, HookKind};
use process_hub_core::id::{ChildId, Token};
use process_hub_core::internals::{HubInput, HubMessage};
use process_hub_core::spec::Role;
use process_hub_core::status::NotReady;
use process_hub_core::steering::{Hindrance, Steer, SteerError};

use crate::world::build::{config, custom_migration, steer};
use crate::world::{World, node};

pub(super) const NODES: [&str; 3] = ["n1", "n2", "n3"];
pub(super) const COUNT: usize = 30;

/// Three nodes with running children. Each child's state is its own id.
pub(super) fn running(config: HubConfig) -> World {
    let mut world = World::with(&NODES, HubConfig { first_start: true, ..config });
    world.config.first_start = false;
    world.states = Some(BTreeMap::new());
    world.run_for(1_000);
    world.start_ok("n1", COUNT);

    for ((id, _), state) in world.states.iter_mut().flatten() {
        *state = Bytes::from(id.to_string());
    }

    world
}

pub(super) fn assert_states_are_kept(world: &World) {
    for copy in world.live.keys() {
        assert_eq!(world.states.as_ref().unwrap()[copy], copy.0.as_str());
    }
}

pub(super) fn set(world: &mut World, at: &str, name: &str, value: &str) -> Result<(), SteerError> {
    let request = world.request(at, steer(Steer::Set { name: name.into(), value: value.into() }));
    let Some(Reply::Steered(done)) = world.replies.remove(&request) else { panic!("no answer") };
    done.map(drop)
}

pub(super) fn assert_effective(world: &World, config: &HubConfig) {
    for (name, hub) in &world.hubs {
        assert_eq!(hub.settings().effective, config.shared_fields(), "{name}");
        assert_eq!((hub.settings().behind, hub.readiness()), (Vec::new(), Ok(())), "{name}");
    }
}

pub(super) fn restart(world: &mut World, name: &str, config: &HubConfig) {
    let boot = world.member(name).unwrap().boot.0 + 1;
    world.input(name, HubInput::Leave);
    world.run_for(2_000);
    assert!(world.hubs[name].has_left(), "{name}");

    world.crash(name);
    world.config = config.clone();
    world.join(name, boot, false);
    world.run_for(12_000);
    assert_eq!(world.hubs[name].readiness(), Ok(()), "{name}");
}

fn tokens(world: &World) -> BTreeMap<ChildId, Token> {
    let rows = world.hubs.values().next().unwrap().registry().iter();
    rows.map(|(id, row)| (id.clone(), row.placements[0].token.clone())).collect()
}

#[test]
fn rolling_restart_applies_and_reverts_settings() {
    let old = config(&[("migration", "cold:handover")]);
    for change in [
        ("migration", "hot:handover"),
        ("partition", "majority:3"),
        ("partition", "static:2:startup-confirm"),
        ("partition", "dynamic:60"),
        ("synchronization", "gossip:recipients=1"),
        ("distribution", "load-balancer"),
    ] {
        let new = config(&[("migration", "cold:handover"), change]);
        let mut world = running(old.clone());
        for (from, to) in [(&old, &new), (&new, &old)] {
            for name in NODES {
                assert_effective(&world, from);
                let before = tokens(&world);
                restart(&mut world, name, to);
                assert!(tokens(&world).iter().all(|(id, token)| *token >= before[id]), "{change:?}");
            }
            assert_effective(&world, to);

            world.assert_converged(COUNT);
            assert_states_are_kept(&world);
        }
    }
}

#[test]
fn set_changes_all_nodes_without_restarts() {
    let mut world = running(config(&[]));
    let before = world.live.clone();
    let mut wanted = config(&[]);
    for (at, (name, value)) in [
        ("migration", "hot:handover"),
        ("partition", "majority:3"),
        ("lease", "1500ms"),
        ("partition", "static:2:startup_confirm=false"),
        ("synchronization", "gossip"),
        ("distribution", "load-balancer"),
        ("migration", "autonomous"),
        ("partition", "dynamic:60"),
        ("distribution", "consistent-hashing"),
        ("synchronization", "pubsub"),
        ("partition", "divergence"),
    ]
    .into_iter()
    .enumerate()
    {
        world.hooks.clear();
        assert_eq!(set(&mut world, NODES[at % 3], name, value), Ok(()), "{name} {value}");

        wanted.set(name, value).unwrap();
        world.run_for(20_000);
        assert_effective(&world, &wanted);
        assert!(world.hubs.values().all(|hub| hub.settings().waiting.is_empty()));
        assert_eq!(world.hooks_of(HookKind::SettingsChanged).len(), 3, "{name} {value}");
        assert_eq!(world.live, before, "{name} {value}");
        world.assert_converged(COUNT);
    }
}

#[test]
fn sync_interval_survives_strategy_change() {
    let mut world = running(config(&[("synchronization", "pubsub:sync_interval=2s")]));
    set(&mut world, "n1", "synchronization", "gossip").unwrap();
    for hub in world.hubs.values() {
        assert_eq!(hub.config().synchronization.to_string(), "gossip:sync_interval=2s");
    }
}

#[test]
fn the_hook_names_both_values() {
    let mut world = running(config(&[]));
    set(&mut world, "n1", "migration", "hot:handover=false").unwrap();
    let changed = HookEvent::SettingsChanged {
        fields: vec![("migration".into(), "cold:handover=false".into(), "hot:handover=false".into())],
    };
    assert_eq!(world.hooks_on("n2", |event| event.kind() == HookKind::SettingsChanged), [changed]);
}

#[test]
fn copies_and_roles_follow_redundancy() {
    let mut world = running(config(&[]));
    let first = world.live.clone();
    for (value, copies, active) in [
        ("replication:3:active-passive", 3, 1),
        ("replication:2", 2, 2),
        ("replication:2:active-passive", 2, 1),
        ("singularity", 1, 1),
    ] {
        set(&mut world, "n1", "redundancy", value).unwrap();
        world.run_for(2_000);
        for (id, row) in world.hubs["n3"].registry().iter() {
            let serving = row.placements.iter().filter(|copy| copy.role == Role::Active).count();
            assert_eq!((row.placements.len(), serving), (copies, active), "{id} {value}");
        }
        assert!(first.iter().all(|(copy, sequence)| world.live.get(copy) == Some(sequence)), "{value}");
    }
}

#[test]
fn new_quorum_locks_minority_until_removed() {
    let mut world = running(config(&[]));
    set(&mut world, "n1", "partition", "majority:3").unwrap();
    world.run_for(100);
    world.partition(&["n1"], &["n2", "n3"]);
    world.run_for(12_000);
    assert_eq!((world.count("n1"), world.count("n2") + world.count("n3")), (0, COUNT));
    assert_eq!(set(&mut world, "n1", "partition", "divergence"), Err(SteerError::Hindered(Hindrance::Locked)));

    set(&mut world, "n2", "partition", "divergence").unwrap();
    world.heal();
    world.run_for(2_000);
    assert_effective(&world, &config(&[]));
    world.assert_converged(COUNT);
}

#[test]
fn unsuitable_quorum_is_rejected() {
    let mut world = running(config(&[]));
    for (value, why) in [
        ("majority:7", Hindrance::NoQuorum { members: 3, needed: Some(4) }),
        ("static:4:startup_confirm=false", Hindrance::NoQuorum { members: 3, needed: Some(4) }),
        ("static:1:startup_confirm=false", Hindrance::TooManyNames { names: 3, most: 1 }),
    ] {
        assert_eq!(set(&mut world, "n1", "partition", value), Err(SteerError::Hindered(why)));
    }
    world.loses = Some(|_, to, body| to.as_str() == "n4" && !matches!(body, HubMessage::Hello(_)));
    world.join("n4", 1, false);
    let why = Hindrance::TooManyNames { names: 4, most: 3 };
    assert_eq!(
        set(&mut world, "n1", "partition", "static:2:startup_confirm=false"),
        Err(SteerError::Hindered(why)),
        "n4 is joining"
    );
    world.crash("n4");
    world.loses = None;

    // A crashed member still counts towards the number of nodes, because it may be part of a quorum under the old rule.
    set(&mut world, "n1", "partition", "majority:3").unwrap();
    world.join("n4", 2, false);
    world.run_for(12_000);
    world.crash("n4");
    let why = Hindrance::TooManyNames { names: 4, most: 3 };
    assert_eq!(set(&mut world, "n1", "partition", "static:2:startup_confirm=false"), Err(SteerError::Hindered(why)));
}

#[test]
fn invalid_set_suggests_a_remedy() {
    let mut world = running(config(&[("migration", "hot:handover")]));
    for (name, value, words) in [
        ("max_restarts", "5", "restart the nodes with it"),
        ("lease", "5s", "restart the nodes with it"),
        ("migration", "hot:handover=false:retention=1s", "set `hot:handover=false`"),
        ("migration", "warm", "use one of cold, hot, autonomous"),
        ("redundancy", "replication:2", "handover moves the state of one copy"),
        ("colour", "red", "there is no such option"),
    ] {
        let error = set(&mut world, "n1", name, value).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(world.hooks_of(HookKind::SettingsChanged), []);

    set(&mut world, "n1", "partition", "majority:3").unwrap();
    assert!(
        set(&mut world, "n1", "lease", "1ms")
            .unwrap_err()
            .to_string()
            .contains("500ms or more")
    );
}

#[test]
fn isolated_node_does_not_impose_settings() {
    let old = config(&[]);
    let new = config(&[("migration", "hot:handover=false")]);
    let mut world = running(old.clone());
    restart(&mut world, "n1", &new);
    assert_eq!(world.hubs["n1"].settings().hindrance, Some(Hindrance::OtherWishes(vec![node("n2"), node("n3")])));

    world.partition(&["n1"], &["n2", "n3"]);
    world.run_for(10_000);
    assert_eq!(world.hubs["n1"].settings().hindrance, Some(Hindrance::MembersLost(vec![node("n2"), node("n3")])));

    world.heal();
    world.run_for(2_000);
    assert_effective(&world, &old);
    world.assert_converged(COUNT);
}

#[test]
fn lone_starter_adopts_cluster_settings() {
    for (ours, theirs) in [("cold:handover=false", "hot:handover=false"), ("hot:handover=false", "cold:handover=false")]
    {
        let mut world = running(config(&[("migration", ours)]));
        world.config = config(&[("migration", theirs)]);
        world.cut.extend(
            NODES
                .into_iter()
                .flat_map(|other| [(node("n4"), node(other)), (node(other), node("n4"))]),
        );

        world.join("n4", 1, true);
        world.run_for(1_000);
        assert_eq!(world.hubs["n4"].readiness(), Ok(()));

        world.heal();
        world.run_for(20_000);
        assert_effective(&world, &config(&[("migration", ours)]));
        world.assert_converged(COUNT);
    }
}

#[test]
fn misconfigured_node_yields_at_startup() {
    for (name, right, wrong) in [
        ("partition", "majority:3", "majority:7"),
        ("partition", "majority:3", "static:1:startup_confirm=false"),
        ("migration", "cold:handover=false", "hot:handover=false"),
    ] {
        for odd in NODES {
            let mut world = World::new(&[]);
            for node in NODES {
                world.config = config(&[(name, if node == odd { wrong } else { right })]);
                world.join(node, 1, false);
            }
            world.run_for(15_000);
            assert_effective(&world, &config(&[(name, right)]));
        }
    }
}

#[test]
fn earlier_set_keeps_lone_starters_other_wish() {
    let mut world = running(config(&[]));
    set(&mut world, "n1", "migration", "hot:handover=false").unwrap();
    world.config = config(&[("migration", "autonomous")]);
    world.join("n4", 1, true);
    world.run_for(2_000);
    assert_effective(&world, &config(&[("migration", "hot:handover=false")]));
    assert_eq!(world.hubs["n4"].wish().migration, Migration::Autonomous);
}

#[test]
fn placement_waits_until_change_reaches_all() {
    let mut world = running(config(&[]));
    world.loses = Some(|_, to, body| to.as_str() == "n3" && matches!(body, HubMessage::Hello(_)));
    set(&mut world, "n1", "redundancy", "replication:2").unwrap();
    world.run_for(1_000);
    assert_eq!((world.hubs["n1"].settings().behind, world.live.len()), (vec![node("n3")], COUNT));

    world.loses = None;
    world.run_for(2_000);
    assert_effective(&world, &config(&[("redundancy", "replication:2")]));
    assert_eq!(world.live.len(), 2 * COUNT);
}

#[test]
fn custom_strategy_rolls_in_and_is_replaced() {
    let plain = config(&[]);
    let custom = HubConfig { migration: custom_migration(), ..config(&[]) };
    let mut world = running(plain.clone());
    for name in NODES {
        restart(&mut world, name, &custom);
    }
    assert_effective(&world, &custom);

    world.config = plain.clone();
    world.join("n4", 1, false);
    world.run_for(20_000);
    assert_eq!(world.hubs["n4"].readiness(), Err(NotReady::ConfigMismatch));
    set(&mut world, "n1", "migration", "cold:handover=false").unwrap();
    world.run_for(2_000);
    assert_effective(&world, &plain);
    assert!(
        world
            .hubs
            .values()
            .all(|hub| hub.mismatches().is_empty() && hub.wish().migration == Migration::cold_swap().without_handover())
    );
    world.assert_converged(COUNT);
}

#[test]
fn disabling_handover_completes_pending_moves() {
    for from in ["cold:handover", "hot:handover"] {
        for to in ["cold:handover=false", "hot:handover=false", "autonomous"] {
            let mut world = running(config(&[("migration", from)]));
            world.loses = Some(|_, _, body| matches!(body, HubMessage::Handover { .. }));
            world.join("n4", 1, false);
            world.run_for(100);
            assert!(world.hubs["n4"].migrations() > 0);

            set(&mut world, "n1", "migration", to).unwrap();
            world.run_for(3_000);
            world.assert_converged(COUNT);
        }
    }
}
