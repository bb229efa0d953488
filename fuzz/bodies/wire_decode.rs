//! Fuzzes message decoding. It never panics, and a decoded message round-trips without growing.
//! The decoder that shares a large payload with its frame agrees with the decoder that copies.

use process_hub_core::driver::Packet;
use process_hub_core::internals::{decode, encode, encode_in};
use process_hub_core::wire::{ENCODING, VERSIONS};

/// The smallest payload that shares the memory of its frame.
const LARGE: u32 = 128 << 10;

/// Runs one fuzz input.
pub fn run(bytes: &[u8]) {
    round_trip(bytes);
    large_payload(bytes);
}

/// Inputs are short, so a large payload replaces the input's final payload, or follows an input that has none.
fn large_payload(bytes: &[u8]) {
    let short_length = (0..bytes.len()).find(|at| usize::from(bytes[*at]) == bytes.len() - at - 1);
    let head = &bytes[..short_length.unwrap_or(bytes.len())];
    let frame = [head, &[252], &LARGE.to_le_bytes(), &vec![0; LARGE as usize]].concat();
    assert!(Packet::decode(&frame) == Packet::decode_shared(&frame.into()), "the decoders differ");
}

fn round_trip(bytes: &[u8]) {
    let Ok(message) = decode(bytes) else { return };
    let mut again = Vec::new();
    encode(&message, &mut again).expect("a decoded message encodes");
    assert!(again.len() <= bytes.len() || bytes[0] != ENCODING, "the shortest form is not longer");
    assert_eq!(decode(&again).as_ref(), Ok(&message), "and is the same message");

    let mut fixed = Vec::new();
    encode(&message, &mut fixed).expect("for the second time");
    assert_eq!(fixed, again, "there is one encoding");

    let mut older = Vec::new();
    if encode_in(*VERSIONS.start(), &message, &mut older).is_ok() {
        decode(&older).expect("the form of the older version decodes");
    }
}
