//! Ways to start children: static children given to the hub's builder, starts that are submitted now and awaited later,
//! and metadata for individual children of a batch.

use std::time::Duration;

use process_hub_typed::core::config::{HubConfig, Partition, Redundancy};
use process_hub_typed::core::id::HubId;
use process_hub_typed::core::request::{self, Status};
use process_hub_typed::core::spec::{ChildSpec, Metadata};
use process_hub_typed::{SpecExt, StartError};

use crate::support::{self, Counter, Network, id, node, until};

fn counters(names: &[&str]) -> Vec<ChildSpec> {
    names.iter().map(|name| ChildSpec::of::<Counter>(name, 0).unwrap()).collect()
}

/// Every node lists the same static children. Each child runs once, and finding it already running is no error.
#[tokio::test(start_paused = true)]
async fn static_children_tolerate_ids_that_run() {
    let network = Network::default();
    let mut nodes = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let node = node(&network, name, &["n1"]).await;
        let config = HubConfig::new(HubId::new("demo").unwrap());
        let hub = node
            .hub(config)
            .child::<Counter>()
            .static_children(counters(&["a", "b", "c"]))
            .start()
            .await
            .unwrap();

        hub.joined().await.unwrap();
        until("they run", || hub.children().running().len() == 3).await;
        nodes.push((node, hub));
    }

    tokio::time::sleep(Duration::from_secs(5)).await;
    for (_, hub) in &nodes {
        let list = hub.children().running();
        assert!(list.len() == 3 && list.iter().all(|(_, pids)| pids.len() == 1), "{list:?}");
    }
}

/// Regression: if the caller cancelled `start`, the hub opened but never started its static children.
#[tokio::test(start_paused = true)]
async fn static_children_start_after_a_cancelled_open() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = node.hub(support::config()).child::<Counter>().static_children(counters(&["c"]));
    assert!(tokio::time::timeout(Duration::ZERO, hub.start()).await.is_err());

    let name = support::config().id;
    until("it is open", || node.get_hub(&name).is_some()).await;
    let hub = node.get_hub(&name).unwrap();
    until("it runs", || hub.children().running().len() == 1).await;
}

/// Regression: one of two copies ran, but the caller got an error that the child could not be started.
#[tokio::test(start_paused = true)]
async fn one_running_copy_counts_as_started() {
    let network = Network::default();
    let config = HubConfig { redundancy: Redundancy::replication(2), ..support::config() };
    let n1 = node(&network, "n1", &["n2"]).await;
    let n2 = node(&network, "n2", &["n1"]).await;
    let hub = n1.hub(config.clone()).child::<Counter>().start().await.unwrap();
    let other = n2.hub(config).start().await.unwrap();
    until("both are there", || hub.members().len() == 2 && other.members().len() == 2).await;

    let pid = hub.start_child(counters(&["c"]).remove(0)).await.unwrap().unwrap();
    assert_eq!(pid.node.as_str(), "n1");
}

/// Regression: a hub without its quorum refuses starts, and its static children were refused and never retried.
#[tokio::test(start_paused = true)]
async fn static_children_wait_for_the_quorum() {
    let network = Network::default();
    let mut config = HubConfig::new(HubId::new("demo").unwrap());
    config.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };

    let mut hubs = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let node = node(&network, name, &["n1"]).await;
        let hub = node
            .hub(config.clone())
            .child::<Counter>()
            .static_children(counters(&["a", "b", "c"]));
        hubs.push((hub.start().await.unwrap(), node));
    }

    let refused = hubs[0].0.start_children(counters(&["d"])).await;
    assert!(matches!(refused, Err(StartError::Refused(request::StartError::Locked(_)))), "{refused:?}");
    let started = hubs[0].0.start_children(counters(&["d"])).wait_for_quorum(true).await.unwrap();
    assert_eq!(started.status(), Status::Ok);
    until("they run", || hubs.iter().all(|(hub, _)| hub.children().running().len() == 4)).await;
}

#[tokio::test(start_paused = true)]
async fn submitted_starts_run_before_being_awaited() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = support::hub(&node).await;
    let pending = hub.start_children(counters(&["a", "b"])).submit().await.unwrap();
    until("they run", || hub.children().running().len() == 2).await;
    assert_eq!(pending.await.unwrap().status(), Status::Ok);
    let refused = hub.start_children(counters(&["a"])).submit().await.unwrap().await;
    assert_eq!(refused, Err(StartError::Refused(request::StartError::AlreadyStarted(vec![id("a")]))));

    // Dropping the future that waits for the result does not cancel the stop.
    drop(hub.stop_children([id("a")]).submit().await.unwrap());
    until("it has ended", || hub.child(&id("a")).pid().is_none()).await;
    let stopped = hub.stop_children([id("b")]).submit().await.unwrap().await.unwrap();
    assert_eq!(stopped.cids().count(), 1);
}

#[tokio::test(start_paused = true)]
async fn child_metadata_overrides_batch_metadata() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = support::hub(&node).await;
    let started = hub
        .start_children(counters(&["a", "b"]))
        .metadata(Metadata::new().with("tag", "all").with("x", "1"))
        .child_metadata(&id("b"), Metadata::new().with("tag", "one"))
        .await
        .unwrap();

    assert_eq!(started.errors(), []);
    assert_eq!(hub.children().tagged("all").running().len(), 1);
    let metadata = hub.child(&id("b")).lookup().unwrap().spec.unwrap().metadata.clone();
    assert_eq!(metadata, Metadata::new().with("tag", "one"));
}

#[tokio::test(start_paused = true)]
async fn a_node_alone_is_neither_locked_nor_partitioned() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = support::hub(&node).await;
    assert!(hub.is_alive() && !hub.is_locked());

    node.shutdown().await;
    assert!(!hub.is_alive());
    assert!(hub.start_children(counters(&["a"])).submit().await.is_err());
    assert!(hub.joined().await.is_err());
}
