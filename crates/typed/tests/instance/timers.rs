//! Named timers follow their child. All times are virtual.

use std::time::Duration;

use process_hub_typed::NodeHandle;
use process_hub_typed::prelude::*;
use process_hub_typed::testing::TestChild;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until};

use crate::support::{Network, config, node, until};

const SECOND: Duration = Duration::from_secs(1);
const SPAN: Duration = Duration::from_secs(120);
const LATENCY: Duration = Duration::from_millis(5);

/// The numbers that its timers have sent. Its argument is how long its start takes.
struct Lot(Vec<u32>);

#[derive(Serialize, Deserialize)]
pub(crate) enum Order {
    Read,
    Fire(u32),
    #[serde(skip_deserializing)]
    Retired,
}

impl Child for Lot {
    const KIND: &'static str = "lot";
    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(20));
    type Args = Duration;
    type Message = Order;
    type Reply = Vec<u32>;

    async fn start(takes: Duration, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        ctx.sleep(takes).await;
        ctx.set_timer("close", SPAN, Order::Fire(0));
        if ctx.id().as_str() == "upgraded" && ctx.start_cause() == StartCause::Moved {
            ctx.set_timer("added", SECOND, Order::Fire(9));
        }
        Ok(Self(Vec::new()))
    }

    async fn handle(&mut self, order: Order, _: &mut Context<Self>) -> Vec<u32> {
        if let Order::Fire(number) = order {
            self.0.push(number);
        }
        self.0.clone()
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        state.read().map(|fired| self.0 = fired)
    }
}

/// Moves a lot among three nodes, whose clocks and wall clocks are 6 s apart. Returns the lot's deadline too.
async fn moved(migration: Migration, start: Duration, moves: usize) -> (Vec<NodeHandle>, ChildRef<Lot>, Instant) {
    let network = Network::slow(LATENCY);
    let config = HubConfig { migration, ..config() };
    let mut nodes = Vec::new();
    let mut hubs = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let node = node(&network, name, &["n1"]).await;
        hubs.push(node.hub(config.clone()).child::<Lot>().start().await.unwrap());
        nodes.push(node);
        sleep(SECOND * 6).await;
    }

    until("all are ready", || hubs.iter().all(|hub| hub.readiness().is_ok() && hub.members().len() == 3)).await;
    let deadline = Instant::now() + start + SPAN;
    let lot = hubs[0].get_or_start::<Lot>("vase", start).await.unwrap();
    until("the lot runs", || lot.pid().is_some()).await;

    let first = hubs
        .iter()
        .position(|hub| hub.member().node == lot.pid().unwrap().node)
        .unwrap();
    for to in hubs.iter().cycle().skip(first + 1).take(moves) {
        hubs[0]
            .operator()
            .migrate(lot.id(), &to.member().node, SECOND * 20)
            .await
            .unwrap();
    }

    (nodes, lot, deadline)
}

#[tokio::test(start_paused = true)]
async fn a_quiet_lot_closes_on_time_after_many_moves_or_slow_starts() {
    for (migration, start, moves) in [
        (Migration::hot_swap().without_handover(), Duration::ZERO, 100),
        (Migration::cold_swap().without_handover(), SECOND * 3, 2),
    ] {
        let (nodes, lot, deadline) = moved(migration.with_handover(), start, moves).await;
        sleep_until(deadline - LATENCY * 3).await;
        assert_eq!(lot.call(Order::Read).await, Ok(vec![]));

        sleep_until(deadline + LATENCY * 40).await;
        assert_eq!(lot.call(Order::Read).await, Ok(vec![0]));
        assert!(nodes.iter().all(|node| node.stats().casts_dropped == 0));
        until("the idle lot is removed", || lot.pid().is_none()).await;
    }
}

/// As in dapr/dapr#3512, where timers vanish without notice when their actor is relocated.
#[tokio::test(start_paused = true)]
async fn a_move_without_handover_counts_the_lost_timer() {
    for migration in [Migration::hot_swap().without_handover(), Migration::cold_swap().without_handover()] {
        let (nodes, ..) = moved(migration, Duration::ZERO, 1).await;
        sleep(SECOND).await;
        assert_eq!(nodes.iter().map(|node| node.stats().casts_dropped).sum::<u64>(), 1);
    }
}

fn fired_after_moves(lot: &mut TestChild<Lot>) -> Vec<u32> {
    for _ in 0..3 {
        lot.abort_handover().unwrap();
        lot.hand_over().unwrap();
        lot.advance(SPAN * 2);
    }
    lot.call(Order::Read)
}

#[test]
fn a_timer_of_start_fires_once_even_if_only_the_successor_sets_it() {
    assert_eq!(fired_after_moves(&mut TestChild::start("upgraded", Duration::ZERO)), [9, 0]);
}

#[test]
fn a_cancelled_timer_stays_cancelled() {
    let mut lot = TestChild::<Lot>::start("vase", Duration::ZERO);
    assert!(lot.with(|_, ctx| ctx.cancel_timer("close") && !ctx.cancel_timer("close")));
    assert!(fired_after_moves(&mut lot).is_empty());
}

#[test]
fn a_due_timer_can_be_replaced() {
    let mut lot = TestChild::<Lot>::start("vase", Duration::ZERO);
    lot.with(|_, ctx| {
        ctx.set_timer("close", Duration::ZERO, Order::Fire(1));
        ctx.set_timer("close", SECOND, Order::Fire(2));
    });
    assert_eq!(fired_after_moves(&mut lot), [2]);
}

/// As in dapr/dapr#10088, where a timer arrives without its callback after a rebalancing.
#[test]
fn many_timers_keep_their_messages_and_their_order() {
    let mut lot = TestChild::<Lot>::start("vase", Duration::ZERO);
    lot.with(|_, ctx| (1..1_000_u32).for_each(|number| ctx.set_timer(number.to_string(), SPAN, Order::Fire(number))));
    assert_eq!(fired_after_moves(&mut lot), Vec::from_iter(0..1_000_u32));
}

#[test]
fn an_unreadable_message_refuses_the_move() {
    let mut lot = TestChild::<Lot>::start("vase", Duration::ZERO);
    lot.with(|_, ctx| ctx.set_timer("old", SECOND, Order::Retired));
    assert!(lot.hand_over().unwrap_err().as_str().contains("timer `old`"));
    lot.advance(SPAN);
    assert_eq!(lot.call(Order::Read), [0]);
}
