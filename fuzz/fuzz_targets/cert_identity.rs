//! Fuzz target for `bodies/cert_identity.rs`, which `cli/tests/cluster/tls.rs` runs as well.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/cert_identity.rs"]
mod body;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
