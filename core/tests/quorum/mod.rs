//! Which side of a partition serves.

mod admission;
mod cuts;
mod disks;
mod reset;
mod shrinking;
mod startup;

use process_hub_core::hook::HookKind;
use process_hub_core::internals::HubInput;

use crate::world::build::config;
use crate::world::{World, node};

/// A new cluster with 30 children under the partition strategy `rule`. Nodes that join later have `first_start` off.
fn founded(rule: &str, names: &[&str], with_disks: bool) -> World {
    let mut world = World::with(&[], config(&[("partition", rule), ("first_start", "true")]));
    world.disks = names.iter().filter(|_| with_disks).map(|name| (node(name), None)).collect();
    for (at, name) in names.iter().enumerate() {
        world.join(name, 10, at == 0);
    }

    world.config.first_start = false;
    world.run_for(1_000);
    world.start_ok(names[0], 30);
    world
}

/// Makes a node leave gracefully.
fn leave(world: &mut World, name: &str) {
    let gone = world.member(name).unwrap();
    world.input(name, HubInput::Leave);
    world.run_for(500);
    assert!(world.hubs[name].has_left(), "{name}");

    world.hubs.remove(name);
    for other in world.hubs.keys().cloned().collect::<Vec<_>>() {
        world.input(other.as_str(), HubInput::MemberLeft(gone.clone()));
    }
    world.run();
}

/// The nodes that are ready.
fn serving(world: &World) -> Vec<&str> {
    world
        .hubs
        .iter()
        .filter(|(_, hub)| hub.readiness().is_ok())
        .map(|(name, _)| name.as_str())
        .collect()
}

/// How often any node has lost its quorum.
fn locks(world: &World) -> usize {
    world.hooks_of(HookKind::QuorumLost).len()
}
