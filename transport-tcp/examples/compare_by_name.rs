//! A custom distribution strategy: every child runs on the node whose name is first, or last, in the alphabet.

use std::sync::Arc;
use std::time::Duration;

use process_hub::core::config::{Distribution, HubConfig};
use process_hub::core::id::{HubId, NodeId};
use process_hub::core::spec::ChildSpec;
use process_hub::core::strategy::{Candidate, Distribute};
use process_hub::{Hub, SpecExt};
use process_hub_tcp::Node;
use process_hub_tcp::kinds::Counter;

/// Chooses owners by node name. The choice depends only on the arguments, so all nodes agree.
#[derive(Clone, Copy)]
enum ByName {
    First,
    Last,
}

impl Distribute for ByName {
    // Two nodes take part in one hub only if their strategies have the same name and version.
    fn name(&self) -> &str {
        match self {
            ByName::First => "by-name-first",
            ByName::Last => "by-name-last",
        }
    }

    fn owners(&self, _child: &ChildSpec, members: &[Candidate], copies: usize) -> Vec<NodeId> {
        // The members come sorted by name.
        let names = members.iter().map(|member| member.node.clone());
        match self {
            ByName::First => names.take(copies).collect(),
            ByName::Last => names.rev().take(copies).collect(),
        }
    }
}

fn config(name: &str, distribution: ByName) -> Result<HubConfig, Box<dyn std::error::Error>> {
    let mut config = HubConfig::new(HubId::new(name)?);
    config.distribution = Distribution::Custom(Arc::new(distribution));
    Ok(config)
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
    let anna = Node::builder("anna").start().await?;
    let zoe = Node::builder("zoe").join([anna.listens_at().as_str()]).start().await?;

    for (name, by_name, expected) in [("first", ByName::First, "anna"), ("last", ByName::Last, "zoe")] {
        let here = anna.hub(config(name, by_name)?).child::<Counter>().start().await?;
        let there = zoe.hub(config(name, by_name)?).child::<Counter>().start().await?;
        until(&here, |hub| hub.members().len() == 2).await;
        until(&there, |hub| hub.members().len() == 2).await;

        let specs = (1..=5)
            .map(|n| ChildSpec::of::<Counter>(format!("c{n}"), None))
            .collect::<Result<Vec<_>, _>>()?;
        let started = here.start_children(specs).await?;
        for (id, pids) in &started.started {
            println!("{name}: {id} runs on {}", pids[0].node);
        }
        assert!(started.nodes().all(|node| node.as_str() == expected));
    }

    // After zoe leaves, anna is both the first and the last node, so it gets all children.
    zoe.try_leave(Duration::from_secs(5)).await?;
    for hub in anna.hubs() {
        until(&hub, |hub| hub.children().local().running().len() == 5).await;
    }
    println!("all ten run on {}", anna.member().node);

    anna.shutdown().await;
    Ok(())
}
