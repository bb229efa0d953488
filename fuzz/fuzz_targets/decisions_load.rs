//! Fuzz target for `bodies/decisions_load.rs`, which the simulator's tests run as well.

#![no_main]

use fuzz_bodies::decisions_load as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
