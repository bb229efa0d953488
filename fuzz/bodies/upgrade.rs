//! Checks recorded messages from every version of the wire encoding. This build must either decode a message with its
//! original meaning, or reject its version. Messages spliced from two recorded ones must never cause a panic, and must
//! round-trip if they decode.
//!
//! Add a fixture for each new encoding, and never change an old one. Each line of `fixtures/encoding-N.txt` holds a
//! message's name and its bytes in hex.

use process_hub_core::internals::{decode, encode, encode_in};
use process_hub_core::wire::{DecodeError, ENCODING, PROTOCOL, VERSIONS};

/// Each encoding version so far, with its fixture file.
const FIXTURES: [(u8, &str); 10] = [
    (1, include_str!("../fixtures/encoding-1.txt")),
    (2, include_str!("../fixtures/encoding-2.txt")),
    (3, include_str!("../fixtures/encoding-3.txt")),
    (4, include_str!("../fixtures/encoding-4.txt")),
    (5, include_str!("../fixtures/encoding-5.txt")),
    (6, include_str!("../fixtures/encoding-6.txt")),
    (7, include_str!("../fixtures/encoding-7.txt")),
    (8, include_str!("../fixtures/encoding-8.txt")),
    (9, include_str!("../fixtures/encoding-9.txt")),
    (10, include_str!("../fixtures/encoding-10.txt")),
];

/// All fixture messages, as name, encoding version and bytes.
pub fn fixtures() -> Vec<(&'static str, u8, Vec<u8>)> {
    let lines = FIXTURES
        .iter()
        .flat_map(|(version, text)| text.lines().map(move |line| (*version, line)));
    let parts = lines.filter_map(|(version, line)| line.split_once(' ').map(|(name, hex)| (name, version, hex)));
    parts.map(|(name, version, hex)| (name, version, bytes_of(hex))).collect()
}

fn bytes_of(hex: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
    (0..hex.len() / 2).map(|at| byte(at * 2)).collect()
}

/// Checks that a fixture decodes and re-encodes to the same bytes, or is rejected because its version is too old.
pub fn check(name: &str, version: u8, bytes: &[u8]) {
    assert_eq!(bytes.first(), Some(&version), "{name} starts with its encoding version");
    let protocol = PROTOCOL.saturating_sub(u16::from(ENCODING - version));
    match decode(bytes) {
        Ok(message) => {
            let mut again = Vec::new();
            encode_in(protocol, &message, &mut again).expect("a decoded message encodes");
            assert_eq!(again, bytes, "{name} is written as it was");
        }
        Err(DecodeError::Version(refused)) => assert!(refused == version && !VERSIONS.contains(&protocol), "{name}"),
        Err(error) => panic!("{name} was understood once: {error}"),
    }
}

/// Runs one fuzz input. Two bytes choose two fixtures, the third is the splice offset, and the rest overwrite bytes.
pub fn run(bytes: &[u8]) {
    let all = fixtures();
    let [one, other, at, changes @ ..] = bytes else { return };
    let (name, version, first) = &all[usize::from(*one) % all.len()];
    check(name, *version, first);

    let second = &all[usize::from(*other) % all.len()].2;
    let mut spliced = first[..usize::from(*at).min(first.len())].to_vec();
    spliced.extend(second.get(spliced.len()..).unwrap_or_default());

    for change in changes.chunks_exact(2) {
        let place = usize::from(change[0]) % spliced.len().max(1);
        if let Some(byte) = spliced.get_mut(place) {
            *byte = change[1];
        }
    }

    let Ok(message) = decode(&spliced) else { return };
    let mut again = Vec::new();
    encode(&message, &mut again).expect("a decoded message encodes");
    assert_eq!(decode(&again), Ok(message), "and is the same message");
}
