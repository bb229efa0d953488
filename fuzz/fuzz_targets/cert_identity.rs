//! Fuzz target for `bodies/cert_identity.rs`, which `cli/tests/cluster/tls.rs` runs as well.

#![no_main]

use fuzz_bodies::cert_identity as body;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| body::run(bytes));
