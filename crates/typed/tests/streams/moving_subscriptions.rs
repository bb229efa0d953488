//! Subscriptions through the moves of their publisher.

use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::{NodeHandle, Subscription};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::support::{Network, cluster_of, config, id, until};

/// Publishes its count, so each event equals its number.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Ticker {
    count: u64,
    quirk: Option<Quirk>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Quirk {
    SlowArrival,
    Refuses,
    KeepsNoState,
    TicksInStart,
    TicksOnArrival,
    TicksInStop,
    StopsAtFive,
}

impl Ticker {
    fn tick(&mut self, times: u64, ctx: &mut Context<Self>) {
        for _ in 0..times {
            self.count += 1;
            ctx.publish(&self.count).unwrap();
        }
    }

    fn has(&self, quirk: Quirk) -> bool {
        self.quirk == Some(quirk)
    }
}

impl Publisher for Ticker {
    type Event = u64;
}

impl Child for Ticker {
    const KIND: &'static str = "ticker";
    type Args = Option<Quirk>;
    type Message = u64;
    type Reply = ();

    async fn start(quirk: Option<Quirk>, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let mut ticker = Self { count: 0, quirk };
        ticker.tick(ticker.has(Quirk::TicksInStart).into(), ctx);
        Ok(ticker)
    }

    async fn handle(&mut self, times: u64, ctx: &mut Context<Self>) {
        self.tick(times, ctx);
        if self.has(Quirk::StopsAtFive) && self.count == 5 {
            ctx.stop();
        }
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        (!self.has(Quirk::KeepsNoState)).then(|| State::of(&*self)).transpose()
    }

    async fn accept_handover(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        *self = state.read()?;
        match self.quirk {
            Some(Quirk::Refuses) if self.count < 4 => return Err(ChildError::new("too early")),
            Some(Quirk::SlowArrival) => ctx.sleep(Duration::from_secs(3)).await,
            Some(Quirk::TicksOnArrival) => self.tick(1, ctx),
            _ => {}
        }

        Ok(())
    }

    async fn stop(&mut self, _: StopCause, ctx: &mut Context<Self>) {
        self.tick(self.has(Quirk::TicksInStop).into(), ctx);
    }
}

pub(crate) type Nodes = Vec<(NodeHandle, Hub)>;

pub(crate) fn swaps() -> [HubConfig; 2] {
    [Migration::hot_swap(), Migration::cold_swap()].map(|it| HubConfig { migration: it.with_handover(), ..config() })
}

/// Moves a child to the next node, and returns whether the move has succeeded.
pub(crate) async fn move_on(nodes: &Nodes, child: &str) -> bool {
    let pid = |at: usize| nodes[at].1.child(&id(child)).pid();
    until("all agree on the instance", || pid(0).is_some() && pid(0) == pid(1) && pid(0) == pid(2)).await;

    let host = nodes
        .iter()
        .position(|(_, hub)| hub.member().node == pid(0).unwrap().node)
        .unwrap();
    let to = nodes[(host + 1) % 3].1.member().node.clone();
    nodes[0]
        .1
        .operator()
        .migrate(&id(child), &to, Duration::from_secs(10))
        .await
        .is_ok()
}

/// The ticker runs on the first node, and the subscriber on the last.
async fn subscribed(config: HubConfig, quirk: Option<Quirk>) -> (Nodes, ChildRef<Ticker>, Subscription<u64>) {
    let mut nodes = cluster_of::<Ticker>(&Network::slow(Duration::from_millis(5)), 3, config).await;
    let pid = nodes[0].1.get_or_start::<Ticker>("t", quirk).await.unwrap().pid().unwrap();
    nodes.sort_by_key(|(_, hub)| hub.member().node != pid.node);

    let ticker = nodes[2].1.child_ref::<Ticker>("t").unwrap();
    until("the subscriber finds the ticker", || ticker.pid().is_some()).await;
    let updates = ticker.subscribe().await.unwrap();
    (nodes, ticker, updates)
}

/// An event's number, or 0 for a gap.
pub(crate) fn number(update: Update<u64>) -> u64 {
    let Update::Event(number, count) = update else { return 0 };
    assert_eq!(number, *count);
    number
}

pub(super) async fn drain(updates: &mut Subscription<u64>) -> Vec<u64> {
    let mut numbers = Vec::new();
    while let Ok(Some(update)) = timeout(Duration::from_secs(6), updates.next()).await {
        numbers.push(number(update));
    }
    numbers
}

#[tokio::test(start_paused = true)]
async fn numbers_continue_through_quick_moves_from_before_the_first_event_to_the_stop() {
    for config in swaps() {
        let (nodes, ticker, mut updates) = subscribed(config, None).await;
        for _ in 0..20 {
            assert!(move_on(&nodes, "t").await);
            ticker.call(3).await.unwrap();
        }
        nodes[0].1.stop_children([id("t")]).await.unwrap();
        assert_eq!(drain(&mut updates).await, Vec::from_iter((1..=60).chain([0])));
    }
}

#[tokio::test(start_paused = true)]
async fn events_outlast_the_node_that_published_them() {
    for config in swaps() {
        let (nodes, ticker, mut updates) = subscribed(config, None).await;
        nodes[0].1.child_ref::<Ticker>("t").unwrap().call(4_000).await.unwrap();
        assert_eq!(nodes[0].0.leave(Duration::from_secs(20)).await.unwrap(), 0);
        ticker.call(1).await.unwrap();
        assert_eq!(drain(&mut updates).await, Vec::from_iter(1..=4_001));
    }
}

#[tokio::test(start_paused = true)]
async fn an_aborted_move_is_no_gap() {
    let [hot, _] = swaps();
    let (nodes, ticker, mut updates) = subscribed(hot, Some(Quirk::Refuses)).await;
    ticker.call(2).await.unwrap();
    assert!(!move_on(&nodes, "t").await);

    ticker.call(2).await.unwrap();
    assert_eq!(nodes[0].0.leave(Duration::from_secs(120)).await.unwrap(), 0);
    ticker.call(1).await.unwrap();
    assert_eq!(drain(&mut updates).await, [1, 2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_move_is_a_gap_only_if_a_number_is_used_again() {
    for (quirk, expected) in [
        (Quirk::SlowArrival, &[1, 2, 3][..]),
        (Quirk::TicksInStart, &[2, 3, 4]),
        (Quirk::TicksOnArrival, &[1, 2, 3, 4]),
        (Quirk::TicksInStop, &[1, 2, 3]),
        (Quirk::KeepsNoState, &[1, 2, 0, 1]),
    ] {
        for config in swaps() {
            let (nodes, ticker, mut updates) = subscribed(config, Some(quirk)).await;
            ticker.call(2).await.unwrap();
            assert!(move_on(&nodes, "t").await);
            sleep(Duration::from_secs(3)).await;
            ticker.call(1).await.unwrap();
            assert_eq!(drain(&mut updates).await, expected);
        }
    }
}
