//! Subscriptions and streamed replies under all faults. The harness checks the subscriptions by itself.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use process_hub::__private::layer::Layer;
use process_hub::prelude::*;
use process_hub::{Runtime, Subscription};
use serde::{Deserialize, Serialize};

use crate::sim::{Cluster, Faults, Simulation};

const NAMES: [&str; 3] = ["red", "green", "blue"];

/// A durable child that goes idle and is unloaded between most calls.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Room {
    posts: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// `Post(text, times)` publishes `times` events that carry `text`.
    Post(u64, u64),
    /// Sets an alarm that publishes an event and deletes the room after this many milliseconds.
    Close(u64),
}

impl Publisher for Room {
    type Event = (u64, u64);
}

impl Durable for Room {
    const KIND: &'static str = "room";
    type Message = Ask;
    type Query = ();
    type Reply = u64;
    const IDLE: Duration = Duration::from_millis(200);

    async fn handle(&mut self, ask: Ask, ctx: &mut Turn<Self>) -> u64 {
        match ask {
            Ask::Post(text, times) => {
                for _ in 0..times {
                    self.posts += 1;
                    ctx.publish(&(self.posts, text)).unwrap();
                }
            }
            Ask::Close(millis) => ctx.set_alarm("close", Duration::from_millis(millis)),
        }

        self.posts
    }

    fn query(&self, (): ()) -> u64 {
        self.posts
    }

    async fn alarm(&mut self, _: &str, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        ctx.publish(&(0, 0))?;
        ctx.delete();
        Ok(())
    }
}

/// An ordinary child with the same events as `Room`. It answers a post with a stream of a hundred numbers for each
/// event published.
struct Radio(u64);

impl Publisher for Radio {
    type Event = (u64, u64);
}

impl Child for Radio {
    const KIND: &'static str = "radio";
    type Args = ();
    type Message = Ask;
    type Reply = Streamed<u64>;

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        ctx.publish(&(0, 0))?;
        Ok(Radio(0))
    }

    async fn handle(&mut self, ask: Ask, ctx: &mut Context<Self>) -> Streamed<u64> {
        let Ask::Post(text, times) = ask else {
            ctx.stop();
            return ctx.stream(stream::empty());
        };
        for _ in 0..times {
            self.0 += 1;
            ctx.publish(&(self.0, text)).unwrap();
        }

        ctx.stream(stream::iter(0..times * 100))
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        state.read().map(|count| self.0 = count)
    }

    async fn stop(&mut self, _: StopCause, ctx: &mut Context<Self>) {
        ctx.publish(&(0, 1)).unwrap();
    }
}

pub(crate) fn rooms() -> Simulation {
    Simulation::of(|hub| hub.durable::<Room>().child::<Radio>())
}

async fn read(layer: &Layer, mut updates: Subscription<(u64, u64)>, pause: Duration, limit: usize) {
    for _ in 0..limit {
        if updates.next().await.is_none() {
            return;
        }
        if !pause.is_zero() {
            layer.sleep_until(layer.now() + pause).await;
        }
    }
}

/// Spawns a subscriber in a node's process. Some subscribers read slowly, and some leave early.
fn subscribe(cluster: &Cluster, number: u64, node: usize, name: &'static str, is_durable: bool) {
    let pause = Duration::from_millis(cluster.pick(("pause", number), &[0, 0, 0, 300]));
    let limit = cluster.pick(("limit", number), &[3, usize::MAX, usize::MAX]);
    let layer = Layer::of(&cluster.hub(node));
    layer.clone().spawn(async move {
        let updates = match is_durable {
            true => layer.hub().durable_ref::<Room>(name).unwrap().subscribe().await.ok(),
            false => layer.hub().child_ref::<Radio>(name).unwrap().subscribe().await.ok(),
        };
        if let Some(updates) = updates {
            read(&layer, updates, pause, limit).await;
        }
    });
}

/// Spawns a caller in a node's process, which checks that the streamed reply is either complete or ends with an error.
fn call_radio(cluster: &Cluster, node: usize, name: &'static str, ask: Ask) {
    let hub = cluster.hub(node);
    let expected = if let Ask::Post(_, times) = ask { times * 100 } else { 0 };
    Layer::of(&cluster.hub(node)).spawn(async move {
        let Ok(radio) = hub.get_or_start::<Radio>(name, ()).await else { return };
        let Ok(reply) = radio.call(ask).await else { return };
        let mut items: Vec<_> = reply.open(&hub).collect().await;
        let has_failed = items.pop_if(|item| item.is_err()).is_some();
        assert!(has_failed || items.len() as u64 == expected, "{} of {expected} items", items.len());
        assert!(items.into_iter().zip(0..).all(|(item, expected)| item == Ok(expected)));
    });
}

pub(crate) async fn chatter(cluster: Arc<Cluster>) {
    for (number, (node, name)) in (1_000..).zip((0..cluster.size()).flat_map(|node| NAMES.map(|name| (node, name)))) {
        for is_durable in [true, false] {
            subscribe(&cluster, number, node, name, is_durable);
        }
    }

    let operation = async |number| {
        let name = cluster.pick(("name", number), &NAMES);
        let is_durable = cluster.pick(number, &[true, false]);
        let node = cluster.pick(("node", number), &Vec::from_iter(0..cluster.size()));
        let ask = match cluster.pick(("operation", number), &Vec::from_iter(0..12)) {
            0..3 => return subscribe(&cluster, number, node, name, is_durable),
            3 => Ask::Close(cluster.pick(("delay", number), &[0, 2_000])),
            _ => Ask::Post(number, cluster.pick(("times", number), &[1, 1, 6])),
        };

        match is_durable {
            true => _ = cluster.call_durable::<Room>(name, ask).await.unwrap(),
            false => call_radio(&cluster, node, name, ask),
        }
    };

    cluster.workload(80, operation).await;
    // Wait until the last alarms have fired, and long enough that the harness counts any undelivered event as overdue.
    cluster.sleep(Duration::from_secs(4)).await;
}

#[test]
fn subscribers_get_each_event_once_or_a_gap() {
    let simulation = rooms().hub(|config| config.migration = Migration::hot_swap().with_handover());
    simulation.faults(Faults::any()).seeds(0..6).run(chatter);
}

#[test]
fn a_subscription_to_a_durable_child_survives_sleep_and_moves_without_a_gap() {
    rooms().seeds(0..1).run(|cluster| async move {
        let hub = cluster.hub(0);
        let mut subscriptions = Vec::new();
        for name in (0..12).map(|number| format!("r{number}")) {
            subscriptions.push((hub.durable_ref::<Room>(&name).unwrap().subscribe().await.unwrap(), name));
        }

        for round in 1..=3 {
            for (updates, name) in &mut subscriptions {
                cluster.call_durable::<Room>(name, Ask::Post(9, 1)).await.unwrap();
                assert_eq!(updates.next().await, Some(Update::Event(round, Arc::new((round, 9)))));
            }
            cluster.sleep(Duration::from_secs(12)).await;
            assert!((0..3).all(|node| process_hub_durable::__private::simulation::awake(&cluster.hub(node)) == 0));

            if round < 3 {
                cluster
                    .hub(round as usize)
                    .operator()
                    .drain(Duration::from_secs(30))
                    .await
                    .unwrap();
            }
        }
    });
}
