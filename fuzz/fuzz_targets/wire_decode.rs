//! Fuzz target for `bodies/wire_decode.rs`. It also checks that decoding allocates at most a small multiple of the
//! input size, regardless of the lengths that the input claims.

#![no_main]

use fuzz_bodies::wire_decode as body;
use libfuzzer_sys::fuzz_target;
use peak_alloc::PeakAlloc;
use process_hub_core::internals::decode;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

/// How many bytes decoding may allocate per input byte. The worst case is a list of pairs of empty strings: each pair
/// takes 2 input bytes and 48 bytes of memory, and three times as much memory while the list grows.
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
