//! Measures very long queues. `QUEUE_SIZE` sets their length, and `--nocapture` shows the figures. With
//! `TIME_LIMITS=1`, a delay of 2 s fails.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, join_all, join4};
use process_hub_durable::__private::simulation::without_audit;
use process_hub_durable::StateStore;
use process_hub_durable::prelude::*;
use process_hub_durable::store::{
    Due, Listing, Loaded, Profile, Read, RowPage, RowRead, RowStore, RowWrite, Scan, Sqlite, StoreError, StoreId,
    Write, Written,
};
use process_hub_typed::{ChildId, Hub, NodeHandle};
use tempfile::tempdir;

use super::{Task, Worker, worker};
use crate::support::{Cart, Items, add, cart, node, shop};

/// A store, or its rows, and the bytes that were written to it.
struct Counted<S>(S, Arc<AtomicUsize>);

fn head_bytes(write: &Write) -> usize {
    write.row.as_ref().map_or(0, |row| row.body.len())
}

impl<S: StateStore> StateStore for Counted<S> {
    async fn open(&self, cluster: &str, fresh: StoreId) -> Result<StoreId, StoreError> {
        self.0.open(cluster, fresh).await
    }
    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        self.0.load(reads).await
    }
    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        self.1.fetch_add(writes.iter().map(head_bytes).sum(), Ordering::Relaxed);
        self.0.write(writes).await
    }
    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        self.0.due(scan).await
    }
    async fn list(&self, listing: &Listing) -> Result<Vec<ChildId>, StoreError> {
        self.0.list(listing).await
    }
    fn profile(&self) -> Profile {
        self.0.profile()
    }
    fn rows(&self) -> Option<Arc<dyn RowStore>> {
        Some(Arc::new(Counted(self.0.rows()?, self.1.clone())))
    }
}

impl RowStore for Counted<Arc<dyn RowStore>> {
    fn prepare(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.0.prepare()
    }
    fn read<'a>(&'a self, reads: &'a [RowRead]) -> BoxFuture<'a, Result<Vec<RowPage>, StoreError>> {
        self.0.read(reads)
    }
    fn write<'a>(&'a self, writes: &'a [RowWrite]) -> BoxFuture<'a, Vec<Written>> {
        for write in writes {
            let puts = write.puts.iter().map(|put| put.key.len() + put.value.len());
            let rows: usize = puts.chain(write.removals.iter().map(|key| key.len())).sum();
            self.1.fetch_add(head_bytes(&write.head) + rows, Ordering::Relaxed);
        }
        self.0.write(writes)
    }
}

fn size() -> u64 {
    std::env::var("QUEUE_SIZE").map_or(10_000, |text| text.parse().unwrap())
}

async fn start(store: impl StateStore) -> (NodeHandle, Hub) {
    let node = node("n1", None).await;
    let hub = without_audit(shop(&node, store))
        .durable::<Worker>()
        .durable::<Cart>()
        .start()
        .await
        .unwrap();

    hub.ready().await.unwrap();
    (node, hub)
}

