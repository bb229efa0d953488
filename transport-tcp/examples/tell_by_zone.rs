//! A custom synchronization strategy: each change is sent once to every other zone, and forwarded within that zone.
//!
//! The example runs six nodes in two zones. With `PubSub`, a change would cross the slow, expensive link between the
//! zones once for each node in the other zone.

use std::collections::BTreeMap;
use std::sync::Arc;

use process_hub::core::config::{HubConfig, Synchronization};
use process_hub::core::id::{HubId, NodeId};
use process_hub::core::spec::ChildSpec;
use process_hub::core::strategy::{Candidate, Synchronize};
use process_hub::{Hub, SpecExt};
use process_hub_tcp::Node;
use process_hub_tcp::kinds::Counter;

/// The name and the zone of each node.
const NODES: [(&str, &str); 6] =
    [("a1", "east"), ("a2", "east"), ("a3", "east"), ("b1", "west"), ("b2", "west"), ("b3", "west")];
const CHILDREN: usize = 60;

/// Sends a change to all nodes of the local zone, and to one node of each other zone. Zones come from `zone=` labels.
struct ByZone;

fn zone(member: &Candidate) -> &str {
    member.labels.iter().find_map(|label| label.strip_prefix("zone=")).unwrap_or("")
}

impl Synchronize for ByZone {
    // Two nodes take part in one hub only if their strategies have the same name and version.
    fn name(&self) -> &str {
        "by-zone"
    }

    fn recipients(&self, teller: &Candidate, change: u64, open: &[Candidate]) -> Vec<NodeId> {
        let mut zones: BTreeMap<&str, Vec<&Candidate>> = BTreeMap::new();
        for member in open {
            zones.entry(zone(member)).or_default().push(member);
        }

        let chosen = zones.into_iter().flat_map(|(name, members)| {
            if name == zone(teller) {
                members
            } else {
                // Pick one node to forward the change within its zone. Rotate the choice to share the load.
                vec![members[change as usize % members.len()]]
            }
        });
        chosen.map(|member| member.node.clone()).collect()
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
    for (name, zone) in NODES {
        let node = Node::builder(name)
            .labels([format!("zone={zone}")])
            .join(first.clone())
            .start()
            .await?;
        first.get_or_insert(node.listens_at().to_string());

        let mut config = HubConfig::new(HubId::new("demo")?);
        config.synchronization = Synchronization::Custom(Arc::new(ByZone));
        hubs.push(node.hub(config).child::<Counter>().start().await?);
        nodes.push(node);
    }

    for hub in &hubs {
        until(hub, |hub| hub.members().len() == NODES.len()).await;
    }

    let specs = (1..=CHILDREN)
        .map(|n| ChildSpec::of::<Counter>(format!("c{n}"), None))
        .collect::<Result<Vec<_>, _>>()?;
    hubs[0].start_children(specs).await?;

    for hub in &hubs {
        until(hub, |hub| {
            hub.children().count() == CHILDREN && hub.children().copies_by_node().values().sum::<usize>() == CHILDREN
        })
        .await;
        println!("{} knows where all {CHILDREN} run", hub.member().node);
    }

    for node in nodes {
        node.shutdown().await;
    }

    Ok(())
}
