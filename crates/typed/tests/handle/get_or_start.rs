//! Many callers get or start one child at once.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_typed::GetOrStartError;
use process_hub_typed::prelude::*;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::support::{Ask, Counter, Network, Slow, cluster_of, config, hub_with, id, node};

/// All hubs get or start each child at the same instant, and add 1 to its counter. A child must reply with each total
/// from 1 to the number of hubs exactly once, which shows that all hubs reached the same instance.
async fn race(hubs: &[Hub], numbers: std::ops::Range<usize>) {
    let mut callers = JoinSet::new();
    for (number, hub) in numbers.flat_map(|number| hubs.iter().map(move |hub| (number, hub.clone()))) {
        callers.spawn(async move {
            let child = hub.get_or_start::<Counter>(format!("c{number}"), 0).await.unwrap();
            (number, child.call(Ask::Add(1)).await.unwrap().0)
        });
    }

    let mut sums = callers.join_all().await;
    sums.sort_unstable();
    for child in sums.chunks(hubs.len()) {
        assert!(child.iter().map(|(_, sum)| *sum).eq(1..=hubs.len() as i64), "{child:?}");
    }
}

async fn each_runs_once(network: Network, config: HubConfig, count: usize) {
    let (nodes, hubs): (Vec<_>, Vec<_>) = cluster_of::<Counter>(&network, 3, config).await.into_iter().unzip();
    race(&hubs, 0..count).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(nodes.iter().map(|node| node.stats().children_started).sum::<u64>(), count as u64);
    assert!(nodes.iter().all(|node| node.stats().children_ended == 0));
}

#[tokio::test(start_paused = true)]
async fn concurrently_requested_children_start_once() {
    each_runs_once(Network::default(), config(), crate::size(500, 10_000)).await;
}

#[tokio::test(start_paused = true)]
async fn children_start_once_under_other_strategies() {
    for (option, value) in [
        ("distribution", "load-balancer"),
        ("synchronization", "gossip"),
        ("partition", "static:2:startup_confirm=false"),
    ] {
        let mut config = config();
        config.set(option, value).unwrap();
        each_runs_once(Network::slow(Duration::from_millis(3)), config, 50).await;
    }
}

#[tokio::test(start_paused = true)]
async fn children_start_once_during_a_join() {
    use process_hub_typed::HubEvent::Hook;
    use process_hub_typed::core::hook::HookEvent::PostChildrenStart;

    let network = Network::slow(Duration::from_millis(3));
    let mut hubs: Vec<_> = cluster_of::<Counter>(&network, 3, config())
        .await
        .into_iter()
        .map(|(_, hub)| hub)
        .collect();
    hubs.push(hub_with(&node(&network, "n4", &["n1"]).await, config()).await);
    let mut callers = JoinSet::new();
    let mut watchers = JoinSet::new();
    for mut events in hubs.iter().map(Hub::events) {
        watchers.spawn(async move {
            let mut specs = Vec::new();
            while let Ok(Some(event)) = timeout(Duration::from_secs(5), events.next()).await {
                if let Hook(PostChildrenStart { children }) = event {
                    specs.extend(children.into_iter().filter_map(|child| child.spec));
                }
            }

            specs
        });
    }
    for number in (0..).take_while(|number| *number < 150 || hubs[3].readiness().is_err()) {
        // Children move meanwhile, so counting instances would not reveal a second start. Instead each hub passes
        // different arguments, and all nodes must see the same spec for each child.
        for (args, hub) in (0..).zip(hubs.clone()) {
            callers.spawn(async move { hub.get_or_start::<Counter>(format!("c{number}"), args).await.unwrap() });
        }
        sleep(Duration::from_millis(1)).await;
    }
    let calls = callers.join_all().await.len();
    let mut first = BTreeMap::new();
    for spec in watchers.join_all().await.concat() {
        assert_eq!(*first.entry(spec.id.clone()).or_insert(spec.clone()), spec);
    }
    assert_eq!(first.len() * hubs.len(), calls);
}

#[tokio::test(start_paused = true)]
async fn callers_retry_when_the_starter_is_lost() {
    let (nodes, hubs): (Vec<_>, Vec<_>) = cluster_of::<Counter>(&Network::default(), 3, config())
        .await
        .into_iter()
        .unzip();
    tokio::join!(nodes[2].shutdown(), race(&hubs[..2], 0..30));
}

#[tokio::test(start_paused = true)]
async fn callers_outlast_a_broken_link() {
    let network = Network::slow(Duration::from_millis(3));
    let (nodes, hubs): (Vec<_>, Vec<_>) = cluster_of::<Counter>(&network, 2, config()).await.into_iter().unzip();

    // The link breaks at a different moment in each round: while it carries the forwarded start requests, the answers
    // to them, or the calls that follow.
    for round in 0..12 {
        sleep(Duration::from_secs(3)).await;
        let breaks = async {
            sleep(Duration::from_millis(round as u64)).await;
            network.inject(vec![0xff; 8]);
        };
        let callers = timeout(Duration::from_secs(1), race(&hubs, round * 8..round * 8 + 8));
        tokio::join!(breaks, callers).1.unwrap();
    }
    assert!(nodes[0].stats().links_down >= 6);
}

#[tokio::test(start_paused = true)]
async fn dropped_requests_do_not_undo_a_stop() {
    let nodes = cluster_of::<Slow>(&Network::default(), 1, config()).await;
    let hub = &nodes[0].1;
    hub.start_children([ChildSpec::of::<Slow>("slow", Some(1_000)).unwrap()])
        .initiate()
        .await
        .unwrap();
    assert!(
        timeout(Duration::from_millis(100), hub.get_or_start::<Slow>("slow", Some(0)))
            .await
            .is_err()
    );

    hub.stop_child(id("slow")).await.unwrap().unwrap();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(hub.children().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn errors_name_their_cause_on_every_node() {
    for (_, hub) in cluster_of::<Slow>(&Network::default(), 2, config()).await {
        let failed = hub.get_or_start::<Slow>("bad", None).await.unwrap_err();
        assert_eq!(failed.to_string(), "child `bad` could not be started: never");
        let slow = hub.get_or_start::<Slow>("slow", Some(60_000)).await;
        assert_eq!(slow.unwrap_err(), GetOrStartError::Timeout(id("slow")));
        assert!(matches!(hub.get_or_start::<Counter>("slow", 0).await, Err(GetOrStartError::OtherKind { .. })));
        assert!(matches!(hub.get_or_start::<Slow>("", None).await, Err(GetOrStartError::Spec(_))));
    }
}
