//! The conversions from and to the protocol of the previous release.

use process_hub_core::id::Pid;
use process_hub_core::internals::{HandoverStep, HubMessage, Message, WireTerms, decode, encode_in};

use crate::messages::{one_of_each, spec, terms};

/// The names and bytes in `data/messages-10.txt`, which the previous release has written.
pub(super) fn samples() -> impl Iterator<Item = (&'static str, Vec<u8>)> {
    include_str!("../data/messages-10.txt").lines().map(|line| {
        let (name, hex) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (name, (0..hex.len()).step_by(2).map(byte).collect())
    })
}

fn sample(name: &str) -> Message {
    one_of_each().into_iter().find(|(known, _)| known == name).unwrap().1
}

fn written(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_in(10, message, &mut bytes).unwrap();
    bytes
}

fn bincode(value: impl serde::Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, bincode::config::standard()).unwrap()
}

#[test]
fn the_previous_releases_messages_are_read() {
    for (name, bytes) in samples() {
        let mut read = decode(&bytes).unwrap();
        match &mut read {
            // That hello has only a field that no node reads.
            Message::Hub { body: HubMessage::Hello(hello), .. } => {
                assert_eq!(std::mem::replace(&mut hello.terms, terms()), WireTerms::default());
            }
            // The conversion makes up the id of an offer that has none.
            Message::Hub { body: HubMessage::Handover { step: HandoverStep::Offer(offer), .. }, .. }
                if offer.includes.is_empty() =>
            {
                offer.id = 0;
            }
            _ => {}
        }
        assert_eq!(read, sample(name), "{name}");
    }
}

#[test]
fn every_message_survives_both_conversions() {
    for (name, message) in one_of_each() {
        assert_eq!(decode(&written(&message)), Ok(message), "{name}");
    }
}

#[test]
fn requests_travel_as_calls_to_special_sequence_numbers() {
    let start = bincode((spec("c1", &[1, 2, 3]), std::time::Duration::from_secs(5)));
    let five_seconds = (2_u8, std::time::Duration::from_secs(5));
    let no_kind_or_trace = [0_u8; 2];
    for (name, end) in [
        ("hub.start_once", bincode(("c1", u64::MAX, true, start))),
        (
            "hub.mail.hurry",
            bincode(("c1", 0_u8, 0_u8, [2_u8, 0, 0], no_kind_or_trace, &10_u64.to_le_bytes()[..])),
        ),
        ("hub.cast_to_keeper", bincode(("c1", 0_u8, 1_u8, five_seconds, no_kind_or_trace, "add 3"))),
        ("hub.call_to_service", bincode(("c1", Pid::SERVICES, 0_u8, 0_u8, no_kind_or_trace, "add 3"))),
    ] {
        assert!(written(&sample(name)).ends_with(&end), "{name}");
    }
}

#[test]
fn the_terms_of_a_hello_keep_their_names() {
    let list = [
        ("shared partition", "divergence"),
        ("wished partition", "majority:3"),
        ("order replaces migration", "cold"),
        ("overridden migration", "hot"),
        ("settings generation", "1"),
        ("settings reach", "2"),
        ("settings votes", "3"),
        ("settings version", "4"),
        ("settings seen", "5"),
        ("protocol", "10"),
        ("lone instances", "6"),
        ("settings ordered", "partition"),
    ];
    let list = bincode(&list[..]);
    assert!(written(&sample("hub.hello")).windows(list.len()).any(|window| window == list));
}
