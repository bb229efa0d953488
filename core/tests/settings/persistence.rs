//! Operators' decisions outlast restarts.

use std::time::Duration;

use process_hub_core::config::HubConfig;
use process_hub_core::driver::Reply;
use process_hub_core::internals::HubInput;
use process_hub_core::steering::{Steer, SteerError, Steered};

use super::changes::{COUNT, NODES, assert_effective, assert_states_are_kept, restart, running, set};
use crate::world::build::{config, steer};
use crate::world::{World, node};

const HOT: (&str, &str) = ("migration", "hot:handover");
const GOSSIP: (&str, &str) = ("synchronization", "gossip");

fn with_disks() -> World {
    let mut world = World::new(&[]);
    world.disks = NODES.into_iter().map(|name| (node(name), None)).collect();
    boot(&mut world, &NODES, 1, &config(&[]));
    world
}

fn boot(world: &mut World, names: &[&str], boot: u64, config: &HubConfig) {
    world.config = config.clone();
    for name in names {
        world.join(name, boot, false);
    }
    world.run_for(15_000);
}

fn crash_all(world: &mut World) {
    let names: Vec<_> = world.hubs.keys().cloned().collect();
    for name in &names {
        world.crash(name.as_str());
    }
}

fn restart_all(world: &mut World, number: u64, config: &HubConfig) {
    crash_all(world);
    boot(world, &NODES, number, config);
}

fn roll(world: &mut World, config: &HubConfig) {
    for name in NODES {
        restart(world, name, config);
    }
}

fn command(world: &mut World, at: &str, act: Steer) -> Result<Steered, SteerError> {
    let request = world.request(at, steer(act));
    let Some(Reply::Steered(done)) = world.replies.remove(&request) else { panic!("no answer") };
    done
}

fn unset(world: &mut World, name: &str) -> Result<(), SteerError> {
    command(world, "n1", Steer::Unset { name: name.into() }).map(drop)
}

#[test]
fn an_order_outlasts_rolls_without_disks() {
    let mut world = running(config(&[]));
    set(&mut world, "n1", HOT.0, HOT.1).unwrap();
    set(&mut world, "n2", GOSSIP.0, GOSSIP.1).unwrap();

    for _ in 0..2 {
        roll(&mut world, &config(&[]));
        assert_effective(&world, &config(&[HOT, GOSSIP]));
    }
    world.assert_converged(COUNT);
    assert_states_are_kept(&world);

    let settings = world.hubs["n3"].settings();
    assert_eq!(settings.ordered, [HOT.0, GOSSIP.0]);
    assert_eq!(
        settings.overridden["n1"],
        [(HOT.0.into(), "cold:handover=false".into()), (GOSSIP.0.into(), "pubsub".into())]
    );
    assert!(!settings.is_saved && settings.waiting.is_empty());
}

#[test]
fn an_order_never_turns_handover_off_as_a_side_effect() {
    let mut world = running(config(&[("migration", "cold")]));
    let error = set(&mut world, "n1", "redundancy", "replication:2").unwrap_err().to_string();
    assert!(error.contains("first set migration=cold:handover=false"), "{error}");

    set(&mut world, "n1", "migration", "cold:handover=false").unwrap();
    set(&mut world, "n1", "redundancy", "replication:2").unwrap();
    set(&mut world, "n1", "migration", "hot").unwrap();
    assert_effective(&world, &config(&[("migration", "hot:handover=false"), ("redundancy", "replication:2")]));
    assert!(set(&mut world, "n1", HOT.0, HOT.1).is_err());
}

#[test]
fn a_changed_configuration_ends_an_order() {
    for changed in [HOT, ("migration", "cold:handover")] {
        let mut world = running(config(&[]));
        set(&mut world, "n1", HOT.0, HOT.1).unwrap();
        set(&mut world, "n1", GOSSIP.0, GOSSIP.1).unwrap();
        roll(&mut world, &config(&[changed]));
        assert_effective(&world, &config(&[changed, GOSSIP]));
        assert_eq!(world.hubs["n1"].settings().ordered, [GOSSIP.0]);

        roll(&mut world, &config(&[]));
        assert_effective(&world, &config(&[GOSSIP]));
    }
}

#[test]
fn a_withdrawn_order_returns_to_the_configuration() {
    let mut world = running(config(&[("migration", "hot:handover")]));
    set(&mut world, "n1", "migration", "cold:handover=false").unwrap();
    set(&mut world, "n1", "redundancy", "replication:2").unwrap();

    for (name, words) in [("migration", "withdraw that order first"), ("colour", "not a shared setting")] {
        assert!(unset(&mut world, name).unwrap_err().to_string().contains(words), "{name}");
    }
    for name in ["redundancy", "migration", "migration"] {
        unset(&mut world, name).unwrap();
        world.run_for(2_000);
    }

    assert_effective(&world, &config(&[HOT]));
    assert!(
        world
            .hubs
            .values()
            .all(|hub| hub.settings().ordered.is_empty() && hub.settings().overridden.is_empty())
    );
}

#[test]
fn orders_outlast_a_restart_of_all_nodes() {
    let mut world = with_disks();
    let majority = ("partition", "majority:3");
    let lease = ("lease", "2s");
    for (name, value) in [majority, lease, HOT] {
        set(&mut world, "n1", name, value).unwrap();
        world.run_for(1_000);
    }

    crash_all(&mut world);
    world.join("n2", 2, false);
    assert_eq!(world.hubs["n2"].settings().effective, config(&[majority, lease, HOT]).shared_fields());
    assert!(world.hubs["n2"].is_locked());

    world.disks.insert(node("n3"), None);
    boot(&mut world, &["n3", "n1"], 2, &config(&[]));
    assert_effective(&world, &config(&[majority, lease, HOT]));
}

