//! The changes of `docs/children/releases.md`: the verdict of the test, and the same change on running nodes.

mod durable;
mod programs;
mod property;
mod readings;
mod roll;
mod table;
mod values;
mod verdicts;

use std::time::Duration;

use process_hub::prelude::*;
use process_hub::{HubBuilder, NodeHandle};

/// Only a broken test waits this long.
const LONG: Duration = Duration::from_secs(120);

/// The nodes `old` and `new`, linked by TCP.
async fn nodes() -> [NodeHandle; 2] {
    let old = Node::builder("old").listen("127.0.0.1:0").start().await.unwrap();
    let new = Node::builder("new").listen("127.0.0.1:0").join([old.listens_at().as_str()]);
    let new = new.start().await.unwrap();
    [old, new]
}

/// A hub with handover, which the node `old` founds.
fn hub(node: &NodeHandle, name: &str) -> HubBuilder {
    let mut config = HubConfig::new(HubId::new(name).unwrap());
    config.first_start = node.member().node.as_str() == "old";
    config.migration = Migration::hot_swap().with_handover();
    node.hub(config)
}

async fn until(condition: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(tokio::time::timeout(LONG, waiting).await.is_ok(), "timed out until {condition}");
}

/// The node's reports of ignored arguments.
fn ignored_arguments(hub: &Hub) -> Vec<String> {
    use process_hub::Runtime as _;

    let layer = process_hub::__private::layer::Layer::of(hub);
    let symptoms = layer.vitals().symptoms(layer.now()).into_iter();
    symptoms
        .filter(|it| it.check == "arguments_ignored")
        .map(|it| it.message)
        .collect()
}
