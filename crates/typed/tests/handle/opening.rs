//! Opening a hub: static children and configuration warnings.

use std::time::Duration;

use process_hub_typed::{ChildSpec, HubConfig, Metadata, SpecExt};

use crate::support::{Counter, Network, config, hub, hub_with, log, node, until};

#[tokio::test(start_paused = true)]
async fn static_children_wait_for_min_nodes() {
    let network = Network::default();
    let specs = ["east", "west"].map(|zone| ChildSpec {
        metadata: Metadata::new().with("zone", zone),
        ..ChildSpec::of::<Counter>(zone, 0).unwrap()
    });
    let builder = node(&network, "n1", &[]).await.hub(config()).child::<Counter>();
    let first = builder.static_children(specs).min_nodes(2).start().await.unwrap();

    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(first.children().count(), 0);

    hub(&node(&network, "n2", &["n1"]).await).await;
    until("both run", || first.children().copies_by_node().values().sum::<usize>() == 2).await;
    assert!(
        matches!(&first.children().with_metadata("zone", "west").running()[..], [(id, _)] if id.as_str() == "west")
    );
    assert!(first.children().with_metadata("rack", "west").running().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_new_hub_waits_for_its_startup_nodes() {
    let network = Network::default();
    let builder = node(&network, "n1", &[]).await.hub(config()).child::<Counter>();
    let specs = [ChildSpec::of::<Counter>("a", 0).unwrap()];
    let first = builder.static_children(specs).startup_nodes(2).start().await.unwrap();

    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!((first.is_locked(), first.children().count()), (true, 0));
    assert_eq!(first.operator().lock_cause().map(|lock| lock.code()), Some("startup_nodes"));

    hub(&node(&network, "n2", &["n1"]).await).await;
    until("the child runs", || first.children().copies_by_node().values().sum::<usize>() == 1).await;
    assert!(!first.is_locked());
}

#[tokio::test(start_paused = true)]
async fn unsafe_dynamic_quorums_log_a_warning() {
    log::listen();
    for (partition, warnings) in [("dynamic:50", 1), ("dynamic:51", 0)] {
        let config = HubConfig { partition: partition.parse().unwrap(), ..config() };
        hub_with(&node(&Network::default(), "n1", &[]).await, config).await;
        assert_eq!(log::about("both halves").len(), warnings);
    }
}
