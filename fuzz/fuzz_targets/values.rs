//! Fuzz target for `bodies/values.rs`, which the tests of the codec run as well.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/values.rs"]
mod body;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
