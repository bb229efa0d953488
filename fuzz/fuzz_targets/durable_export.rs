//! Fuzz target for `bodies/durable_export.rs`, which the tests of the program run as well.

#![no_main]

use fuzz_bodies::durable_export as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    body::run(bytes);
});
