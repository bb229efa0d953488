//! A member's mark lies behind its mail in the buffers of a slow network, where no lane overtakes it.

use process_hub_core::config::{HubConfig, NodeConfig};
use process_hub_core::driver::{Effects, Input, LinkEvent, Packet, Request};
use process_hub_core::id::{Boot, HubId, Member, NodeId, RequestId};
use process_hub_core::internals::{HubMessage, Message};
use process_hub_core::status::Phase;
use process_hub_core::wire::PROTOCOL;
use process_hub_core::{Node, Time};

use super::hostile::hello;

/// Whether a member without a mark is in the view after eight seconds, in which it keeps sending only `message`.
fn stays(message: impl Fn(&HubId) -> Message) -> bool {
    let hub = HubId::new("h").unwrap();
    let config = HubConfig::new(hub.clone());
    let peer = Member { node: NodeId::new("n2").unwrap(), boot: Boot(1) };
    let mut node = Node::new(NodeConfig::new(NodeId::new("n1").unwrap(), "n1"), Boot(1), 1).unwrap();
    let mut handle = |millis, input| node.step(Time::from_millis(millis), input, &mut Effects::new());
    let from_peer = |message| Input::Message { from: peer.clone(), message: Packet(message) };

    let mut hello = hello(&config, Phase::Ready);
    hello.terms.protocol = PROTOCOL;
    handle(1, Input::Request { id: RequestId(1), request: Request::open_hub(config) });
    handle(
        1,
        Input::Link(LinkEvent::Up { member: peer.clone(), addr: "n2".into(), dialled: None, known: None }),
    );
    handle(1, from_peer(Message::Hub { hub: hub.clone(), body: HubMessage::Hello(Box::new(hello)) }));

    for millis in (50..8_000).step_by(50) {
        handle(millis, from_peer(message(&hub)));
        handle(millis, Input::Tick);
    }
    node.hub(&hub).unwrap().view().contains(&peer)
}

#[test]
fn a_member_stays_while_its_mail_arrives() {
    let reply = |hub: &HubId| Message::Hub {
        hub: hub.clone(),
        body: HubMessage::CallReply { number: 1, reply: Ok(bytes::Bytes::new()) },
    };
    assert!(stays(reply));
    assert!(!stays(|_| Message::Keepalive));
}
