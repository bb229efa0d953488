//! A custom migration strategy that chooses by child id whether state is handed over.
//!
//! One node runs twenty children, and a second node joins. The `ledger-…` children keep their count and stay available
//! while they move. The `cache-…` children restart from zero on the new node, which is cheaper.

use std::sync::Arc;

use process_hub::core::config::{HubConfig, Migration};
use process_hub::core::id::{ChildId, HubId, NodeId};
use process_hub::core::spec::ChildSpec;
use process_hub::core::strategy::Migrate;
use process_hub::{Hub, SpecExt};
use process_hub_tcp::Node;
use process_hub_tcp::kinds::{Counter, CounterMessage};

struct CarefulWithSome;

impl Migrate for CarefulWithSome {
    // Two nodes take part in one hub only if their strategies have the same name and version.
    fn name(&self) -> &str {
        "careful-with-some"
    }

    fn way(&self, child: &ChildSpec) -> Migration {
        if child.id.as_str().starts_with("ledger-") {
            Migration::hot_swap()
        } else {
            Migration::cold_swap().without_handover()
        }
    }
}

fn config() -> Result<HubConfig, Box<dyn std::error::Error>> {
    let mut config = HubConfig::new(HubId::new("demo")?);
    config.migration = Migration::Custom(Arc::new(CarefulWithSome));
    Ok(config)
}

/// Waits until a child runs on its owner (the node that the distribution chooses for it), and returns that node. A node
/// that has just joined may not know the child yet.
async fn settled(hub: &Hub, id: &ChildId) -> Result<NodeId, Box<dyn std::error::Error>> {
    let mut events = hub.events();
    loop {
        if let Some(pid) = hub.child(id).pid() {
            let explanation = hub.operator().explain(id).await?;
            if explanation.owners.first() == Some(&pid.node) {
                return Ok(pid.node);
            }
        }
        events.next().await;
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let first = Node::builder("first").start().await?;
    let here = first.hub(config()?).child::<Counter>().start().await?;

    let ids = |kind: &str| {
        (1..=10)
            .map(|n| ChildId::new(format!("{kind}-{n}")))
            .collect::<Result<Vec<_>, _>>()
    };
    let ids = [ids("ledger")?, ids("cache")?].concat();

    let specs = ids
        .iter()
        .map(|id| ChildSpec::of::<Counter>(id.as_str(), None))
        .collect::<Result<Vec<_>, _>>()?;
    here.start_children(specs).await?;
    for id in &ids {
        here.child(id).typed::<Counter>().call(CounterMessage::Add(7)).await?;
    }

    let second = Node::builder("second").join([first.listens_at().as_str()]).start().await?;
    let there = second.hub(config()?).child::<Counter>().start().await?;
    let mut members = there.events();
    while there.members().len() < 2 {
        if members.next().await.is_none() {
            break;
        }
    }

    for id in &ids {
        let host = settled(&there, id).await?;
        let value = there.child(id).typed::<Counter>().call(CounterMessage::Get).await?.value;
        println!("{id} on {host} holds {value}");

        let moved_without = host.as_str() == "second" && id.as_str().starts_with("cache-");
        assert_eq!(value, if moved_without { 0 } else { 7 });
    }

    second.shutdown().await;
    first.shutdown().await;
    Ok(())
}
