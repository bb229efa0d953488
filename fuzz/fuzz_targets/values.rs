//! Fuzz target for `bodies/values.rs`, which the tests of the codec run as well.

#![no_main]

use fuzz_bodies::values as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
