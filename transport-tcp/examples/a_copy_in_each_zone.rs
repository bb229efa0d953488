//! Custom redundancy and distribution strategies that together run three copies of each child, each in
//! a different zone.
//!
//! The redundancy decides how many copies run, and the distribution decides where. The hub then keeps those copies
//! running, one of them active, as nodes come and go.

use std::collections::BTreeSet;
use std::sync::Arc;

use process_hub::core::config::{Distribution, HubConfig, Model, Redundancy};
use process_hub::core::hashing::stable_hash;
use process_hub::core::id::{HubId, NodeId};
use process_hub::core::spec::ChildSpec;
use process_hub::core::strategy::{Candidate, Distribute, Replicate};
use process_hub::{Hub, SpecExt};
use process_hub_tcp::Node;
use process_hub_tcp::kinds::Counter;

/// Runs three copies of each child, or one per node if there are fewer than three nodes. One of the copies serves.
struct ThreeCopies;

impl Replicate for ThreeCopies {
    // Two nodes take part in one hub only if their strategies have the same name and version.
    fn name(&self) -> &str {
        "three-copies"
    }

    fn copies(&self, members: usize) -> usize {
        members.min(3)
    }

    fn model(&self) -> Model {
        Model::ActivePassive
    }
}

/// Ranks the nodes differently for each child, and prefers zones that have no copy yet.
struct EachInAnotherZone;

impl EachInAnotherZone {
    /// Reads a node's zone from its `zone=` label.
    fn zone(member: &Candidate) -> &str {
        member.labels.iter().find_map(|label| label.strip_prefix("zone=")).unwrap_or("")
    }
}

impl Distribute for EachInAnotherZone {
    fn name(&self) -> &str {
        "each-in-another-zone"
    }

    fn owners(&self, child: &ChildSpec, members: &[Candidate], copies: usize) -> Vec<NodeId> {
        // Every node must compute the same order, so use a stable hash of the names only.
        let mut ranked: Vec<&Candidate> = members.iter().collect();
        ranked.sort_by_key(|member| stable_hash(format!("{}@{}", child.id, member.node).as_bytes()));

        // The best node of each zone comes first. The other nodes get copies only if there are too few zones.
        let mut zones = BTreeSet::new();
        let (first, rest): (Vec<_>, Vec<_>) = ranked.into_iter().partition(|member| zones.insert(Self::zone(member)));
        first
            .into_iter()
            .chain(rest)
            .take(copies)
            .map(|member| member.node.clone())
            .collect()
    }
}

/// Waits until `holds` is true for the hub. Checks again after each event, since every change emits one.
async fn until(hub: &Hub, holds: impl Fn(&Hub) -> bool) {
    let mut events = hub.events();
    while !holds(hub) {
        if events.next().await.is_none() {
            break;
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut nodes = Vec::new();
    let mut hubs = Vec::new();
    let mut first: Option<String> = None;
    for (name, zone) in [("a1", "a"), ("a2", "a"), ("b1", "b"), ("b2", "b"), ("c1", "c")] {
        let node = Node::builder(name)
            .labels([format!("zone={zone}")])
            .join(first.clone())
            .start()
            .await?;
        first.get_or_insert(node.listens_at().to_string());

        let mut config = HubConfig::new(HubId::new("demo")?);
        config.redundancy = Redundancy::Custom(Arc::new(ThreeCopies));
        config.distribution = Distribution::Custom(Arc::new(EachInAnotherZone));
        hubs.push(node.hub(config).child::<Counter>().start().await?);
        nodes.push(node);
    }

    for hub in &hubs {
        until(hub, |hub| hub.members().len() == 5).await;
    }

    let specs = (1..=6)
        .map(|n| ChildSpec::of::<Counter>(format!("c{n}"), None))
        .collect::<Result<Vec<_>, _>>()?;
    let result = hubs[0].start_children(specs).await?;
    for (id, pids) in result.started {
        // In this example, a node's name begins with its zone.
        let zones: BTreeSet<&str> = pids.iter().map(|pid| &pid.node.as_str()[..1]).collect();
        println!("{id} runs in zones {zones:?}");
        assert_eq!(zones.len(), 3, "{pids:?}");
    }

    for node in nodes {
        node.shutdown().await;
    }

    Ok(())
}
