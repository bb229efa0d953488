//! Sends arbitrary calls, queries and deletions to a durable child on a real node. Each is answered, a repeated call has
//! the same outcome, and afterwards the child still works and its record can be read.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use std::time::Duration;

use process_hub_durable::__private::simulation::fuzz_requests;
use process_hub_durable::prelude::*;
use process_hub_durable::store::Sqlite;
use process_hub_typed::{ChildId, Hub, HubConfig, HubId, NodeHandle};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

/// Counts its calls, so a call that runs twice has two different replies.
#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl Durable for Counter {
    const KIND: &'static str = "counter";
    type Message = u8;
    type Query = u8;
    type Reply = u64;
    const IDLE: Duration = Duration::from_secs(1);

    async fn handle(&mut self, _: u8, _: &mut Turn<Self>) -> u64 {
        self.0 += 1;
        self.0
    }

    fn query(&self, _: u8) -> u64 {
        self.0
    }
}

/// One node for all inputs, because its start takes much longer than an input. Each input gets a new child.
pub struct Target {
    hub: Hub,
    inputs: u64,
    _resources: (NodeHandle, TempDir),
}

impl Target {
    pub async fn start() -> Self {
        let node = process_hub_tcp::Node::builder("n1")
            .listen("127.0.0.1:0")
            .start()
            .await
            .unwrap();

        let dir = tempfile::tempdir().unwrap();
        let mut config = HubConfig::new(HubId::new("fuzz").unwrap());
        config.first_start = true;

        let hub = node
            .hub(config)
            .state_store(Sqlite::open(dir.path().join("store.db")))
            .durable::<Counter>();
        Self { hub: hub.start().await.unwrap(), inputs: 0, _resources: (node, dir) }
    }

    /// Checks one fuzz input, and returns how many of its requests had an outcome.
    pub async fn run(&mut self, bytes: &[u8]) -> usize {
        self.inputs += 1;
        let id = ChildId::new(format!("c{}", self.inputs)).unwrap();
        let child = self
            .hub
            .durable_ref::<Counter>(id.as_str())
            .unwrap()
            .with_timeout(Duration::from_secs(60));

        // Unlike the raw requests, this query waits until the child's shard runs.
        assert_eq!(child.query(0).await, Ok(0));

        let done = fuzz_requests(&self.hub, &id, bytes).await;
        if done > 0 {
            let count = child.query(0).await.unwrap();
            assert_eq!(child.call(0).await, Ok(count + 1));
            assert!(self.hub.durables().info(Counter::KIND, id.as_str()).await.unwrap().is_some());
        }

        done
    }
}
