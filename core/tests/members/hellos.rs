//! Hellos that arrive late.

use process_hub_core::HubInput;
use process_hub_core::message::HubMessage;
use process_hub_core::steering::Steer;

use crate::world::World;
use crate::world::build::{config, steer, way};

#[test]
fn a_hello_that_rumors_have_overtaken_does_not_undo_them() {
    let mut world = World::with(&["n1", "n2", "n3"], config(&[("synchronization", "gossip")]));
    world.start_ok("n1", 30);
    world.waits.insert(way("n2", "n1"));
    world.request("n2", steer(Steer::Set { name: "migration".into(), value: "hot".into() }));
    let (from, _, body) =
        world.on_the_way.iter().find(|(.., body)| matches!(body, HubMessage::Hello(_))).cloned().unwrap();
    world.release();
    world.request("n2", steer(Steer::Cordon));
    world.run_for(200);

    let view = world.hubs["n2"].view_hash();
    world.input("n1", HubInput::Message { from, body });
    assert_eq!(world.hubs["n1"].view_hash(), view);
    world.run_for(20_000);
    assert_eq!(world.starts, 30);
    world.assert_converged(30);
}
