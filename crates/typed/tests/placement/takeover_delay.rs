//! Children wait for their lost node to return.

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_typed::NodeHandle;
use process_hub_typed::core::steering::Obstacle;
use process_hub_typed::prelude::*;
use tokio::time::{Instant, sleep, sleep_until};

use crate::support::{Counter, Network, Slow, config, id, options, until};

const DELAY: Duration = Duration::from_secs(20);

async fn member(network: &Network, name: &str, config: &HubConfig) -> (NodeHandle, Hub) {
    let options = options(name, &["n1", "n2"]);
    let node = process_hub_typed::start(options, crate::support::TestRuntime::current(), network.clone())
        .await
        .unwrap();
    let builder = node
        .hub(config.clone())
        .child::<Counter>()
        .child::<Slow>()
        .takeover_delay::<Counter>(DELAY);
    let hub = builder.start().await.unwrap();
    (node, hub)
}

struct Cluster {
    network: Network,
    config: HubConfig,
    nodes: Vec<(NodeHandle, Hub)>,
    /// The counters that ran on `n3`.
    children_of_n3: Vec<ChildId>,
}

impl Cluster {
    async fn new(settings: &[(&str, &str)]) -> Self {
        let network = Network::slow(Duration::from_millis(2));
        let mut config = config();
        for (option, value) in settings {
            config.set(option, value).unwrap();
        }

        let mut nodes = Vec::new();
        for name in ["n1", "n2", "n3"] {
            nodes.push(member(&network, name, &config).await);
        }
        until("all are ready", || nodes.iter().all(|(_, hub)| hub.readiness().is_ok() && hub.members().len() == 3))
            .await;

        let counters = (0..30).map(|n| ChildSpec::of::<Counter>(format!("c{n}"), 0).unwrap());
        assert_eq!(nodes[0].1.start_children(counters).await.unwrap().errors, []);
        let theirs = local(&nodes[2].1);
        assert!(!theirs.is_empty());

        Self { network, config, nodes, children_of_n3: theirs }
    }

    fn hub(&self) -> &Hub {
        &self.nodes[0].1
    }

    async fn lose_n3(&self) -> Instant {
        self.nodes[2].0.shutdown().await;
        until("n3 is lost", || self.hub().members().len() == 2).await;
        Instant::now()
    }

    fn running(&self) -> usize {
        self.children_of_n3
            .iter()
            .filter(|id| self.hub().child(id).pid().is_some())
            .count()
    }

    fn started_on_survivors(&self) -> u64 {
        self.nodes[..2].iter().map(|(node, _)| node.stats().children_started).sum()
    }
}

fn local(hub: &Hub) -> Vec<ChildId> {
    hub.children().local().running().into_iter().map(|(id, _)| id).collect()
}

#[tokio::test(start_paused = true)]
async fn children_wait_for_their_lost_node() {
    let settings: [&[_]; 6] = [
        &[],
        &[("migration", "hot:handover=false")],
        &[("migration", "hot:handover")],
        &[("migration", "autonomous")],
        &[("partition", "static:2:startup_confirm=false")],
        &[("redundancy", "replication:2")],
    ];

    for (settings, away) in settings.into_iter().zip([8, 0, 8, 8, 8, 0]).take(crate::size(2, 6)) {
        let cluster = Cluster::new(settings).await;
        let before = cluster.started_on_survivors();
        cluster.nodes[2].0.shutdown().await;
        sleep(Duration::from_secs(away)).await;

        let (_node, back) = member(&cluster.network, "n3", &cluster.config).await;
        sleep(DELAY + Duration::from_secs(5)).await;
        assert_eq!(local(&back), cluster.children_of_n3, "{settings:?}, {away} s");
        assert_eq!(cluster.started_on_survivors(), before, "{settings:?}, {away} s");
    }
}

#[tokio::test(start_paused = true)]
async fn only_delayed_kinds_wait_for_takeover() {
    let cluster = Cluster::new(&[]).await;
    let hub = cluster.hub();
    hub.start_children((0..30).map(|n| ChildSpec::of::<Slow>(format!("s{n}"), Some(0)).unwrap()))
        .await
        .unwrap();

    let lost = cluster.lose_n3().await;
    sleep_until(lost + DELAY - Duration::from_secs(2)).await;
    assert!((0..30).all(|n| hub.child(&id(&format!("s{n}"))).pid().is_some()));
    assert_eq!(cluster.running(), 0);

    let mut obstacles = BTreeSet::new();
    for (_, hub) in &cluster.nodes[..2] {
        obstacles.extend(hub.operator().explain(&cluster.children_of_n3[0]).await.unwrap().obstacles);
    }
    assert!(obstacles.contains(&Obstacle::AwaitsNode("n3".parse().unwrap())), "{obstacles:?}");

    sleep(Duration::from_secs(4)).await;
    assert_eq!(cluster.running(), cluster.children_of_n3.len());
}

#[tokio::test(start_paused = true)]
async fn takeover_delays_survive_losses_and_stops() {
    let cluster = Cluster::new(&[]).await;
    let lost = cluster.lose_n3().await;
    sleep(Duration::from_secs(6)).await;
    cluster
        .hub()
        .stop_child(cluster.children_of_n3[0].clone())
        .await
        .unwrap()
        .unwrap();

    cluster.nodes[1].0.shutdown().await;
    sleep_until(lost + DELAY - Duration::from_secs(1)).await;
    assert_eq!(cluster.running(), 0);

    sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.running(), cluster.children_of_n3.len() - 1);
}

#[tokio::test(start_paused = true)]
async fn takeover_delays_end_when_the_node_returns() {
    let cluster = Cluster::new(&[("distribution", "load-balancer")]).await;
    cluster.lose_n3().await;
    sleep(Duration::from_secs(6)).await;
    assert_eq!(cluster.running(), 0);

    let _back = member(&cluster.network, "n3", &cluster.config).await;
    sleep(Duration::from_secs(6)).await;
    assert_eq!(cluster.running(), cluster.children_of_n3.len());
}

#[tokio::test(start_paused = true)]
async fn nothing_waits_for_a_node_that_has_left() {
    let cluster = Cluster::new(&[]).await;
    assert_eq!(cluster.nodes[2].0.leave(Duration::from_secs(5)).await, Ok(0));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.running(), cluster.children_of_n3.len());
}
