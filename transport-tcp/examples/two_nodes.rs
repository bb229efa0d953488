//! Two nodes, ten children, a call, and a node that leaves: the first program of the guide.

use process_hub::core::config::HubConfig;
use process_hub::core::id::HubId;
use process_hub::core::spec::ChildSpec;
use process_hub::{Child, ChildError, Context, Hub, SpecExt};
use process_hub_tcp::Node;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A counter that starts at its argument.
struct Counter(i64);

#[derive(Serialize, Deserialize)]
enum Ask {
    Add(i64),
    Get,
}

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = i64;
    type Message = Ask;
    type Reply = i64;

    async fn start(from: i64, _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Counter(from))
    }

    async fn handle(&mut self, message: Ask, _: &mut Context<Self>) -> i64 {
        if let Ask::Add(n) = message {
            self.0 += n;
        }
        self.0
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
    // Both nodes run in one process here. With the default cookie (the cluster's secret), they can only use loopback.
    let n1 = Node::builder("n1").start().await?;
    let n2 = Node::builder("n2").join([n1.listens_at().as_str()]).start().await?;

    let here = n1
        .hub(HubConfig::new(HubId::new("counters")?))
        .child::<Counter>()
        .start()
        .await?;
    let there = n2
        .hub(HubConfig::new(HubId::new("counters")?))
        .child::<Counter>()
        .start()
        .await?;
    until(&here, |hub| hub.members().len() == 2).await;

    // Start ten children. The hub picks a node for each, and every node can find them.
    let specs = (1..=10)
        .map(|n| ChildSpec::of::<Counter>(format!("c{n}"), 0))
        .collect::<Result<Vec<_>, _>>()?;
    let started = here.start_children(specs).await?;
    for (id, pids) in &started.started {
        println!("{id:<4} runs on {}", pids[0].node);
    }

    // Call a child by its id, from either node.
    here.child_ref::<Counter>("c7")?.call(Ask::Add(3)).await?;
    println!("c7 holds {}", there.child_ref::<Counter>("c7")?.call(Ask::Get).await?);

    // A node leaves: its children start again on the other one, since this hub does not hand over state.
    n2.try_leave(Duration::from_secs(5)).await?;
    until(&here, |hub| hub.children().local().running().len() == 10).await;
    println!("all ten run on {}", n1.member().node);

    n1.shutdown().await;
    Ok(())
}
