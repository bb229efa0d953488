//! Fuzz target for the records of durable children. The tests of `crates/durable/src/record` run the same function.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| process_hub_durable::__private::simulation::fuzz_record(bytes));
