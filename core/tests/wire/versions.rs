//! The protocol versions that a node speaks, and how a hub chooses its version.

use process_hub_core::config::{HubConfig, HubOptions, NodeConfig};
use process_hub_core::driver::{Effect, Effects, Input, Reply, Request};
use process_hub_core::id::{Boot, RequestId};
use process_hub_core::internals::{Message, decode, encode_in};
use process_hub_core::wire::{DecodeError, ENCODING, EncodeError, PROTOCOL, VERSIONS};
use process_hub_core::{Hub, Node, Time};

use crate::world::{World, hub_id, node};

const OLDEST: u16 = *VERSIONS.start();

#[test]
fn no_other_version_is_written() {
    for version in [0, OLDEST - 1, PROTOCOL + 1, PROTOCOL + 256] {
        assert_eq!(encode_in(version, &Message::Keepalive, &mut Vec::new()), Err(EncodeError::Version(version)));
    }
}

#[test]
fn no_other_version_is_read() {
    let versions = u8::try_from(VERSIONS.len()).unwrap();
    for first in [0, ENCODING - versions, ENCODING + 1] {
        assert_eq!(decode(&[first, 0]), Err(DecodeError::Version(first)));
    }
}

/// The previous release's side of a roll: a member of the next release announces a version that this build lacks.
#[test]
fn hub_uses_highest_common_version() {
    let mut world = World::new(&["n1"]);
    world.options.max_protocol = PROTOCOL + 1;
    world.join("next", 1, false);

    let hub = &world.hubs["n1"];
    assert_eq!(hub.protocols(), [(node("n1"), PROTOCOL), (node("next"), PROTOCOL + 1)].into());
    assert_eq!(hub.protocol(), PROTOCOL);
}

#[test]
fn max_protocol_must_be_supported() {
    let mut held = Node::new(NodeConfig::new(node("n1"), "n1:1"), Boot(1), 7).unwrap();
    let mut open = |max_protocol| {
        let mut options = HubOptions::default();
        let mut effects = Effects::new();
        options.max_protocol = max_protocol;

        let request = Request::OpenHub(HubConfig::new(hub_id()).into(), options);
        held.step(Time::ZERO, Input::Request { id: RequestId(1), request }, &mut effects);
        match effects.into_iter().last() {
            Some(Effect::Reply { reply: Reply::Opened(opened), .. }) => opened,
            other => panic!("{other:?}"),
        }
    };

    for version in [OLDEST - 1, PROTOCOL + 1] {
        let refused = open(version).unwrap_err().to_string();
        assert!(
            refused.contains("max_protocol") && refused.contains("speaks protocol versions 10 to 11"),
            "{refused}"
        );
    }
    assert_eq!(open(OLDEST), Ok(()));
    assert_eq!(held.hub(&hub_id()).map(Hub::max_protocol), Some(OLDEST));
}
