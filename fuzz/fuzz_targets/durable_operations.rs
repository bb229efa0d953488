//! Fuzz target for `bodies/durable_operations.rs`, which the tests of durable children run as well.

#![no_main]

use std::sync::{LazyLock, Mutex};

use fuzz_bodies::durable_operations as body;
use libfuzzer_sys::fuzz_target;
use tokio::runtime::{Builder, Runtime};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Builder::new_current_thread().enable_all().build().unwrap());
static TARGET: LazyLock<Mutex<body::Target>> = LazyLock::new(|| Mutex::new(RUNTIME.block_on(body::Target::start())));

fuzz_target!(|bytes: &[u8]| {
    RUNTIME.block_on(TARGET.lock().unwrap().run(bytes));
});
