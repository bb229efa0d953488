//! Fuzz target for `bodies/trace_load.rs`, which the viewer's tests run as well.

#![no_main]

use fuzz_bodies::trace_load as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
