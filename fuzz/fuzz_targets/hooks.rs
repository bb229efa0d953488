//! Fuzzes hook handlers. The logic is in `bodies/hooks.rs`, which the driver's tests also run.

#![no_main]

use fuzz_bodies::hooks as body;
use libfuzzer_sys::fuzz_target;
use process_hub_typed::SpecExt;
use process_hub_typed::core::spec::ChildSpec;

#[path = "../../crates/typed/tests/support/mod.rs"]
mod support;

fuzz_target!(|bytes: &[u8]| {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(async {
        let node = support::node(&support::Network::default(), "n1", &[]).await;
        let hub = support::hub(&node).await;
        let child = |name: &str| ChildSpec::of::<support::Counter>(name, 0).expect("a name");
        // libFuzzer treats even a caught panic as a crash, so handlers must not panic here.
        body::run(&hub, bytes, false, child).await;
    });
});
