//! Scenarios that trigger defects in the original ProcessHub. `simtests/CONFORMANCE.md` lists the defects by number.

use std::time::Duration;

use process_hub_typed::core::config::{HubConfig, Synchronization};
use process_hub_typed::core::hook::HookEvent;
use process_hub_typed::core::id::{ChildId, NodeId};
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::{Events, Hub, HubEvent, NodeHandle, SpecExt};

use crate::support::{Counter, Network, Slow, cluster_with, config, node, until};

fn all(hub: &Hub) -> usize {
    hub.children().running().len()
}

/// Defect 2: the only node that runs a child is lost. Then the node that takes the child over is lost too, before it
/// has announced the new instance.
#[tokio::test(start_paused = true)]
async fn children_survive_losing_two_owners() {
    let network = Network::default();
    let mut nodes: Vec<(NodeHandle, Hub)> = Vec::new();
    for number in 1..=4 {
        let node = node(&network, &format!("n{number}"), &["n1"]).await;
        let hub = node.hub(config()).child::<Slow>().start().await.unwrap();
        nodes.push((node, hub));
    }

    until("the views are complete", || nodes.iter().all(|(_, hub)| hub.members().len() == 4)).await;
    let first = &nodes[0].1;
    let children: Vec<_> = (0..60)
        .map(|n| ChildSpec::of::<Slow>(format!("c{n}"), Some(2_000)).unwrap())
        .collect();
    assert_eq!(first.start_children(children).await.unwrap().errors(), []);

    let of = |hub: &Hub, node: &str| -> Vec<ChildId> {
        let list = hub.children().running();
        list.into_iter()
            .filter(|(_, pids)| pids[0].node.as_str() == node)
            .map(|(child, _)| child)
            .collect()
    };
    let lost = of(first, "n4");
    assert!(lost.len() > 5, "{}", lost.len());

    nodes[3].0.shutdown().await;
    until("its loss is known", || nodes[..3].iter().all(|(_, hub)| hub.members().len() == 3)).await;

    // n3 now owns some of the lost children and is still starting them, so no other node knows of an instance.
    let third = NodeId::new("n3").unwrap();
    let mut between = 0;
    for child in &lost {
        let why = first.operator().explain(child).await.unwrap();
        between += usize::from(why.owners == [third.clone()] && first.child(child).pids().is_empty());
    }
    assert!(between > 1, "{between} of {}", lost.len());

    nodes[2].0.shutdown().await;
    let left = &nodes[..2];
    until("the two that are left run all", || {
        left.iter()
            .all(|(_, hub)| all(hub) == 60 && of(hub, "n3").is_empty() && of(hub, "n4").is_empty())
    })
    .await;

    assert_eq!(
        left.iter()
            .map(|(_, hub)| hub.children().local().running().len())
            .sum::<usize>(),
        60
    );
}

/// Defect 8: sync data that a node sent before it started a child arrives after that start.
#[tokio::test(start_paused = true)]
async fn stale_syncs_remove_no_newer_children() {
    let network = Network::slow(Duration::from_millis(30));
    let synchronization = Synchronization::PubSub { sync_interval: Duration::from_millis(5) };
    let nodes = cluster_with(&network, 3, HubConfig { synchronization, ..config() }).await;
    let mut events: Vec<_> = nodes.iter().map(|(_, hub)| hub.events()).collect();
    let mut most = [0; 3];

    // Nodes synchronize by comparing their registries range by range. Start so many children at a time that every range
    // contains a child that the other node has not received yet.
    for batch in 0..40 {
        let children = (0..25).map(|n| ChildSpec::of::<Counter>(format!("c{batch}-{n}"), n).unwrap());
        nodes[batch % 3].1.start_children(children).initiate().await.unwrap();
        for _ in 0..7 {
            tokio::time::sleep(Duration::from_millis(1)).await;
            for ((_, hub), most) in nodes.iter().zip(&mut most) {
                assert!(hub.children().count() >= *most, "{} of {most} children are left", hub.children().count());
                *most = hub.children().count();
            }
        }
        events.iter_mut().for_each(nothing_is_lost);
    }

    until("all see all", || nodes.iter().all(|(_, hub)| all(hub) == 1_000)).await;
    events.iter_mut().for_each(nothing_is_lost);

    // Shut down n3. If a stale sync had removed one of its children from another node's registry, that child would now
    // be lost.
    nodes[2].0.shutdown().await;
    let on_third = |hub: &Hub| hub.children().running().iter().any(|(_, pids)| pids[0].node.as_str() == "n3");
    until("the others run all", || nodes[..2].iter().all(|(_, hub)| all(hub) == 1_000 && !on_third(hub))).await;
}

fn nothing_is_lost(events: &mut Events) {
    while let Some(event) = events.try_next() {
        let lost = matches!(event, HubEvent::Lagged(_) | HubEvent::Hook(HookEvent::ChildUnregistered { .. }));
        assert!(!lost, "{event:?}");
    }
}
