//! Fuzz target for `bodies/saved_load.rs`, which the driver's tests run as well.

#![no_main]

use fuzz_bodies::saved_load as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