/// Waits without a deadline, since the size is free.
async fn wait(mut holds: impl AsyncFnMut() -> bool) {
    while !holds().await {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn wait_for_count(hub: &Hub, id: &str, count: u64) {
    wait(async || worker(hub, id).query(()).await.unwrap() >= count).await;
    assert_eq!(worker(hub, id).query(()).await, Ok(count));
}

/// Calls `w` for a thousand numbers at a time, which fit one turn.
async fn call_for(hub: &Hub, count: u64, task: impl Fn(Range<u64>) -> Task) {
    for first in (0..count).step_by(1_000) {
        worker(hub, "w").call(task(first..count.min(first + 1_000))).await.unwrap();
    }
}

async fn work(hub: &Hub, load: &str, size: u64) {
    match load {
        "jobs" => {
            call_for(hub, size, |numbers| Task::Send("w".into(), numbers, Task::Job.into())).await;
            wait_for_count(hub, "w", size).await;
        }
        "fan_out" => {
            call_for(hub, size, |numbers| Task::FanOut("r".into(), numbers, Task::Count.into())).await;
            wait(async || hub.durables().info("worker", "w").await.unwrap().unwrap().unsent == 0).await;
            for number in (0..size).step_by(997) {
                assert_eq!(worker(hub, &format!("r{number}")).query(()).await, Ok(1));
            }
        }
        _ => {
            call_for(hub, size, |numbers| Task::Alarms(numbers, Some(86_400))).await;
            call_for(hub, size / 10, |numbers| Task::Ask("r".into(), numbers, Task::Count.into())).await;
            call_for(hub, size / 100, |numbers| Task::Alarms(numbers, Some(0))).await;
            wait_for_count(hub, "w", size / 10 + size / 100).await;
            let info = hub.durables().info("worker", "w").await.unwrap().unwrap();
            assert_eq!(info.alarms.len() as u64 + info.unlisted_alarms, size - size / 100);
        }
    }
}

/// Compares each load with one of a tenth of its size. `connect` returns an empty store of the given name.
pub(crate) async fn costs_grow_linearly<S: StateStore>(connect: impl Fn(&str) -> S) {
    for load in ["jobs", "fan_out", "alarms_and_asks"] {
        let mut costs = Vec::new();
        for size in [size() / 10, size()] {
            let written = Arc::new(AtomicUsize::new(0));
            let (node, hub) = start(Counted(connect(&format!("{load}_{size}")), written.clone())).await;
            let began = Instant::now();
            work(&hub, load, size).await;

            let took = began.elapsed().as_secs_f64();
            let megabytes = written.load(Ordering::Relaxed) as f64 / 1e6;
            let memory = memory_stats::memory_stats().map_or(0, |stats| stats.physical_mem >> 20);
            println!("{load}, {size}: {took:.1} s, {megabytes:.1} MB written, {memory} MiB in the process");
            costs.push((took, megabytes));
            node.shutdown().await;
        }

        let time = costs[1].0 / costs[0].0;
        let bytes = costs[1].1 / costs[0].1;
        println!("{load}: ten times the size takes {time:.1} times the time, and {bytes:.1} times the bytes");
        assert!(bytes < 20.0, "{load} writes more than linearly");
    }
}

/// Measures unrelated work beside receivers that hang, and senders that wait for one of them.
pub(crate) async fn strangers_do_not_wait(store: impl StateStore) {
    let (_node, hub) = start(store).await;
    let receivers = size() / 100;
    let senders = size() / 10 * 4;
    let send = async |from: String, to: &str, task: Task| {
        worker(&hub, &from)
            .call(Task::Send(to.into(), 0..1, task.into()))
            .await
            .unwrap();
    };
    let began = Instant::now();
    call_for(&hub, receivers, |numbers| Task::FanOut("hanging".into(), numbers, Task::Hang.into())).await;
    for first in (0..senders).step_by(200) {
        join_all((first..senders.min(first + 200)).map(|it| send(format!("s{it}"), "hanging0", Task::Count))).await;
    }

    let queued = async |id: &str| {
        hub.durables()
            .info("worker", id)
            .await
            .unwrap()
            .map(|it| (it.unsent, it.parked))
    };
    let waiting = async || {
        let ids: Vec<_> = (0..100).map(|it| format!("s{}", it * senders / 100)).collect();
        join_all(ids.iter().map(|id| queued(id)))
            .await
            .into_iter()
            .filter(|it| *it == Some((1, 0)))
            .count()
    };
    // Some messages pass each time that the receiver's turn has timed out. On a busy machine, the first time may be over.
    let percent = waiting().await;
    let took = began.elapsed();
    println!("{percent} % of the senders wait after {took:.1?}");
    assert!(percent == 100 || took >= Worker::TURN_TIMEOUT, "a message has passed a turn that still hangs");

    // At full size, the span covers the end of the first deliveries, the receivers' timeouts and three waves of retries.
    let span = Duration::from_millis(size() * 2 / 5);
    let message = longest(span, async |round| {
        let to = format!("healthy{round}");
        send("w".into(), &to, Task::Count).await;
        wait_for_count(&hub, &to, 1).await;
    });
    let call = longest(span, async |round| {
        assert_eq!(cart(&hub, &format!("tea{round}")).ask(add("tea")).await, Ok(1));
    });
    let alarm = longest(span, async |round| {
        cart(&hub, &format!("milk{round}")).ask(add("milk")).await.unwrap();
        wait(async || cart(&hub, "bin").read(Items).await.unwrap().len() > round).await;
    });
    // This alarm has no limit, since it takes its turn among the senders' retries.
    let own_alarm = longest(span, async |round| {
        let id = format!("ringing{round}");
        worker(&hub, &id).call(Task::Alarms(0..1, Some(0))).await.unwrap();
        wait_for_count(&hub, &id, 1).await;
    });
    let (message, call, alarm, own_alarm) = join4(message, call, alarm, own_alarm).await;
    // Milk turns sour after this long.
    let alarm = alarm.saturating_sub(Duration::from_millis(300));
    println!("the longest delays in {span:?}, beside {receivers} hanging receivers and {senders} waiting senders:");
    println!("a message {message:.1?}, another kind's call {call:.1?}, its alarm with a message {alarm:.1?}");
    println!("an alarm of the senders' own kind {own_alarm:.1?}");

    wait(async || queued("w").await.is_some_and(|(unsent, _)| unsent as u64 <= receivers)).await;
    assert_eq!(queued("w").await, Some((receivers as usize, 0)));
    println!("{} % of the senders still wait", waiting().await);
    let has_limits = std::env::var("TIME_LIMITS").is_ok_and(|value| value == "1");
    assert!(!has_limits || message.max(call).max(alarm) < Duration::from_secs(2));
}

/// Repeats some work throughout a span, and returns its longest time. The work gets the number of its round.
async fn longest(span: Duration, work: impl AsyncFn(usize)) -> Duration {
    let end = Instant::now() + span;
    let mut longest = Duration::ZERO;
    let mut round = 0;
    while Instant::now() < end {
        let began = Instant::now();
        work(round).await;
        longest = longest.max(began.elapsed());
        round += 1;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    longest
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn long_queues_cost_linearly_on_sqlite() {
    let dir = tempdir().unwrap();
    costs_grow_linearly(|name| Sqlite::open(dir.path().join(name))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn long_queues_delay_no_stranger_on_sqlite() {
    let dir = tempdir().unwrap();
    strangers_do_not_wait(Sqlite::open(dir.path().join("store.db"))).await;
}
