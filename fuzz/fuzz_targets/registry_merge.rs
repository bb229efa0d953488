//! Fuzz target for `bodies/registry_merge.rs`, which the core's tests run as well.

#![no_main]

use fuzz_bodies::registry_merge as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
