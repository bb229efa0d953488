//! The nodes of a measurement, which communicate over loopback.

use std::time::Duration;

use process_hub::prelude::*;
use process_hub::{HubBuilder, NodeHandle};
use process_hub_tcp::{Node, NodeBuilder};

use super::LIMIT;
use crate::Result;
use crate::process::members;

/// A bulk operation makes requests of this size, one after another.
pub const BATCH: usize = 1_000;
const POLL: Duration = Duration::from_millis(2);

/// The result of a child's callback.
pub type Outcome<T> = std::result::Result<T, ChildError>;
/// Registers the kinds of a measurement.
type Kinds = fn(HubBuilder) -> HubBuilder;

pub struct Cluster {
    pub nodes: Vec<NodeHandle>,
    pub hubs: Vec<Hub>,
}

pub fn node(number: usize) -> NodeBuilder {
    Node::builder(format!("n{number}")).listen("127.0.0.1:0")
}

pub fn config() -> Result<HubConfig> {
    Ok(HubConfig::new("bench".parse()?))
}

impl Cluster {
    /// Starts `count` nodes with default settings and one kind.
    pub async fn of<C: Child>(count: usize) -> Result<Self> {
        Self::new((1..=count).map(node), config()?, HubBuilder::child::<C>).await
    }

    pub async fn new(builders: impl IntoIterator<Item = NodeBuilder>, config: HubConfig, kinds: Kinds) -> Result<Self> {
        let mut nodes: Vec<NodeHandle> = Vec::new();
        let mut hubs = Vec::new();
        for builder in builders {
            let seed = nodes.first().map(|node| node.listens_at().to_string());
            let node = builder.join(seed).start().await?;
            hubs.push(kinds(node.hub(config.clone())).start().await?);
            nodes.push(node);
        }

        for hub in &hubs {
            members(hub, hubs.len()).await?;
        }
        Ok(Self { nodes, hubs })
    }

    /// The hub on the first node, which makes all requests.
    pub fn hub(&self) -> &Hub {
        &self.hubs[0]
    }

    /// Starts children in bulk. Other nodes may not see them yet.
    pub async fn request_starts(&self, specs: Vec<ChildSpec>) -> Result<()> {
        let mut specs = specs.into_iter();
        while !specs.as_slice().is_empty() {
            let result = self.hub().start_children(specs.by_ref().take(BATCH)).timeout(LIMIT).await?;
            assert!(result.errors.is_empty(), "starts have failed: {:?}", result.errors);
        }
        Ok(())
    }

    /// Starts the hub's only children in bulk, and waits until all nodes see them.
    pub async fn start(&self, specs: Vec<ChildSpec>) -> Result<()> {
        let count = specs.len();
        self.request_starts(specs).await?;
        self.sees(count).await;
        Ok(())
    }

    /// Stops all the hub's children in bulk, and waits until no node sees any.
    pub async fn stop(&self, ids: &[ChildId]) -> Result<()> {
        for batch in ids.chunks(BATCH) {
            let result = self.hub().stop_children(batch.iter().cloned()).timeout(LIMIT).await?;
            assert_eq!(result.stopped.len(), batch.len(), "stops have failed: {:?}", result.errors);
        }

        self.sees(0).await;
        Ok(())
    }

    /// Waits until every node sees this many running copies.
    pub async fn sees(&self, copies: usize) {
        for hub in &self.hubs {
            while hub.children().copies_by_node().values().sum::<usize>() != copies {
                tokio::time::sleep(POLL).await;
            }
        }
    }
}
