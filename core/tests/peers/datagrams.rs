//! Datagrams that the layers above a hub send to each other through it.

use bytes::Bytes;
use process_hub_core::config::limits;
use process_hub_core::driver::{Effect, Effects};
use process_hub_core::internals::{HubInput, HubMessage};

use crate::world::{World, hub_id, node};

fn effects(world: &mut World, at: &str, input: HubInput) -> Vec<Effect> {
    let mut effects = Effects::new();
    world.hubs.get_mut(&node(at)).unwrap().step(world.now, input, &mut effects);
    effects.into_iter().collect()
}

#[test]
fn datagrams_go_only_to_members_and_within_the_size_limit() {
    let mut world = World::new(&["n1", "n2"]);
    for (to, len, sent) in [("n2", limits::PAYLOAD, 1), ("n2", limits::PAYLOAD + 1, 0), ("n3", 1, 0), ("n1", 1, 0)] {
        let input = HubInput::Datagram { to: node(to), payload: vec![0; len].into() };
        assert_eq!(effects(&mut world, "n1", input).len(), sent, "{len} bytes to {to}");
    }
}

#[test]
fn only_datagrams_of_members_are_delivered() {
    let mut world = World::new(&["n1", "n2"]);
    let from = world.member("n1").unwrap();
    let payload = Bytes::from("hi");
    let message = || HubInput::Message { from: from.clone(), body: HubMessage::Datagram { payload: payload.clone() } };
    let delivery = Effect::Datagram { hub: hub_id(), from: node("n1"), payload: payload.clone() };
    assert_eq!(effects(&mut world, "n2", message()), std::slice::from_ref(&delivery));

    world.down("n2", &from);
    assert!(!effects(&mut world, "n2", message()).contains(&delivery));
}
