//! The cost of subscriptions between two nodes.

use std::time::Duration;

use futures_util::future::try_join_all;
use process_hub_typed::prelude::*;
use process_hub_typed::{NodeHandle, Subscription};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::streams::moving_subscriptions::{Nodes, Ticker, drain, swaps};
use crate::support::{Network, node, until};

/// Counts the events of the ticker `t`.
#[derive(Default, Serialize, Deserialize)]
struct Tally {
    events: u64,
    gaps: u64,
}

impl Child for Tally {
    const KIND: &'static str = "tally";
    type Args = ();
    type Message = ();
    type Reply = (u64, u64);

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let ticker = ctx.hub().child_ref::<Ticker>("t")?;
        ctx.subscribe(&ticker, |tally, update, _| match update {
            Update::Event(..) => tally.events += 1,
            Update::Gap => tally.gaps += 1,
        });
        Ok(Self::default())
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> (u64, u64) {
        (self.events, self.gaps)
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&*self).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        state.read().map(|tally| *self = tally)
    }
}

async fn cluster(network: &Network, size: usize) -> Nodes {
    let [hot, _] = swaps();
    let mut nodes = Nodes::new();
    for number in 1..=size {
        let node = node(network, &format!("n{number}"), &["n1"]).await;
        let hub = node.hub(hot.clone()).child::<Ticker>().child::<Tally>().start().await.unwrap();
        nodes.push((node, hub));
    }

    let is_ready = |hub: &Hub| hub.readiness().is_ok() && hub.members().len() == size;
    until("all are ready", || nodes.iter().all(|(_, hub)| is_ready(hub))).await;
    nodes
}

fn slow() -> Network {
    Network::slow(Duration::from_millis(5))
}

/// The frames and bytes that a node sends during `work` and the ten seconds after it.
async fn traffic(node: &NodeHandle, work: impl Future) -> (u64, u64) {
    let before = node.stats();
    work.await;
    sleep(Duration::from_secs(10)).await;
    let after = node.stats();
    (after.frames_sent - before.frames_sent, after.bytes_sent - before.bytes_sent)
}

/// Starts tickers, and subscribes the second node to those of the first.
async fn remote_tickers(nodes: &Nodes, count: usize) -> (Vec<ChildRef<Ticker>>, Vec<Subscription<u64>>) {
    let starts = (0..count).map(|number| nodes[0].1.get_or_start::<Ticker>(format!("t{number}"), None));
    let mut tickers = try_join_all(starts).await.unwrap();
    tickers.retain(|ticker| ticker.pid().unwrap().node == nodes[0].1.member().node);
    sleep(Duration::from_secs(20)).await;

    let subscribe =
        async |ticker: &ChildRef<Ticker>| nodes[1].1.child_ref::<Ticker>(ticker.id()).unwrap().subscribe().await;
    let subscriptions = try_join_all(tickers.iter().map(subscribe)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    (tickers, subscriptions)
}

#[tokio::test(start_paused = true)]
async fn quiet_subscriptions_cost_nothing_and_events_share_their_frames() {
    let nodes = cluster(&slow(), 2).await;
    let (tickers, mut subscriptions) = remote_tickers(&nodes, 600).await;
    for (node, _) in &nodes {
        let (frames, bytes) = traffic(node, async {}).await;
        assert!(frames < 100 && bytes < 5_000, "{frames} frames of {bytes} bytes");
    }

    let (frames, _) = traffic(&nodes[0].0, try_join_all(tickers.iter().map(|ticker| ticker.call(1)))).await;
    assert!(frames < 150, "{frames} frames for {} events", tickers.len());
    for subscription in &mut subscriptions {
        assert!(matches!(subscription.next().await, Some(Update::Event(1, _))));
    }
}

#[tokio::test(start_paused = true)]
async fn subscriptions_outlast_a_broken_link_without_a_gap() {
    let network = slow();
    let nodes = cluster(&network, 2).await;
    let (tickers, mut subscriptions) = remote_tickers(&nodes, 20).await;

    network.inject(vec![0xff; 64]);
    for _ in 0..3 {
        try_join_all(tickers.iter().map(|ticker| ticker.call(1))).await.unwrap();
        sleep(Duration::from_millis(1)).await;
    }
    for subscription in &mut subscriptions {
        assert_eq!(drain(subscription).await, [1, 2, 3]);
    }
    assert!(nodes[0].0.stats().links_down > 0);
}

#[tokio::test(start_paused = true)]
async fn children_that_have_moved_share_their_nodes_feed_again() {
    let nodes = cluster(&slow(), 3).await;
    let ticker = nodes[0].1.get_or_start::<Ticker>("t", None).await.unwrap();
    let starts = (0..300).map(|number| nodes[0].1.get_or_start::<Tally>(format!("c{number}"), ()));
    let tallies = try_join_all(starts).await.unwrap();
    sleep(Duration::from_secs(1)).await;

    let runs_ticker = |hub: &Hub| hub.member().node == ticker.pid().unwrap().node;
    let (host, _) = nodes.iter().find(|(_, hub)| runs_ticker(hub)).unwrap();
    let (_, drained) = nodes.iter().find(|(_, hub)| !runs_ticker(hub)).unwrap();
    let operator = drained.operator();
    let (drain, ()) = tokio::join!(operator.drain(Duration::from_secs(30)), async {
        for _ in 0..100 {
            ticker.call(1).await.unwrap();
            sleep(Duration::from_millis(2)).await;
        }
    });
    drain.unwrap();
    sleep(Duration::from_secs(20)).await;

    let (_, bytes) = traffic(host, ticker.call(1_000)).await;
    assert!(bytes < 20_000, "{bytes} bytes");
    for tally in tallies {
        assert_eq!(tally.call(()).await.unwrap(), (1_100, 1));
    }
}
