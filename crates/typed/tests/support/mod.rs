//! Test helpers: an in-memory network and clusters that run on it, using tokio's clock.

#![allow(dead_code, unreachable_pub, clippy::unwrap_used, reason = "for tests, of which each uses its part")]

pub mod log;
mod memory;
pub mod moves;
pub mod notes;
mod runtime;

use std::time::Duration;

use process_hub_typed::core::config::HubConfig;
use process_hub_typed::core::id::{ChildId, HubId, NodeId};
use process_hub_typed::{Child, ChildError, Context, Cookie, Hub, NodeHandle, NodeOptions};
use serde::{Deserialize, Serialize};

pub use memory::Network;
pub use runtime::TestRuntime;

/// A child that holds a number, and replies with that number and its pid.
#[derive(Debug)]
pub struct Counter(i64);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ask {
    Add(i64),
    Get,
    Panic,
    Where,
}

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = i64;
    type Message = Ask;
    type Reply = (i64, String);

    async fn start(args: i64, _: &mut Context<Self>) -> Result<Self, ChildError> {
        match args {
            i64::MIN => Err(ChildError::new("cannot count from there")),
            start => Ok(Counter(start)),
        }
    }

    async fn handle(&mut self, message: Ask, ctx: &mut Context<Self>) -> (i64, String) {
        match message {
            Ask::Add(n) => self.0 += n,
            Ask::Panic => panic!("asked to"),
            Ask::Get | Ask::Where => {}
        }
        (self.0, ctx.pid().to_string())
    }
}

/// A child whose start takes the given milliseconds, or fails for `None`.
#[derive(Debug)]
pub struct Slow;

impl Child for Slow {
    const KIND: &'static str = "slow";
    type Args = Option<u64>;
    type Message = ();
    type Reply = ();

    async fn start(takes: Option<u64>, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let takes = takes.ok_or_else(|| ChildError::new("never"))?;
        ctx.sleep(Duration::from_millis(takes)).await;
        Ok(Slow)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}
}

pub fn id(name: &str) -> ChildId {
    ChildId::new(name).unwrap()
}

pub fn options(name: &str, join: &[&str]) -> NodeOptions {
    let mut options = NodeOptions::new(NodeId::new(name).unwrap(), name);
    options.join = join.iter().map(|addr| (*addr).into()).collect();
    options.cookies = vec![Cookie::new("a secret that is only for tests").unwrap()];
    options
}

/// Starts a node on `network`. Its name is also its listen address.
pub async fn node(network: &Network, name: &str, join: &[&str]) -> NodeHandle {
    process_hub_typed::start(options(name, join), TestRuntime::current(), network.clone())
        .await
        .unwrap()
}

/// The default configuration of the hub `demo`.
pub fn config() -> HubConfig {
    // A test that needs handover turns it on.
    HubConfig {
        migration: process_hub_typed::Migration::cold_swap().without_handover(),
        ..HubConfig::new(HubId::new("demo").unwrap())
    }
}

/// Opens the hub `demo` on a node, with the kind `Counter`.
pub async fn hub(node: &NodeHandle) -> Hub {
    hub_with(node, config()).await
}

/// Like `hub`, with a custom configuration.
pub async fn hub_with(node: &NodeHandle, config: HubConfig) -> Hub {
    node.hub(config).child::<Counter>().start().await.unwrap()
}

/// Starts the connected nodes `n1`, `n2` ... and opens a hub on each. Returns once every hub lists all nodes as
/// members.
pub async fn cluster(network: &Network, size: usize) -> Vec<(NodeHandle, Hub)> {
    cluster_with(network, size, config()).await
}

/// Like `cluster`, with a custom configuration.
pub async fn cluster_with(network: &Network, size: usize, config: HubConfig) -> Vec<(NodeHandle, Hub)> {
    let mut nodes = Vec::new();
    for number in 1..=size {
        let node = node(network, &format!("n{number}"), &["n1"]).await;
        let hub = hub_with(&node, config.clone()).await;
        nodes.push((node, hub));
    }

    until("all views are complete", || nodes.iter().all(|(_, hub)| hub.members().len() == size)).await;
    nodes
}

/// Starts the nodes `n1`, `n2` ... and opens a hub with the child kind `C` on each. Returns once all hubs are ready.
pub async fn cluster_of<C: Child>(network: &Network, size: usize, config: HubConfig) -> Vec<(NodeHandle, Hub)> {
    let mut nodes = Vec::new();
    for number in 1..=size {
        let node = node(network, &format!("n{number}"), &["n1"]).await;
        let hub = node.hub(config.clone()).child::<C>().start().await.unwrap();
        nodes.push((node, hub));
    }

    until("all are ready", || {
        nodes
            .iter()
            .all(|(_, hub)| hub.readiness().is_ok() && hub.members().len() == size)
    })
    .await;

    nodes
}

/// Waits, in virtual time, until `done`.
pub async fn until(condition: &str, mut done: impl FnMut() -> bool) {
    for _ in 0..60_000 {
        if done() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("waited a minute in vain: {condition}");
}
