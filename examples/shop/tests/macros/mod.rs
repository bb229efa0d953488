//! The behaviour of the code that the macros write. `crates/macros/tests` has their compile errors.

mod alarms;
mod attributes;
mod durable;
mod gateway;
mod handover;
mod names;
mod ordinary;
mod rejections;

use std::time::Duration;

use process_hub::NodeHandle;
use process_hub::durable::store::Memory;
use process_hub::prelude::*;

/// Long enough for a starved machine.
const TIMEOUT: Duration = Duration::from_secs(600);

async fn start(kinds: fn(HubBuilder) -> HubBuilder) -> (NodeHandle, Hub) {
    start_on(Memory::default(), kinds).await
}

async fn start_on(store: Memory, kinds: fn(HubBuilder) -> HubBuilder) -> (NodeHandle, Hub) {
    let node = Node::builder("n1").listen("127.0.0.1:0").start().await.unwrap();
    let mut config = HubConfig::new("test".parse().unwrap());
    config.first_start = true;
    let hub = kinds(node.hub(config)).state_store(store).start().await.unwrap();
    (node, hub)
}

fn json(value: impl serde::Serialize) -> String {
    serde_json::to_string(&value).unwrap()
}
