//! Fuzz target for `bodies/wire_decode.rs`. It also checks that decoding allocates at most a small multiple of the
//! input size, regardless of the lengths that the input claims.

#![no_main]

use libfuzzer_sys::fuzz_target;
use peak_alloc::PeakAlloc;
use process_hub_core::internals::decode;

#[path = "../bodies/wire_decode.rs"]
mod body;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

/// Bytes that decoding may allocate per input byte. Pairs of empty strings need the most: 48 bytes for 2, and three
/// times that while their list grows.
const EACH: usize = 96;
/// Bytes that decoding may allocate for any input, such as an error message or a list's initial capacity.
const FIXED: usize = 4 << 10;

fuzz_target!(|bytes: &[u8]| {
    ALLOCATOR.reset_peak_usage();
    let before = ALLOCATOR.current_usage();
    drop(decode(bytes));
    let room = ALLOCATOR.peak_usage().saturating_sub(before);
    assert!(room <= FIXED + bytes.len() * EACH, "{room} bytes of room for {} that arrived", bytes.len());
    body::run(bytes);
});
