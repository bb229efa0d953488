//! The deprecated methods of `Hub` that do more than forward their arguments.

#![allow(deprecated, reason = "these tests call the replaced methods")]

use std::time::Duration;

use driver::{HubConfig, ListScope, Partition, Target};

use crate::support::{Ask, Counter, Network, cluster, config, hub_with, id, node, until};

const SOON: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn old_sending_methods_reach_their_target() {
    let nodes = cluster(&Network::default(), 1).await;
    let hub = &nodes[0].1;
    let child = id("c");
    let pid = hub.get_or_start::<Counter>("c", 0).await.unwrap().pid().unwrap();
    let instance = Target::Pid(child.clone(), pid.clone());
    hub.cast::<Counter>(&child, Ask::Add(1)).await.unwrap();
    hub.cast_pid::<Counter>(&child, &pid, Ask::Add(2)).await.unwrap();
    // The byte 1 is the bincode encoding of `Ask::Get`.
    hub.cast_raw(instance.clone(), vec![1].into()).await.unwrap();
    hub.call_raw(instance.clone(), vec![1].into(), SOON).await.unwrap();
    assert_eq!(hub.call_pid::<Counter>(&child, &pid, Ask::Get).await.unwrap().0, 3);
    assert_eq!(hub.call_within::<Counter>(instance.clone(), Ask::Get, SOON).await.unwrap().0, 3);

    hub.call::<Counter>(&child, Ask::Panic).await.unwrap_err();
    until("it has restarted", || hub.get_pid(&child).is_some_and(|new| new != pid)).await;
    hub.call_pid::<Counter>(&child, &pid, Ask::Get).await.unwrap_err();
    hub.call_within::<Counter>(instance, Ask::Get, SOON).await.unwrap_err();
    assert_eq!(
        hub.call_within::<Counter>(Target::Child(child), Ask::Get, SOON)
            .await
            .unwrap()
            .0,
        0
    );
}

#[tokio::test(start_paused = true)]
async fn old_lookups_respect_their_scope() {
    let nodes = cluster(&Network::default(), 2).await;
    let hub = &nodes[0].1;
    let other = &nodes[1].1;

    for n in 0..20 {
        hub.get_or_start::<Counter>(format!("c{n}"), 0).await.unwrap();
    }
    assert_eq!(hub.process_list(ListScope::Global).len(), 20);
    assert_eq!(hub.process_list(ListScope::Local).len(), hub.copies_by_node()[&hub.member().node]);
    assert_eq!(hub.nodes(true), [hub.member().node.clone(), other.member().node.clone()]);
    assert_eq!(hub.nodes(false), [other.member().node.clone()]);
    assert!(!hub.is_partitioned());
}

#[tokio::test(start_paused = true)]
async fn hubs_without_a_quorum_are_partitioned() {
    let partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = hub_with(&node, HubConfig { partition, ..config() }).await;
    until("the hub is locked", || hub.is_locked()).await;
    assert!(hub.is_partitioned());
}
