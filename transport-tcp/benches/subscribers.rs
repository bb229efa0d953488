//! Benchmarks one child with 10,000 subscribers on three nodes, against `tokio::sync::broadcast` with as many
//! receivers.
//!
//! Run it with `cargo bench -p process-hub-tcp --bench subscribers`. The nodes share one process and one runtime, and
//! communicate over loopback. The publisher sends a burst of 100-byte events, and sends the next burst once every
//! subscriber has received the previous one.

#![expect(clippy::unwrap_used, reason = "a bench ends where what it needs is not there")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use process_hub_tcp::Node;
use process_hub_typed::prelude::*;
use tokio::sync::{Notify, broadcast};
use tokio::task::JoinSet;

const SUBSCRIBERS: usize = 10_000;
const RUN: Duration = Duration::from_secs(1);

struct Room;

impl Publisher for Room {
    type Event = String;
}

impl Child for Room {
    const KIND: &'static str = "room";
    type Args = ();
    type Message = usize;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Room)
    }

    async fn handle(&mut self, burst: usize, ctx: &mut Context<Self>) {
        for _ in 0..burst {
            _ = ctx.publish(&line()).unwrap();
        }
    }
}

fn line() -> String {
    "x".repeat(100)
}

/// Counts the subscribers that have received a burst.
#[derive(Default)]
struct Arrivals(AtomicUsize, Notify);

impl Arrivals {
    fn arrive(&self) {
        if (self.0.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(SUBSCRIBERS) {
            self.1.notify_one();
        }
    }

    /// Publishes one burst after another, and returns the number of deliveries per second.
    async fn rate(&self, burst: usize, publish: impl AsyncFn()) -> f64 {
        let began = Instant::now();
        let mut bursts = 0;
        while began.elapsed() < RUN {
            publish().await;
            self.1.notified().await;
            bursts += 1;
        }

        (bursts * burst * SUBSCRIBERS) as f64 / began.elapsed().as_secs_f64()
    }
}

async fn of_broadcast(burst: usize) -> f64 {
    let sender = broadcast::Sender::new(4_096);
    let arrivals = Arc::<Arrivals>::default();
    let mut tasks = JoinSet::new();
    for _ in 0..SUBSCRIBERS {
        let mut receiver = sender.subscribe();
        let arrivals = arrivals.clone();
        tasks.spawn(async move {
            loop {
                for _ in 0..burst {
                    let line: Arc<String> = receiver.recv().await.unwrap();
                    assert_eq!(line.len(), 100);
                }
                arrivals.arrive();
            }
        });
    }

    let rate = arrivals
        .rate(burst, async || (0..burst).for_each(|_| _ = sender.send(Arc::new(line())).unwrap()))
        .await;
    tasks.shutdown().await;
    rate
}

async fn of_rooms(rooms: &[ChildRef<Room>], burst: usize) -> f64 {
    let arrivals = Arc::<Arrivals>::default();
    let mut tasks = JoinSet::new();
    for room in rooms.iter().cycle().take(SUBSCRIBERS) {
        let mut updates = room.subscribe().await.unwrap();
        let arrivals = arrivals.clone();
        tasks.spawn(async move {
            loop {
                for _ in 0..burst {
                    assert!(matches!(updates.next().await, Some(Update::Event(_, line)) if line.len() == 100));
                }
                arrivals.arrive();
            }
        });
    }

    let rate = arrivals.rate(burst, async || rooms[0].call(burst).await.unwrap()).await;
    tasks.shutdown().await;
    rate
}

/// Prints the process's memory while one subscriber on each node never reads.
async fn stalled(rooms: &[ChildRef<Room>]) {
    let mut stalled = Vec::new();
    let mut reader = rooms[1].subscribe().await.unwrap();
    for room in rooms {
        stalled.push(room.subscribe().await.unwrap());
    }

    for millions in 1..=4 {
        for _ in 0..1_000 {
            rooms[0].call(1_000).await.unwrap();
            for _ in 0..1_000 {
                assert!(matches!(reader.next().await, Some(Update::Event(..))));
            }
        }

        let memory = memory_stats::memory_stats().unwrap().physical_mem >> 20;
        println!("{millions} million events past stalled subscribers: {memory} MiB");
    }
}

#[tokio::main]
async fn main() {
    let mut first = None;
    let mut hubs = Vec::new();
    for n in 1..=3 {
        let node = Node::builder(format!("n{n}")).join(first.clone()).start().await.unwrap();
        first.get_or_insert_with(|| node.listens_at().to_string());

        let hub = node
            .hub(HubConfig::new(HubId::new("bench").unwrap()))
            .child::<Room>()
            .start()
            .await
            .unwrap();

        hub.ready().await.unwrap();
        hubs.push((node, hub));
    }

    let mut rooms = Vec::new();
    for (_, hub) in &hubs {
        rooms.push(hub.get_or_start::<Room>("room", ()).await.unwrap());
    }
    stalled(&rooms).await;

    for burst in [1, 100] {
        let mut pairs = Vec::new();
        for _ in 0..5 {
            let ours = of_rooms(&rooms, burst).await;
            let theirs = of_broadcast(burst).await;
            pairs.push((ours / theirs, ours / 1e6, theirs / 1e6));
        }

        pairs.sort_by(|a, b| a.0.total_cmp(&b.0));
        let (ratio, ours, theirs) = pairs[2];
        let low = pairs[0].0;
        let high = pairs[4].0;
        println!(
            "bursts of {burst}: {ours:.1} and {theirs:.1} million a second, ratio {ratio:.2} ({low:.2} to {high:.2})"
        );
    }
}
