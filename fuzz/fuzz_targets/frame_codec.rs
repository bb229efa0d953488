//! Fuzz target for `bodies/frame_codec.rs`, which the core's tests run as well.

#![no_main]

use fuzz_bodies::frame_codec as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
