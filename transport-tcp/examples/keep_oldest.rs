//! A custom partition rule: the side with the oldest member serves, and the other side is locked.
//!
//! The rule needs no cluster size. The drawback is that losing the oldest member locks all other members (they stop
//! serving) until it is back or an operator resets the hub. The rule uses no leases, so both sides may serve until they
//! detect the partition.

use std::sync::Arc;
use std::time::Duration;

use process_hub::core::config::{HubConfig, Partition};
use process_hub::core::id::{HubId, Member};
use process_hub::core::spec::ChildSpec;
use process_hub::core::strategy::Tolerate;
use process_hub::{Hub, SpecExt};
use process_hub_tcp::Node;
use process_hub_tcp::kinds::Counter;

/// Lets a side serve if it has the oldest of all known members.
struct KeepOldest;

impl Tolerate for KeepOldest {
    // Two nodes take part in one hub only if their strategies have the same name and version.
    fn name(&self) -> &str {
        "keep-oldest"
    }

    fn holds(&self, members: &[Member], lost: &[Member]) -> bool {
        let age = |member: &&Member| (member.boot, member.node.clone());
        let here = members.iter().min_by_key(age);
        let there = lost.iter().min_by_key(age);
        match (here, there) {
            (Some(here), Some(there)) => age(&here) < age(&there),
            _ => true,
        }
    }
}

fn config() -> Result<HubConfig, Box<dyn std::error::Error>> {
    let mut config = HubConfig::new(HubId::new("demo")?);
    config.partition = Partition::Custom(Arc::new(KeepOldest));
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
    let old = Node::builder("old").start().await?;
    // Boot numbers come from the clock, so this pause makes the second node younger.
    tokio::time::sleep(Duration::from_millis(20)).await;
    let young = Node::builder("young").join([old.listens_at().as_str()]).start().await?;

    let here = old.hub(config()?).child::<Counter>().start().await?;
    let there = young.hub(config()?).child::<Counter>().start().await?;
    until(&there, |hub| hub.members().len() == 2).await;
    until(&here, |hub| hub.members().len() == 2).await;

    let specs = (1..=5)
        .map(|n| ChildSpec::of::<Counter>(format!("c{n}"), None))
        .collect::<Result<Vec<_>, _>>()?;
    here.start_children(specs).await?;

    // The older node shuts down without leaving the hub, so the younger node locks.
    old.shutdown().await;
    until(&there, Hub::is_locked).await;
    println!("the younger node is locked");
    assert!(there.start_child(ChildSpec::of::<Counter>("c6", None)?).await.is_err());

    young.shutdown().await;
    Ok(())
}
