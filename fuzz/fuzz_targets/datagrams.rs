//! Fuzz target for `crates/typed/src/streams/fuzz.rs`, which the tests of streams run as well.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    process_hub_typed::fuzz_datagrams(bytes);
});
