//! Fuzz target for `bodies/persist_load.rs`, which `driver/tests/record.rs` runs as well.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/persist_load.rs"]
mod body;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
