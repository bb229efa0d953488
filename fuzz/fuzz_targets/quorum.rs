//! Fuzz target for `bodies/quorum.rs`, which the core's tests run as well.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/quorum.rs"]
mod body;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
