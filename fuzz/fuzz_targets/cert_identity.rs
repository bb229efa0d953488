//! Fuzz target for `bodies/cert_identity.rs`, which the tests of the transport run as well.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/cert_identity.rs"]
mod body;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
