//! A warning means that something is wrong, and names the true cause.

use std::time::Duration;

use process_hub_typed::__private::layer::Layer;
use process_hub_typed::core::config::{HubConfig, Partition};
use process_hub_typed::core::id::Addr;
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::{Hub, Listener, NodeHandle, Runtime, SpecExt, Transport};
use tokio::time::sleep;

use crate::support::{Counter, Network, cluster, cluster_of, config, hub_with, log, node, until};

const SECOND: Duration = Duration::from_secs(1);

/// Three nodes with `count` children, and an empty log.
async fn running(network: &Network, count: usize) -> Vec<(NodeHandle, Hub)> {
    log::listen();
    let nodes = cluster(network, 3).await;
    let children = (0..count).map(|at| ChildSpec::of::<Counter>(format!("c{at}"), 0).unwrap());
    nodes[0].1.start_children(children).await.unwrap();
    sleep(5 * SECOND).await;

    log::about("");
    nodes
}

fn findings(hub: &Hub) -> Vec<String> {
    let layer = Layer::of(hub);
    let symptoms = layer.vitals().symptoms(layer.now()).into_iter();
    symptoms.filter(|it| it.check == "node_lost").map(|it| it.message).collect()
}

#[tokio::test(start_paused = true)]
async fn a_lost_node_is_a_warning_that_counts_its_children() {
    for count in [0, 30, 6_000] {
        let mut nodes = running(&Network::default(), count).await;
        let (lost, hub) = nodes.remove(2);
        let share = hub.children().local().running().len();
        lost.shutdown().await;
        sleep(10 * SECOND).await;

        let lines = log::about("the hub has lost a node");
        let fields = format!("node=n3 nodes=2 children={share}");
        assert_eq!(lines.len(), 2, "{lines:#?}");
        assert!(lines.iter().all(|line| line.starts_with("WARN") && line.ends_with(&fields)), "{fields}: {lines:#?}");
        assert_eq!(findings(&nodes[0].1), [format!("the hub has lost n3, which ran {share} children")]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_count_of_a_lost_node_leaves_shards_out() {
    const LABEL: &str = "store:one:counter";

    let mut nodes = running(&Network::default(), 30).await;
    let (lost, hub) = nodes.remove(2);
    let share = hub.children().local().running().len();

    hub.operator().set_labels([LABEL].into_iter().collect()).await.unwrap();
    sleep(SECOND).await;
    let shard = |at| {
        ChildSpec::of::<Counter>(format!("counter.shard.{at}"), 0)
            .unwrap()
            .requires([LABEL])
    };
    hub.start_children((0..8).map(shard)).await.unwrap();
    hub.stop_child("counter.shard.0".parse::<process_hub_typed::ChildId>().unwrap())
        .await
        .unwrap()
        .unwrap();
    sleep(SECOND).await;
    assert_eq!(hub.children().local().running().len(), share + 7);

    lost.shutdown().await;
    sleep(10 * SECOND).await;
    assert_eq!(findings(&nodes[0].1), [format!("the hub has lost n3, which ran {share} children")]);
}

#[tokio::test(start_paused = true)]
async fn the_survivors_log_a_leave_and_the_new_size() {
    let mut nodes = running(&Network::default(), 30).await;
    nodes.remove(2).0.leave(10 * SECOND).await.unwrap();
    sleep(10 * SECOND).await;

    let lines = log::about("a node has left the hub");
    assert_eq!(lines, ["INFO message=a node has left the hub hub=demo node=n3 nodes=2"; 2]);
    assert_eq!(findings(&nodes[0].1), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn only_the_address_of_a_stranger_raises_guesses_about_its_silence() {
    let network = Network::default();
    let mut nodes = running(&network, 0).await;
    nodes.remove(2).0.shutdown().await;
    sleep(SECOND).await;

    // A process that ends closes the connections that its host has accepted.
    let mut listener = network.listen(&Addr::new("n3")).await.unwrap();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    sleep(10 * SECOND).await;
    let lines = log::about("addr=n3");
    assert!(!lines.is_empty() && lines.iter().all(|line| line.starts_with("INFO")), "{lines:#?}");

    let _new = node(&network, "n4", &["n3"]).await;
    sleep(SECOND).await;
    let lines = log::about("no node answers at this address");
    assert!(matches!(&lines[..], [line] if line.starts_with("WARN")), "{lines:#?}");
}

#[tokio::test(start_paused = true)]
async fn the_wait_of_a_new_node_is_a_warning_only_if_it_outlasts_the_leases() {
    log::listen();
    let network = Network::default();
    let partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
    let config = HubConfig { partition, ..config() };
    let mut nodes = cluster_of::<Counter>(&network, 3, config.clone()).await;
    log::about("");

    let n4 = node(&network, "n4", &["n1"]).await;
    let hub = hub_with(&n4, config.clone()).await;
    until("n4 is ready", || hub.readiness().is_ok()).await;
    let lines = log::about("the hub is still locked");
    assert!(!lines.is_empty() && lines.iter().all(|line| line.starts_with("INFO")), "{lines:#?}");

    // A lone node waits for an operator.
    n4.shutdown().await;
    for (node, _) in nodes.drain(1..) {
        node.shutdown().await;
    }
    sleep(30 * SECOND).await;
    let lines = log::about("the hub is still locked");
    assert!(!lines.is_empty() && lines.iter().all(|line| line.starts_with("WARN")), "{lines:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_still_joining_is_no_missing_peer() {
    log::listen();
    let network = Network::slow(Duration::from_millis(300));
    let n1 = node(&network, "n1", &[]).await;
    let first = hub_with(&n1, config()).await;
    first.ready().await.unwrap();

    let n2 = node(&network, "n2", &["n1"]).await;
    hub_with(&n2, config()).await.ready().await.unwrap();
    until("n2 has joined", || first.members().len() == 2).await;
    assert_eq!(log::about("peers_missing"), [""; 0]);
}
