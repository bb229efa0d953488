//! Busy children that defer their moves.

use std::time::Duration;

use process_hub_core::internals::HubInput;

use crate::world::build::config;
use crate::world::{World, node};

fn make_all_busy(world: &mut World) {
    for ((_, host), sequence) in world.live.clone() {
        world.input(host.as_str(), HubInput::DeferMove { sequence, limit: Duration::from_secs(3_600) });
        world.run();
    }
}

#[test]
fn duplicate_copy_cannot_defer_its_stop() {
    let mut world = World::with(&["n1", "n2"], config(&[]));
    world.start_ok("n1", 30);
    world.partition(&["n1"], &["n2"]);
    make_all_busy(&mut world);
    world.cut.extend([(node("n2"), node("n3")), (node("n3"), node("n2"))]);
    world.join("n3", 1, false);
    world.partition(&["n1", "n3"], &["n2"]);
    world.run_for(20_000);
    assert_eq!((world.count("n1"), world.count("n2"), world.count("n3")), (30, 30, 0));

    world.heal();
    world.run_for(20_000);
    assert_eq!(world.live.len(), 30);
}
