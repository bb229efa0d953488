//! Fuzzes message decoding. It never panics, and a decoded message round-trips without growing.

use process_hub_core::internals::{decode, encode};

/// Runs one fuzz input.
pub(crate) fn run(bytes: &[u8]) {
    let Ok(message) = decode(bytes) else { return };
    let mut again = Vec::new();
    encode(&message, &mut again).expect("a decoded message encodes");
    assert!(again.len() <= bytes.len(), "the shortest form is not longer");
    assert_eq!(decode(&again).as_ref(), Ok(&message), "and is the same message");
    let mut fixed = Vec::new();
    encode(&message, &mut fixed).expect("for the second time");
    assert_eq!(fixed, again, "there is one encoding");
}
