//! Leases across short cuts of the network.

use process_hub_core::internals::{HubInput, HubMessage};

use super::{founded, locks};
use crate::world::World;
use crate::world::build::direction;

const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

fn all_links() -> impl Iterator<Item = (&'static str, &'static str)> {
    NAMES
        .into_iter()
        .flat_map(|from| NAMES.map(|to| (from, to)))
        .filter(|(from, to)| from != to)
}

fn reconnect(world: &mut World) {
    world.cut.clear();
    for (from, to) in all_links() {
        world.input(from, HubInput::Reachable(world.member(to).unwrap()));
    }
    world.run();
}

/// The network is cut repeatedly, each time at a different point between two lease renewals. Each cut lasts two
/// seconds, plus half a second to reconnect.
#[test]
fn short_cuts_end_no_child() {
    let mut world = founded("majority:5", &NAMES, false);
    let live = world.live.clone();
    let before = locks(&world);

    for pause in (0..=400).step_by(50) {
        world.run_for(500 + pause);
        world.cut = all_links().map(|(from, to)| direction(from, to)).collect();
        world.run_for(2_550);
        reconnect(&mut world);
    }

    world.run_for(1_000);
    assert_eq!((locks(&world), &world.live), (before, &live));
}

/// After a network cut, TCP delivers the delayed lease messages long after newer requests have been sent. The late
/// answers must still renew the lease.
#[test]
fn late_answers_keep_the_lease() {
    let mut world = founded("majority:5", &NAMES, false);
    let live = world.live.clone();
    let before = locks(&world);
    for _ in 0..10 {
        world.held_links = all_links().map(|(from, to)| direction(from, to)).collect();
        world.run_for(1_000);
        // Deliver only the messages held so far. The answers to them are delayed in turn.
        for (from, to, body) in std::mem::take(&mut world.held_messages) {
            world.input(to.node.as_str(), HubInput::Message { from, body });
        }
    }
    assert_eq!((locks(&world), &world.live), (before, &live));
}

#[test]
fn long_cut_still_ends_children_within_the_lease() {
    let mut world = founded("majority:5", &NAMES, false);
    world.cut = all_links().map(|(from, to)| direction(from, to)).collect();
    world.run_for(3_000);
    assert_eq!(world.live.len(), 0);
}

/// A node's lease request may arrive through a relaying node after the sender has released its lease and left. That
/// must not delay the next view.
#[test]
fn late_request_of_a_leaver_delays_no_view() {
    let mut world = founded("majority:5", &NAMES, false);
    world.held_links.insert(direction("n5", "n1"));
    world.run_for(400);

    let asks = |body: &HubMessage| matches!(body, HubMessage::LeaseAsk { .. });
    let (from, _, body) = world.held_messages.iter().find(|(.., body)| asks(body)).cloned().unwrap();
    world.release();
    world.input("n5", HubInput::Leave);
    world.run_for(500);
    assert!(world.hubs.remove("n5").unwrap().has_left());

    world.input("n1", HubInput::Message { from: from.clone(), body });
    for name in &NAMES[..4] {
        world.input(name, HubInput::MemberLeft(from.clone()));
    }
    world.run_for(100);
    assert!(world.hubs.values().all(process_hub_core::Hub::is_settled));
}
