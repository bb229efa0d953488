//! Fuzz target for `bodies/id_list.rs`, which the tests of the program run as well.

#![no_main]

use libfuzzer_sys::fuzz_target;
use process_hub_admin::shared::text as input;

#[path = "../bodies/id_list.rs"]
mod body;
// The program has no library to link.
#[path = "../../cli/src/client/durable_data/id_list.rs"]
mod id_list;

fuzz_target!(|bytes: &[u8]| {
    body::run(bytes);
});
