//! Children that subscribe, and move.

use std::time::Duration;

use process_hub_typed::ServeCause;
use process_hub_typed::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::streams::moving_subscriptions::{Nodes, Quirk, Ticker, move_on, number, swaps};
use crate::support::{Network, id, node, until};

#[derive(Default, Serialize, Deserialize)]
struct Listener {
    subscribes_in_start: bool,
    is_slow: bool,
    refuses: bool,
    last_wanted: Option<u64>,
    seen: Vec<u64>,
}

fn listen(ctx: &mut Context<Listener>) {
    let ticker = ctx.hub().child_ref::<Ticker>("t").unwrap();
    ctx.subscribe(&ticker.clone(), move |listener, update, ctx| {
        listener.seen.push(number(update));
        if listener.seen.last() == listener.last_wanted.as_ref() {
            ctx.unsubscribe(&ticker);
        }
    });
}

impl Child for Listener {
    const KIND: &'static str = "listener";
    type Args = Self;
    type Message = ();
    type Reply = Vec<u64>;

    async fn start(listener: Self, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        if listener.subscribes_in_start {
            listen(ctx);
        }
        Ok(listener)
    }

    async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        if !self.subscribes_in_start {
            listen(ctx);
        }
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> Vec<u64> {
        self.seen.clone()
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        ctx.sleep(Duration::from_secs(self.is_slow.into())).await;
        State::of(&*self).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        *self = state.read()?;
        if self.refuses { Err(ChildError::new("not here")) } else { Ok(()) }
    }

    async fn stop(&mut self, _: StopCause, ctx: &mut Context<Self>) {
        ctx.sleep(Duration::from_secs(self.is_slow.into())).await;
    }
}

async fn listening(config: HubConfig, quirk: Option<Quirk>, listener: Listener) -> (Nodes, ChildRef<Ticker>) {
    let network = Network::slow(Duration::from_millis(5));
    let mut nodes = Nodes::new();
    for (name, join) in [("n1", &[][..]), ("n2", &["n1"]), ("n3", &["n1"])] {
        let node = node(&network, name, join).await;
        let hub = node
            .hub(config.clone())
            .child::<Ticker>()
            .child::<Listener>()
            .start()
            .await
            .unwrap();
        nodes.push((node, hub));
    }

    until("all have joined", || nodes.iter().all(|(_, hub)| hub.members().len() == 3)).await;
    let ticker = nodes[0].1.get_or_start::<Ticker>("t", quirk).await.unwrap();
    nodes[0].1.get_or_start::<Listener>("l", listener).await.unwrap();
    assert_eq!(seen(&nodes).await, [0], "a gap marks the beginning");

    (nodes, ticker)
}

async fn seen(nodes: &Nodes) -> Vec<u64> {
    sleep(Duration::from_secs(6)).await;
    nodes[0].1.child_ref::<Listener>("l").unwrap().call(()).await.unwrap()
}

/// In Orleans, subscribing again makes a second subscription (dotnet/orleans#850).
#[tokio::test(start_paused = true)]
async fn each_event_arrives_once_while_both_children_move_or_fail_to() {
    for subscribes_in_start in [false, true] {
        let [hot, cold] = swaps();
        for (config, refuses) in [(hot.clone(), true), (hot, false), (cold, false)] {
            let listener = Listener { subscribes_in_start, refuses, ..Listener::default() };
            let (nodes, ticker) = listening(config, None, listener).await;
            let moves = async {
                for _ in 0..4 {
                    assert_eq!(tokio::join!(move_on(&nodes, "l"), move_on(&nodes, "t")), (!refuses, true));
                }
            };

            tokio::join!(moves, async {
                for _ in 0..50 {
                    ticker.call(2).await.unwrap();
                    sleep(Duration::from_millis(3)).await;
                }
            });
            assert_eq!(seen(&nodes).await, Vec::from_iter(0..=100));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_subscribes_just_before_its_publisher_starts_gets_one_gap() {
    let node = node(&Network::slow(Duration::from_millis(5)), "n1", &[]).await;
    let [config, _] = swaps();
    let hub = node.hub(config).child::<Ticker>().child::<Listener>().start().await.unwrap();

    hub.get_or_start::<Listener>("l", Listener::default()).await.unwrap();
    sleep(Duration::from_millis(200)).await;
    let ticker = hub.get_or_start::<Ticker>("t", None).await.unwrap();
    sleep(Duration::from_millis(200)).await;
    ticker.call(2).await.unwrap();

    assert_eq!(seen(&vec![(node, hub)]).await, [0, 1, 2]);
}

/// In Orleans, a consumer that resumed an idle stream got the last event twice (dotnet/orleans#7686).
#[tokio::test(start_paused = true)]
async fn an_idle_subscription_resumes_after_its_last_event() {
    for (config, idle) in swaps().into_iter().zip([1, 20]) {
        let (nodes, ticker) = listening(config, None, Listener::default()).await;
        ticker.call(2).await.unwrap();
        sleep(Duration::from_secs(idle)).await;
        assert!(move_on(&nodes, "l").await && move_on(&nodes, "t").await);
        ticker.call(1).await.unwrap();
        assert_eq!(seen(&nodes).await, [0, 1, 2, 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_events_arrive_if_the_publisher_ends_during_the_move() {
    // The listener's snapshot is taken after 1 s.
    for (millis, moves, restarts) in [(500, 0, false), (1_200, 0, false), (1_200, 2, false), (1_200, 1, true)] {
        for config in swaps() {
            let listener = Listener { is_slow: true, ..Listener::default() };
            let (nodes, ticker) = listening(config, restarts.then_some(Quirk::StopsAtFive), listener).await;
            ticker.call(2).await.unwrap();

            let end = async {
                sleep(Duration::from_millis(millis)).await;
                for _ in 0..moves {
                    assert!(move_on(&nodes, "t").await);
                }

                ticker.call(3).await.unwrap();
                if !restarts {
                    nodes[0].1.stop_children([id("t")]).await.unwrap();
                }
            };
            assert!(tokio::join!(move_on(&nodes, "l"), end).0);
            assert_eq!(seen(&nodes).await, [0, 1, 2, 3, 4, 5, 0], "after {millis} ms and {moves} moves");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_closure_ends_its_subscription_for_good() {
    let [hot, _] = swaps();
    let listener = Listener { last_wanted: Some(2), subscribes_in_start: true, ..Listener::default() };
    let (nodes, ticker) = listening(hot, None, listener).await;
    for _ in 0..3 {
        ticker.call(4).await.unwrap();
        assert_eq!(seen(&nodes).await, [0, 1, 2]);
        assert!(move_on(&nodes, "l").await);
    }
}
