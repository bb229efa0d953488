//! Fuzz target for `bodies/cron_text.rs`, which the tests of durable children run as well.

#![no_main]

use fuzz_bodies::cron_text as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    body::run(bytes);
});