#[test]
fn a_changed_configuration_applies_at_a_restart_of_all_nodes() {
    let mut world = with_disks();
    set(&mut world, "n1", HOT.0, HOT.1).unwrap();
    set(&mut world, "n1", GOSSIP.0, GOSSIP.1).unwrap();
    crash_all(&mut world);

    let autonomous = ("migration", "autonomous");
    boot(&mut world, &["n1", "n2"], 2, &config(&[autonomous]));
    assert_effective(&world, &config(&[autonomous, GOSSIP]));

    // A node that returns with the earlier configuration and its old disk adopts the settings of the running members.
    boot(&mut world, &["n3"], 2, &config(&[]));
    assert_effective(&world, &config(&[autonomous, GOSSIP]));

    restart_all(&mut world, 3, &config(&[]));
    assert_effective(&world, &config(&[GOSSIP]));
}

#[test]
fn a_lone_node_with_a_disk_does_not_impose_its_configuration() {
    let mut world = with_disks();
    set(&mut world, "n1", HOT.0, HOT.1).unwrap();
    world.crash("n3");
    world.cut.extend(
        ["n1", "n2"]
            .into_iter()
            .flat_map(|other| [(node("n3"), node(other)), (node(other), node("n3"))]),
    );

    boot(&mut world, &["n3"], 2, &config(&[("migration", "autonomous")]));
    assert_eq!(world.hubs["n3"].readiness(), Ok(()));

    world.heal();
    world.run_for(20_000);
    assert_effective(&world, &config(&[HOT]));
}

#[test]
fn an_outdated_disk_brings_back_no_withdrawn_order() {
    let mut world = with_disks();
    set(&mut world, "n1", HOT.0, HOT.1).unwrap();
    world.crash("n3");
    unset(&mut world, HOT.0).unwrap();
    world.run_for(1_000);
    restart_all(&mut world, 2, &config(&[]));
    assert_effective(&world, &config(&[]));
}

#[test]
fn steering_and_its_end_outlast_a_restart() {
    let mut world = with_disks();
    let drain = Steer::Drain { deadline: Duration::from_secs(1) };
    let labels = |names: &[&str]| Steer::Labels(names.iter().collect());
    let done = [Steer::Cordon, drain, Steer::Weight(3), labels(&["ssd"]), Steer::Pause];
    let undone = [Steer::Uncordon, Steer::Undrain, Steer::Weight(1), labels(&[]), Steer::Resume];
    for (number, acts) in [(2, done), (3, undone)] {
        let before = world.hubs["n1"].steering();
        for act in acts {
            command(&mut world, "n2", act).unwrap();
        }

        let steered = world.hubs["n1"].steering();
        assert_ne!(steered, before);
        restart_all(&mut world, number, &config(&[]));
        assert!(world.hubs.values().all(|hub| hub.steering() == steered));
    }
}

#[test]
fn offered_labels_outlast_an_operator_but_no_restart() {
    let mut world = with_disks();
    let labels = |world: &World| -> Vec<String> {
        world.hubs["n1"].steering().nodes[&node("n2")]
            .labels
            .iter()
            .map(ToString::to_string)
            .collect()
    };

    let offer = |label, on| Steer::Offer { labels: [label].into_iter().collect(), on };
    for act in
        [offer("db", true), offer("gpu", true), Steer::Labels(["ssd"].into_iter().collect()), offer("gpu", false)]
    {
        command(&mut world, "n2", act).unwrap();
    }
    assert_eq!(labels(&world), ["db", "ssd"]);

    restart_all(&mut world, 2, &config(&[]));
    assert_eq!(labels(&world), ["ssd"]);
}

#[test]
fn a_pause_is_saved_by_all_members() {
    let mut world = with_disks();
    command(&mut world, "n1", Steer::Pause).unwrap();
    crash_all(&mut world);
    boot(&mut world, &["n3"], 2, &config(&[]));
    assert!(world.hubs["n3"].steering().paused);
}

#[test]
fn a_leave_saves_no_drain() {
    let mut world = with_disks();
    world.start_ok("n1", COUNT);
    command(&mut world, "n2", Steer::Uncordon).unwrap();
    restart(&mut world, "n2", &config(&[]));
    assert!(world.count("n2") > 0);
}

#[test]
fn commands_are_answered_once_they_are_saved() {
    let set = Steer::Set { name: HOT.0.into(), value: HOT.1.into() };
    for act in [Steer::Cordon, Steer::Drain { deadline: Duration::ZERO }, Steer::Weight(2), Steer::Pause, set] {
        let mut world = with_disks();
        world.stuck_disks.insert(node("n1"));
        let request = world.request("n1", steer(act.clone()));

        // A confirmation of a write that was never requested counts for nothing.
        world.input("n1", HubInput::Persisted(u64::MAX));
        world.run_for(4_000);
        assert_eq!(world.replies.get(&request), None, "{act:?}");

        world.run_for(2_000);
        assert_eq!(world.replies[&request], Reply::Steered(Err(SteerError::NotSaved)), "{act:?}");
    }
}
