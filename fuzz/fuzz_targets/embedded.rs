//! Fuzz target for `bodies/embedded.rs`, which the tests of `process-hub-embed` run as well.

#![no_main]

use fuzz_bodies::embedded as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
