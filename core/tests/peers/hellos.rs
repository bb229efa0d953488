//! Hellos (the messages with which members introduce themselves) that arrive late.

use process_hub_core::id::RequestId;
use process_hub_core::internals::{Hello, HubInput, HubMessage};
use process_hub_core::steering::Steer;

use crate::world::World;
use crate::world::build::{config, direction, steer};

#[test]
fn late_hello_does_not_undo_rumors() {
    let mut world = World::with(&["n1", "n2", "n3"], config(&[("synchronization", "gossip")]));
    world.start_ok("n1", 30);
    world.held_links.insert(direction("n2", "n1"));
    world.request("n2", steer(Steer::Set { name: "migration".into(), value: "hot:handover=false".into() }));
    let (from, _, body) = world
        .held_messages
        .iter()
        .find(|(.., body)| matches!(body, HubMessage::Hello(_)))
        .cloned()
        .unwrap();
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

#[test]
fn change_after_hello_starts_a_new_batch() {
    let mut world = World::with(&["n1", "n2", "n3"], config(&[("synchronization", "gossip")]));
    world.held_links.insert(direction("n1", "n2"));
    world.request("n1", steer(Steer::Set { name: "migration".into(), value: "hot:handover=false".into() }));
    let hello = |(from, _, body): &(_, _, HubMessage)| match body {
        HubMessage::Hello(hello) => Some((Clone::clone(from), hello.clone())),
        _ => None,
    };
    let (n1, question) = world.held_messages.iter().find_map(hello).unwrap();
    world.release();
    world.run_for(1_000);

    // Cordon, answer a hello and uncordon, all before n2 flushes its next batch.
    let request = |id, act| HubInput::Request { id: RequestId(id), request: steer(act) };
    world.input("n2", request(101, Steer::Cordon));
    world.input(
        "n2",
        HubInput::Message { from: n1, body: HubMessage::Hello(Box::new(Hello { answer: true, ..*question })) },
    );
    world.input("n2", request(102, Steer::Uncordon));
    let late = world.wires.iter().rposition(|message| hello(message).is_some()).unwrap();
    let (from, _, body) = world.wires.remove(late).unwrap();
    world.run_for(200);

    let view = world.hubs["n2"].view_hash();
    world.input("n1", HubInput::Message { from, body });
    assert_eq!(world.hubs["n1"].view_hash(), view);
}
