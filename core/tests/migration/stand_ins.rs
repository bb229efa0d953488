//! A node stands in for an owner on which a child fails to start.

use std::time::Duration;

use process_hub_core::hashing::{Ring, stable_hash};
use process_hub_core::internals::HubInput;

use crate::world::build::handing_over;
use crate::world::{World, id, node};

/// The owner tries again each second while a member leaves, and the stand-in needs longer than that.
#[test]
fn a_retry_does_not_abort_the_move_to_a_stand_in() {
    let names = ["n1", "n2", "n3"];
    let mut world = World::with(&[], handing_over());
    world.states = Some(Default::default());
    for (at, name) in names.into_iter().enumerate() {
        world.join(name, 1, at == 0);
    }
    world.start_ok("n1", 1);

    let ring = Ring::new(names.map(|name| (node(name), 1)));
    let order: Vec<_> = ring.owners(stable_hash(b"c0"), 3).cloned().collect();
    let [leaver, owner, stand_in] = &order[..] else { panic!("{order:?}") };
    world.failing.insert(owner.clone());
    world.start_duration = Duration::from_secs(3);

    world.input(leaver.as_str(), HubInput::Leave);
    world.run_for(8_000);

    assert!(!world.live.contains_key(&(id("c0"), leaver.clone())), "{:?}", world.live);
    assert!(world.received_states.keys().any(|(at, _)| at == stand_in));
}
