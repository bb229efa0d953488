//! Measures what subscriptions cost: quiet ones to remote children, and the memory and time of subscribing children.
//!
//! The nodes share one process and one thread, and communicate over loopback. Times are the processor time of all nodes.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cpu_time::ProcessTime;
use kameo::actor::{ActorRef, Spawn};
use process_hub::NodeHandle;
use process_hub::prelude::*;
use process_hub_tcp::Node;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::process::{members, memory};
use crate::{Result, report};

const QUIET_SUBSCRIPTIONS: usize = 100_000;
const LISTENERS: usize = 10_000;
/// Longer than a node keeps an event or a fetch.
const SETTLING: Duration = Duration::from_secs(12);
const QUIET: Duration = Duration::from_secs(6);
const EVENTS: usize = 50;
const EVENT_BYTES: usize = 100;

/// How many updates the listeners have yet to handle.
static OUTSTANDING: AtomicUsize = AtomicUsize::new(0);
static ALL_HANDLED: Notify = Notify::const_new();

fn count_update() {
    if OUTSTANDING.fetch_sub(1, Ordering::Relaxed) == 1 {
        ALL_HANDLED.notify_one();
    }
}

struct Room;

impl Publisher for Room {
    type Event = String;
}

impl Child for Room {
    const KIND: &'static str = "room";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> std::result::Result<Self, ChildError> {
        Ok(Room)
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) {
        ctx.publish(&"x".repeat(EVENT_BYTES)).unwrap();
    }
}

/// Subscribes at its first message that is true.
struct Listener;

impl Child for Listener {
    const KIND: &'static str = "listener";
    type Args = ();
    type Message = bool;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> std::result::Result<Self, ChildError> {
        Ok(Listener)
    }

    async fn handle(&mut self, subscribes: bool, ctx: &mut Context<Self>) {
        if subscribes {
            let room = ctx.hub().child_ref::<Room>("room").unwrap();
            ctx.subscribe(&room, |_, _, _| count_update());
        }
    }
}

impl kameo::Actor for Listener {
    type Args = Self;
    type Error = Infallible;

    async fn on_start(listener: Self, _: ActorRef<Self>) -> std::result::Result<Self, Infallible> {
        Ok(listener)
    }
}

impl kameo::message::Message<String> for Listener {
    type Reply = ();

    async fn handle(&mut self, _: String, _: &mut kameo::message::Context<Self, ()>) {
        count_update();
    }
}

/// A node of weight 0 runs no child.
async fn cluster(weights: &[u32]) -> Result<Vec<(NodeHandle, Hub)>> {
    let mut first = None;
    let mut nodes = Vec::new();
    for (number, weight) in (1..).zip(weights) {
        let builder = Node::builder(format!("n{number}")).listen("127.0.0.1:0");
        let node = builder.join(first.clone()).weight(*weight).start().await?;
        first.get_or_insert_with(|| node.listens_at().to_string());

        let config = HubConfig::new("bench".parse()?);
        let hub = node.hub(config).child::<Room>().child::<Listener>().start().await?;
        nodes.push((node, hub));
    }

    for (_, hub) in &nodes {
        members(hub, weights.len()).await?;
    }
    Ok(nodes)
}

async fn start_many<C: Child<Args = ()>>(hub: &Hub, count: usize) -> Result<Vec<String>> {
    let names = Vec::from_iter((0..count).map(|number| format!("c{number}")));
    for names in names.chunks(1_000) {
        let specs = names.iter().map(|name| Ok(ChildSpec::of::<C>(name, ())?));
        hub.start_children(specs.collect::<Result<Vec<_>>>()?).await?;
    }
    Ok(names)
}

/// Reports the share of a core that two nodes use, while one subscribes to each child of the other.
pub async fn quiet() -> Result<()> {
    let nodes = cluster(&[1, 0]).await?;
    let mut subscriptions = Vec::new();
    for name in start_many::<Room>(&nodes[0].1, QUIET_SUBSCRIPTIONS).await? {
        subscriptions.push(nodes[1].1.child_ref::<Room>(name)?.subscribe().await?);
    }
    sleep(SETTLING).await;

    let began = ProcessTime::now();
    sleep(QUIET).await;
    report("quiet", 100.0 * began.elapsed().div_duration_f64(QUIET));
    Ok(())
}

/// Reports the memory and the time of subscribing children on this many nodes.
pub async fn events(size: usize) -> Result<()> {
    let nodes = cluster(&vec![1; size]).await?;
    let hub = &nodes[0].1;
    let room = hub.get_or_start::<Room>("room", ()).await?;
    let names = start_many::<Listener>(hub, LISTENERS).await?;
    let call_each = async |subscribes| -> Result<()> {
        for name in &names {
            hub.child_ref::<Listener>(name)?.call(subscribes).await?;
        }
        Ok(())
    };
    call_each(false).await?;

    // The first update is the gap that marks the beginning.
    let memory_before = memory()?;
    OUTSTANDING.store(LISTENERS, Ordering::Relaxed);
    call_each(true).await?;
    ALL_HANDLED.notified().await;

    report(&format!("event-{size}"), delivery_time(async || Ok(room.call(()).await?)).await?);
    report(&format!("subscriber-{size}"), (memory()? - memory_before) / LISTENERS as f64);
    Ok(())
}

/// Reports the time of an event that a task tells each of as many actors.
pub async fn kameo_events() -> Result<()> {
    let listeners = Vec::from_iter((0..LISTENERS).map(|_| <Listener as Spawn>::spawn(Listener)));
    let event = "x".repeat(EVENT_BYTES);
    let publish = async || {
        for listener in &listeners {
            listener.tell(event.clone()).send().await?;
        }
        Ok(())
    };

    // The first round includes the starts.
    delivery_time(&publish).await?;
    report("kameo-event", delivery_time(&publish).await?);
    Ok(())
}

/// The microseconds for one event and one listener.
async fn delivery_time(publish: impl AsyncFn() -> Result<()>) -> Result<f64> {
    let began = ProcessTime::now();
    for _ in 0..EVENTS {
        OUTSTANDING.store(LISTENERS, Ordering::Relaxed);
        publish().await?;
        ALL_HANDLED.notified().await;
    }
    Ok(began.elapsed().as_secs_f64() * 1e6 / (EVENTS * LISTENERS) as f64)
}
