//! Fuzz target for `bodies/id_list.rs`, which the tests of the program run as well.

#![no_main]

use fuzz_bodies::id_list as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    body::run(bytes);
});
