//! Fuzz target for `bodies/ring.rs`, which the core's tests run as well.

#![no_main]

use fuzz_bodies::ring as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
