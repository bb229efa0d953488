//! Fuzz target for `bodies/persist_load.rs`, which `crates/typed/tests/record.rs` runs as well.

#![no_main]

use fuzz_bodies::persist_load as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
