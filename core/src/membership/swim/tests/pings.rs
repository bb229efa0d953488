//! Which messages of hubs cause pings and keep-alives in a large cluster.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::cluster::name;
use super::steps::{at, link_knowing_boot, linked_to_n002};
use crate::id::{Boot, HubId, Member};
use crate::membership::swim::keepalive::MAX_KEEPALIVE_LINKS;
use crate::membership::swim::{Fact, FailureDetector};
use crate::wire::protocol::{HubMessage, Message};

fn peer() -> Member {
    Member { node: name(2), boot: Boot(5) }
}

fn of_hub(body: HubMessage) -> Message {
    Message::Hub { hub: HubId::new("hub").unwrap(), body }
}

fn batch() -> Message {
    of_hub(HubMessage::Batch { epoch: 1, number: 0, batch: Arc::default() })
}

fn ack() -> Message {
    of_hub(HubMessage::BatchAck { epoch: 1, number: 0, told: (0, 0) })
}

/// The pings and keep-alives for the peer, from one keep-alive tick at this time.
fn keepalives(detector: &mut FailureDetector, millis: u64) -> Vec<Message> {
    let mut facts = Vec::new();
    detector.now = at(millis);
    detector.keepalive_tick(&mut facts);

    let sent = facts.into_iter().filter_map(|fact| match fact {
        Fact::Send { to, message } if to == peer() => Some(message),
        _ => None,
    });
    sent.collect()
}

/// A node with many links. Both ends of the link to the peer have pinged, and neither waits for a frame.
fn at_rest() -> FailureDetector {
    let mut detector = linked_to_n002();
    for node in 3..=MAX_KEEPALIVE_LINKS + 2 {
        let addr = alloc::format!("host{node}:7400");
        detector.link(at(0), link_knowing_boot(node, 1, &addr, None), &mut Vec::new());
    }

    assert_eq!(keepalives(&mut detector, 0), [Message::Ping]);
    detector.frame_received(at(0), &peer(), &Message::Ping);
    detector.answer_ping(&peer(), &mut Vec::new());
    detector
}

#[test]
fn only_an_unanswered_message_is_owed_a_keepalive() {
    let cases = [(batch(), None, true), (batch(), Some(ack()), false), (ack(), None, false)];
    for (received, answer, is_owed) in cases {
        let mut detector = at_rest();
        detector.frame_received(at(1), &peer(), &received);
        if let Some(answer) = &answer {
            detector.frame_sent(at(1), &peer(), answer);
        }

        let expected = Vec::from_iter(is_owed.then_some(Message::Keepalive));
        assert_eq!(keepalives(&mut detector, 500), expected, "{received:?}, {answer:?}");
    }
}

#[test]
fn only_a_message_that_expects_an_answer_leads_to_a_ping() {
    for (sent, pings) in [(batch(), true), (ack(), false)] {
        let mut detector = at_rest();
        detector.frame_sent(at(1), &peer(), &sent);
        assert_eq!(keepalives(&mut detector, 500), Vec::from_iter(pings.then_some(Message::Ping)), "{sent:?}");
    }
}
