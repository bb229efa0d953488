//! Fuzz target for `bodies/trace_load.rs`, which the viewer's tests run as well.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/trace_load.rs"]
mod body;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
