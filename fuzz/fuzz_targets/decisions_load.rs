//! Fuzz target for `bodies/decisions_load.rs`, which the simulator's tests run as well.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/decisions_load.rs"]
mod body;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
