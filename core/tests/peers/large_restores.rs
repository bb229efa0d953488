//! A hub is restored part by part, while its node handles other inputs.

use std::time::Duration;

use process_hub_core::config::HubConfig;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::Kind;
use process_hub_core::request::StartOptions;
use process_hub_core::saved::SavedPart;
use process_hub_core::spec::ChildSpec;

use crate::world::build::without_handover;
use crate::world::{World, hub_id, id};

const COUNT: usize = 16;

/// Two nodes with a `recovery_grace` of zero, whose children are so large that the saved registry has several parts.
fn running() -> World {
    let config = HubConfig { recovery_grace: Duration::ZERO, ..without_handover() };
    let mut world = World::with(&["n1", "n2"], config);
    let large = |at| ChildSpec::new(id(format!("c{at}")), Kind::new("counter").unwrap(), vec![0; 60 << 10]);
    world
        .start("n1", (0..COUNT).map(large).collect(), StartOptions::default())
        .unwrap();
    world
}

fn save(world: &World, at: &str) -> Vec<SavedPart> {
    let mut saving = world.hubs[at].begin_saving();
    let parts: Vec<SavedPart> = std::iter::from_fn(|| world.hubs[at].save_part(&mut saving)).collect();
    assert!(parts.len() > 2);
    parts
}

fn restore(world: &mut World, part: &SavedPart) -> bool {
    let request = world.request("n1", Request::Restore { hub: hub_id(), part: Box::new(part.clone()) });
    world.replies.remove(&request) == Some(Reply::Restored(Ok(())))
}

/// Restarts n1 as the only node. Returns the world, and the registry parts that n1 saved before the restart.
fn restarted_alone() -> (World, Vec<SavedPart>) {
    let mut world = running();
    let parts = save(&world, "n1");

    for name in ["n1", "n2"] {
        world.crash(name);
    }
    world.join("n1", 2, true);
    (world, parts)
}

#[test]
fn hub_starts_nothing_before_the_last_part() {
    let (mut world, parts) = restarted_alone();
    for part in &parts[..parts.len() - 1] {
        assert!(restore(&mut world, part));
        world.run_for(8_000);
        assert!(world.live.is_empty() && world.hubs["n1"].readiness().is_err());
    }
    assert!(restore(&mut world, &parts[parts.len() - 1]));
    world.assert_converged(COUNT);
}

#[test]
fn stale_member_revives_nothing_during_a_restore() {
    let mut world = running();
    let stopped: Vec<String> = (0..COUNT).step_by(4).map(|at| format!("c{at}")).collect();
    world.partition(&["n1"], &["n2"]);
    world.stop("n1", &stopped.iter().map(String::as_str).collect::<Vec<_>>());

    let parts = save(&world, "n1");
    world.crash("n1");
    world.cut.clear();
    world.steps_left = Some(0);
    world.join("n1", 2, false);
    assert!(restore(&mut world, &parts[0]));

    world.steps_left = None;
    for part in &parts[1..] {
        world.run_for(4_000);
        assert!(restore(&mut world, part));
    }
    world.run_for(100);
    assert_eq!(world.hubs["n1"].view().len(), 2, "the node joins at once");

    world.run_for(20_000);
    world.assert_converged(COUNT - stopped.len());
}

#[test]
fn broken_restore_does_not_hold_the_hub() {
    for is_rejected in [true, false] {
        let (mut world, parts) = restarted_alone();
        assert!(restore(&mut world, &parts[0]));

        if is_rejected {
            assert!(!restore(&mut world, &parts[2]));
        } else {
            world.run_for(10_000);
        }
        world.assert_converged(parts[0].len());
    }
}
