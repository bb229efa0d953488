//! Measures what subscriptions cost: quiet ones to remote children, and the memory and time of subscribing children.
//!
//! Run it with `cargo bench -p process-hub-tcp --bench subscriptions`. `COUNT` sets the number of quiet subscriptions, and
//! a tenth as many children subscribe. The nodes share one process and one thread, and communicate over loopback. Times
//! are the processor time of all nodes.

#![expect(clippy::unwrap_used, reason = "a bench ends where what it needs is not there")]

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cpu_time::ProcessTime;
use process_hub_tcp::Node;
use process_hub_typed::NodeHandle;
use process_hub_typed::prelude::*;
use tokio::sync::Notify;
use tokio::time::sleep;

#[global_allocator]
static HEAP: peak_alloc::PeakAlloc = peak_alloc::PeakAlloc;

/// Longer than a node keeps an event or a fetch.
const SETTLING: Duration = Duration::from_secs(12);
const QUIET: Duration = Duration::from_secs(10);
const EVENTS: usize = 20;

/// How many updates the listeners have yet to handle.
static OUTSTANDING: AtomicUsize = AtomicUsize::new(0);
static ALL_HANDLED: Notify = Notify::const_new();

struct Room;

impl Publisher for Room {
    type Event = String;
}

impl Child for Room {
    const KIND: &'static str = "room";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Room)
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) {
        ctx.publish(&"x".repeat(100)).unwrap();
    }
}

/// Subscribes at its first message that is true.
struct Listener;

impl Child for Listener {
    const KIND: &'static str = "listener";
    type Args = ();
    type Message = bool;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Listener)
    }

    async fn handle(&mut self, subscribes: bool, ctx: &mut Context<Self>) {
        if subscribes {
            let room = ctx.hub().child_ref::<Room>("room").unwrap();
            ctx.subscribe(&room, |_, _, _| {
                if OUTSTANDING.fetch_sub(1, Ordering::Relaxed) == 1 {
                    ALL_HANDLED.notify_one();
                }
            });
        }
    }
}

/// A node of weight 0 runs no child.
async fn cluster(weights: &[u32]) -> Vec<(NodeHandle, Hub)> {
    let mut first = None;
    let mut nodes = Vec::new();
    for (number, weight) in (1..).zip(weights) {
        let builder = Node::builder(format!("n{number}")).join(first.clone()).weight(*weight);
        let node = builder.start().await.unwrap();
        first.get_or_insert_with(|| node.listens_at().to_string());

        let config = HubConfig::new(HubId::new("bench").unwrap());
        let hub = node.hub(config).child::<Room>().child::<Listener>().start().await.unwrap();
        hub.ready().await.unwrap();
        nodes.push((node, hub));
    }

    nodes
}

async fn start_many<C: Child<Args = ()>>(hub: &Hub, count: usize) -> Vec<String> {
    let names = Vec::from_iter((0..count).map(|number| format!("c{number}")));
    for names in names.chunks(1_000) {
        let specs = names.iter().map(|name| ChildSpec::of::<C>(name, ()).unwrap());
        hub.start_children(specs).await.unwrap();
    }
    names
}

/// The share of a core in percent, and the bytes that the nodes send in a second.
async fn at_rest(nodes: &[(NodeHandle, Hub)]) -> (f64, u64) {
    let sent = || nodes.iter().map(|(node, _)| node.stats().bytes_sent).sum::<u64>();
    sleep(SETTLING).await;

    let sent_before = sent();
    let began = ProcessTime::now();
    sleep(QUIET).await;
    (100.0 * began.elapsed().div_duration_f64(QUIET), (sent() - sent_before) / QUIET.as_secs())
}

async fn quiet_subscriptions(count: usize) {
    let nodes = cluster(&[100, 0]).await;
    let names = start_many::<Room>(&nodes[0].1, count).await;
    let (idle_share, idle_bytes) = at_rest(&nodes).await;

    let heap_before = HEAP.current_usage();
    let mut subscriptions = Vec::with_capacity(count);
    for name in &names {
        subscriptions.push(nodes[1].1.child_ref::<Room>(name).unwrap().subscribe().await.unwrap());
    }

    let (share, bytes) = at_rest(&nodes).await;
    let heap = (HEAP.current_usage() - heap_before) / count;
    println!(
        "{count} quiet subscriptions: {share:.2} % of a core, {bytes} bytes a second, {heap} bytes of memory each"
    );
    println!("the same nodes without them: {idle_share:.2} % of a core, {idle_bytes} bytes a second");
    shut_down(nodes).await;
}

async fn subscribing_children(count: usize, weights: &[u32]) {
    let nodes = cluster(weights).await;
    let hub = &nodes[0].1;
    let room = hub.get_or_start::<Room>("room", ()).await.unwrap();
    let names = start_many::<Listener>(hub, count).await;
    let call_each = async |subscribes| {
        for name in &names {
            hub.child_ref::<Listener>(name).unwrap().call(subscribes).await.unwrap();
        }
    };
    call_each(false).await;

    // The first update is the gap that marks the beginning.
    let heap_before = HEAP.current_usage();
    OUTSTANDING.store(count, Ordering::Relaxed);
    call_each(true).await;
    ALL_HANDLED.notified().await;

    let began = ProcessTime::now();
    for _ in 0..EVENTS {
        OUTSTANDING.store(count, Ordering::Relaxed);
        room.call(()).await.unwrap();
        ALL_HANDLED.notified().await;
    }

    let micros = began.elapsed().as_secs_f64() * 1e6 / (EVENTS * count) as f64;
    let heap = (HEAP.current_usage() - heap_before) / count;
    println!(
        "{count} children on {} node(s): {micros:.2} µs a delivery, {heap} bytes a subscription",
        nodes.len()
    );
    shut_down(nodes).await;
}

async fn shut_down(nodes: Vec<(NodeHandle, Hub)>) {
    for (node, _) in nodes {
        node.shutdown().await;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let count = std::env::var("COUNT").map_or(100_000, |count| count.parse().unwrap());
    subscribing_children(count / 10, &[100]).await;
    subscribing_children(count / 10, &[100, 100]).await;
    quiet_subscriptions(count).await;
}
