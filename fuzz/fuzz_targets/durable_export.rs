//! Fuzz target for `bodies/durable_export.rs`, which the tests of the program run as well.

#![no_main]

use libfuzzer_sys::fuzz_target;
use process_hub_admin::shared::text as input;

#[path = "../bodies/durable_export.rs"]
mod body;
// The program has no library to link.
#[path = "../../cli/src/client/durable_export/format.rs"]
mod format;

fuzz_target!(|bytes: &[u8]| {
    body::run(bytes);
});
