//! Fuzz target for `bodies/core_sequence.rs`, which the core's tests run as well.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/core_sequence.rs"]
mod body;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
