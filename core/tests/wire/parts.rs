//! A node reassembles a large message from its parts.

use bytes::Bytes;
use process_hub_core::config::{NodeConfig, limits};
use process_hub_core::driver::{Effect, Effects, Input, LinkEvent, Packet};
use process_hub_core::id::Boot;
use process_hub_core::internals::{Message, encode};
use process_hub_core::{Node, Time};

use crate::messages::member;
use crate::world::node;

fn link(is_up: bool) -> Input {
    let member = member("n2");
    let addr = "there".into();
    Input::Link(if is_up {
        LinkEvent::Up { member, addr, dialled: None, known: None }
    } else {
        LinkEvent::Down { member }
    })
}

fn part(offset: usize, bytes: &[u8], is_last: bool) -> Input {
    let part = Message::Part {
        is_state: false,
        offset: offset.try_into().unwrap(),
        bytes: Bytes::copy_from_slice(bytes),
        is_last,
    };
    Input::Message { from: member("n2"), message: Packet(part) }
}

fn encoded(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(message, &mut bytes).unwrap();
    bytes
}

/// The effects of the last of these inputs, on a node that has a link to n2.
fn after(inputs: impl IntoIterator<Item = Input>) -> Vec<Effect> {
    let mut node = Node::new(NodeConfig::new(node("n1"), "here"), Boot(1), 1).unwrap();
    let mut effects = Effects::new();
    for input in [link(true)].into_iter().chain(inputs) {
        effects = Effects::new();
        node.step(Time::ZERO, input, &mut effects);
    }

    effects.drain().collect()
}

#[test]
fn only_complete_messages_are_handled() {
    let ping = encoded(&Message::Ping);
    let first = || part(0, &ping[..1], false);
    let last = || part(1, &ping[1..], true);

    let is_answered =
        |effects: Vec<Effect>| matches!(effects[..], [Effect::Send { message: Packet(Message::Keepalive), .. }]);
    assert!(is_answered(after([first(), last()])));
    assert!(is_answered(after([part(0, b"abandoned", false), first(), last()])));
    assert_eq!(after([last()]), []);
    assert_eq!(after([first(), last(), last()]), []);
    assert_eq!(after([first(), link(false), link(true), last()]), []);
}

#[test]
fn a_state_and_mail_may_be_in_parts_at_once() {
    let ping = encoded(&Message::Ping);
    let state = Message::Part { is_state: true, offset: 0, bytes: "state".into(), is_last: false };
    let state = Input::Message { from: member("n2"), message: Packet(state) };
    let effects = after([part(0, &ping[..1], false), state, part(1, &ping[1..], true)]);
    assert!(matches!(effects[..], [Effect::Send { message: Packet(Message::Keepalive), .. }]));
}

#[test]
fn bad_parts_close_the_link() {
    let nested =
        encoded(&Message::Part { is_state: false, offset: 0, bytes: encoded(&Message::Ping).into(), is_last: true });
    let half = vec![0; limits::FRAME / 2 + 1];
    for (inputs, why) in [
        (vec![part(0, &nested, true)], "a part within a part"),
        (vec![part(0, &half, false), part(half.len(), &half, false)], "exceed the limit"),
        (vec![part(0, &[], true)], "cut short"),
    ] {
        assert!(matches!(&after(inputs)[..], [Effect::Hangup { reason, .. }] if reason.contains(why)), "{why}");
    }
}
