//! Fuzz target for `bodies/core_cluster.rs`, which the tests of the simulator run as well.

#![no_main]

use fuzz_bodies::core_cluster as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
