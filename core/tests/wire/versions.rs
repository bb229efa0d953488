//! Compatibility with older protocol versions, and how a hub chooses its version.

use std::sync::Arc;

use process_hub_core::config::{HubConfig, HubOptions, NodeConfig};
use process_hub_core::driver::{Effect, Effects, Input, Reply, Request};
use process_hub_core::id::{Boot, RequestId};
use process_hub_core::internals::{Batch, HubMessage, Message, decode, encode_in};
use process_hub_core::wire::{EncodeError, PROTOCOL, VERSIONS};
use process_hub_core::{Hub, Node, Time};

use crate::messages::{member, one_of_each};
use crate::world::{World, hub_id, node};

const OLDEST: u16 = *VERSIONS.start();

#[test]
fn older_versions_match_released_bytes() {
    check_released(2, include_str!("../../../fuzz/fixtures/encoding-4.txt"));
    check_released(3, include_str!("../../../fuzz/fixtures/encoding-5.txt"));
    check_released(4, include_str!("../../../fuzz/fixtures/encoding-6.txt"));
    check_released(5, include_str!("../../../fuzz/fixtures/encoding-7.txt"));
    check_released(6, include_str!("../../../fuzz/fixtures/encoding-8.txt"));
    check_released(7, include_str!("../../../fuzz/fixtures/encoding-9.txt"));
    check_released(8, include_str!("../../../fuzz/fixtures/encoding-10.txt"));
}

/// Encodes each sample message in protocol `version`, and compares it with `fixture`: the bytes that the last release
/// of that version wrote for each of its message types.
fn check_released(version: u16, fixture: &str) {
    let mut compared = 0;
    let is_converted = |name: &str| {
        version <= 3 && matches!(name, "hub.handover.offer_with_id" | "hub.traced_call" | "ping")
            || version <= 4 && matches!(name, "hub.batch.failing" | "hub.batch.acks")
            || version <= 6 && name.ends_with(".metadata")
            || version <= 7 && name == "hub.call_with_terms"
            || version <= 8 && name == "hub.batch.refusals"
            || version == 2 && name == "hub.batch.unreadable"
    };

    for (name, message) in one_of_each().into_iter().filter(|(name, _)| !is_converted(name)) {
        let mut bytes = Vec::new();
        let written = encode_in(version, &message, &mut bytes);
        let Some(released) = fixture.lines().find_map(|line| line.strip_prefix(&name)?.strip_prefix(' ')) else {
            assert_eq!((written, bytes.len()), (Err(EncodeError::Version(version)), 0), "{name} is new");
            continue;
        };
        assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), released, "{name}");
        assert_eq!(decode(&bytes), Ok(message), "{name}");
        compared += 1;
    }
    assert_eq!(compared, fixture.lines().count());
}

#[test]
fn older_versions_omit_new_fields_of_batches() {
    let batch = |name: &str| match one_of_each().into_iter().find(|(its, _)| its == name) {
        Some((_, Message::Hub { body: HubMessage::Batch { batch, .. }, .. })) => batch,
        other => panic!("{other:?}"),
    };
    let ways = |batch: Arc<Batch>| {
        let direct = HubMessage::Batch { epoch: 1, number: 2, batch: batch.clone() };
        let rumor = HubMessage::Rumor { origin: member("n1"), view: 3, told: [1][..].into(), batch };
        [direct, rumor].into_iter().flat_map(|body| {
            [
                Message::Hub { hub: hub_id(), body: body.clone() },
                Message::Relay { to: member("n2"), hub: hub_id(), body: body.clone() },
                Message::Relayed { origin: member("n1"), hub: hub_id(), body },
            ]
        })
    };

    let cases = [
        (2, "unreadable", "grants"),
        (2, "failing", "grants"),
        (3, "failing", "unreadable"),
        (4, "failing", "unreadable"),
        (6, "metadata", "failing"),
        (8, "refusals", "metadata"),
        (2, "acks", "grants"),
        (4, "acks", "unreadable"),
    ];

    let cases = cases.into_iter().flat_map(|(older, new, old)| {
        let [new, old] = [new, old].map(|name| ways(batch(&format!("hub.batch.{name}"))));
        new.zip(old).map(move |(new, old)| (older, new, old))
    });
    for (older, new, old) in cases {
        let [mut newest, previous] = [PROTOCOL, older].map(|version| {
            let mut bytes = Vec::new();
            encode_in(version, &new, &mut bytes).unwrap();
            bytes
        });
        assert_eq!((decode(&newest), decode(&previous)), (Ok(new), Ok(old)));

        newest[0] = previous[0];
        assert!(
            decode(&newest)
                .unwrap_err()
                .to_string()
                .contains(&format!("protocol version {older} lacks"))
        );
    }
}

#[test]
fn older_versions_omit_state_ids_traces_terms_pings_and_listed_metadata() {
    let named = |name: &str| one_of_each().into_iter().find(|(its, _)| its == name).unwrap().1;
    let mut bytes = Vec::new();
    encode_in(7, &named("hub.call_with_terms"), &mut bytes).unwrap();
    assert_eq!(decode(&bytes), Ok(named("hub.traced_call")));

    for version in [2, 3] {
        for (new, old) in [
            ("hub.handover.offer_with_id", "hub.handover.offer"),
            ("hub.traced_call", "hub.call"),
            ("hub.call_with_terms", "hub.call"),
            ("ping", "keepalive"),
            ("hub.listing.metadata", "hub.listing"),
        ] {
            let mut bytes = Vec::new();
            encode_in(version, &named(new), &mut bytes).unwrap();
            assert_eq!(decode(&bytes), Ok(named(old)));
        }
    }
}

#[test]
fn no_other_version_is_written() {
    for version in [0, OLDEST - 1, PROTOCOL + 1, PROTOCOL + 256] {
        assert_eq!(encode_in(version, &Message::Keepalive, &mut Vec::new()), Err(EncodeError::Version(version)));
    }
}

#[test]
fn hub_uses_highest_common_version() {
    let mut world = World::new(&["n1", "n2"]);
    let used = |world: &World| world.hubs.values().map(Hub::protocol).collect::<Vec<_>>();
    assert_eq!(used(&world), [PROTOCOL; 2]);

    world.max_protocol = OLDEST;
    world.join("n3", 1, false);
    assert_eq!(used(&world), [OLDEST; 3]);
    let spoken = [(node("n1"), PROTOCOL), (node("n2"), PROTOCOL), (node("n3"), OLDEST)];
    assert!(world.hubs.values().all(|hub| hub.protocols() == spoken.clone().into()));

    world.crash("n3");
    assert_eq!(used(&world), [PROTOCOL; 2]);
    world.max_protocol = PROTOCOL;
    world.join("n3", 2, false);
    assert_eq!(used(&world), [PROTOCOL; 3]);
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

    let refused = open(PROTOCOL + 1).unwrap_err().to_string();
    assert!(
        refused.contains("max_protocol") && refused.contains(&format!("versions 2 to {PROTOCOL}")),
        "{refused}"
    );
    assert_eq!(open(OLDEST), Ok(()));
    assert_eq!(held.hub(&hub_id()).map(Hub::max_protocol), Some(OLDEST));
}
