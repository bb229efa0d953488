//! Fuzz target for `bodies/file_values.rs`, which the tests of the program run as well.

#![no_main]

use fuzz_bodies::file_values as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    body::run(bytes);
});
