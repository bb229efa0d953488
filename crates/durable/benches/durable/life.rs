//! One child with a long history, a hot child, and an overloaded one, on SQLite or PostgreSQL.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use deadpool_postgres::Pool;
use futures_util::future::join_all;
use process_hub_durable::prelude::*;
use process_hub_durable::store::{AnyStore, Postgres, Sqlite};
use process_hub_durable::{Budget, Log};
use process_hub_tcp::Node;
use process_hub_typed::{Hub, HubConfig, HubId, NodeHandle};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::{ROUNDS, database, latency, noise, rate, report, run, scatter};

const KEYS: u64 = 1_000_000;
const PART: u64 = 20_000;
const SENDERS: u64 = 100_000;
/// A gigabyte: this many calls each append 16 entries of 16 KiB.
const APPENDS: u64 = 4_096;
const ENTRIES: Log<Bytes> = Log::new("entries");

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

#[derive(Serialize, Deserialize)]
enum Change {
    Add,
    AddSlowly,
    Notify,
    Append(Bytes),
}

impl Durable for Counter {
    const KIND: &'static str = "counter";
    const ROWS: bool = true;
    /// Long enough to hold all keys at once, and short enough to see them expire.
    const KEEP_KEYS: Duration = Duration::from_secs(600);
    type Message = Change;
    type Query = ();
    type Reply = u64;

    async fn handle(&mut self, change: Change, ctx: &mut Turn<Self>) -> u64 {
        match change {
            Change::Add => {}
            Change::AddSlowly => ctx.sleep(Duration::from_millis(100)).await,
            Change::Notify => ctx.send::<Self>("old", Change::Add).unwrap(),
            Change::Append(entry) => {
                for _ in 0..16 {
                    _ = ctx.log(ENTRIES).append(&entry).unwrap();
                }
            }
        }

        self.0 += 1;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

pub(super) enum Store {
    Sqlite(TempDir),
    Postgres(String, Pool),
}

impl Store {
    pub(super) async fn new(store: &str, name: &str) -> Self {
        if store == "sqlite" {
            return Self::Sqlite(tempfile::tempdir().unwrap());
        }
        let (url, pool) = database(name, 1).await;
        Self::Postgres(url, pool)
    }

    async fn start(&self) -> (NodeHandle, Hub) {
        self.start_with::<Counter>().await
    }

    /// A node with a budget of 64 MiB, on which all shards run.
    pub(super) async fn start_with<D: Durable>(&self) -> (NodeHandle, Hub) {
        let store = match self {
            Self::Sqlite(dir) => AnyStore::new(Sqlite::open(dir.path().join("store.db"))),
            Self::Postgres(url, _) => AnyStore::new(Postgres::new(url).unwrap()),
        };
        let mut config = HubConfig::new(HubId::new("bench").unwrap());
        let mut budget = Budget::default();
        config.first_start = true;
        budget.bytes = 64 << 20;

        let node = Node::builder("n1").listen("127.0.0.1:0").start().await.unwrap();
        let hub = process_hub_durable::__private::simulation::without_audit(node.hub(config));
        let hub = hub
            .state_store(store)
            .durable_budget(budget)
            .durable::<D>()
            .start()
            .await
            .unwrap();

        while hub.children().running().len() < 256 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }

        (node, hub)
    }

    async fn number(&self, query: &str) -> i64 {
        match self {
            Self::Sqlite(dir) => {
                let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
                database.query_row(query, [], |row| row.get(0)).unwrap()
            }
            Self::Postgres(_, pool) => pool.get().await.unwrap().query_one(query, &[]).await.unwrap().get(0),
        }
    }

    /// The bytes of WAL that `work` writes.
    async fn logged(&self, work: impl Future) -> f64 {
        let Self::Sqlite(dir) = self else {
            let position = || self.number("SELECT (pg_current_wal_lsn() - '0/0')::bigint");
            let before = position().await;
            work.await;
            return (position().await - before) as f64;
        };

        // The log is emptied, and then only grows while this connection reads.
        let reader = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
        while reader
            .query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |is_busy| is_busy.get(0))
            .unwrap()
        {}

        reader.execute_batch("BEGIN").unwrap();
        reader.query_row("SELECT 1 FROM sqlite_master", [], |_| Ok(())).unwrap();
        work.await;
        dir.path().join("store.db-wal").metadata().unwrap().len() as f64
    }
}

/// The largest size that the process has had, which only Linux reports.
fn peak_mib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    Some(status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse::<u64>().ok()? >> 10)
}

fn counter(hub: &Hub, id: &str) -> DurableRef<Counter> {
    hub.durable_ref(id).unwrap().with_timeout(Duration::from_secs(120))
}

/// Keys that look like UUIDs, and so spread over the whole index.
async fn keyed(child: &DurableRef<Counter>, number: u64) -> u64 {
    let key = format!("{:018x}{:018x}", scatter(number, u64::MAX), scatter(!number, u64::MAX));
    child.call_once(&key, Change::Add).await.unwrap()
}

/// Gives the child `old` a long history, and compares it with young children in the same store.
pub(super) async fn life(store: Store) {
    let (node, hub) = store.start().await;
    let began = Instant::now();
    let old = Arc::new(counter(&hub, "old"));
    let stage = |name: &str| {
        let megabytes = memory_stats::memory_stats().unwrap().physical_mem >> 20;
        println!(
            "{name}: after {:.0?}, the process has {megabytes} MiB, at its peak {}",
            began.elapsed(),
            peak_mib().unwrap_or(0)
        );
    };
    stage("an idle node");
    let entry = Bytes::from(noise(1, 16 << 10));
    let append = Arc::new((old.clone(), entry));
    run(
        4,
        |number| number < APPENDS,
        with!(append, |_number| append.0.call(Change::Append(append.1.clone())).await.unwrap()),
    )
    .await;
    stage("a log of 1 GiB");
    run(
        256,
        |id| id < SENDERS,
        with!(hub, |id| counter(&hub, &id.to_string()).call(Change::Notify).await.unwrap()),
    )
    .await;
    while old.query(()).await.unwrap() < APPENDS + SENDERS {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stage("messages from 100,000 senders");
    // In parts, so that the list of latencies does not count as the node's memory.
    let part = |first| run(256, |number| number < PART, with!(old, |number| keyed(&old, first + number).await));
    for first in (0..KEYS - PART).step_by(PART as usize) {
        part(first).await;
    }
    let logged = store.logged(part(KEYS - PART)).await / PART as f64;
    stage(&format!("a million keyed calls, the last with {logged:.0} bytes of WAL each"));
    assert!(keyed(&old, 0).await <= APPENDS + SENDERS + 1_000, "the first key is remembered");
    assert_eq!(old.query(()).await, Ok(APPENDS + SENDERS + KEYS));

    let mut calls = Vec::new();
    let mut bytes = Vec::new();
    let mut wakes = Vec::new();
    for round in 0..ROUNDS as u64 {
        let mut both = Vec::new();
        for child in [old.clone(), Arc::new(counter(&hub, &format!("young {round}")))] {
            let calls = |first| latency(1_000, with!(child, |number| keyed(&child, first + number).await));
            let first = KEYS + round * 2_000;
            both.push((calls(first).await, store.logged(calls(first + 1_000)).await / 1e3));
        }

        calls.push((both[0].0, both[1].0));
        bytes.push((both[0].1, both[1].1));
    }
    node.shutdown().await;
    for _ in 0..5 * ROUNDS {
        let (node, hub) = store.start().await;
        let wake = async |id: &str| {
            let began = Instant::now();
            counter(&hub, id).query(()).await.unwrap();
            began.elapsed().as_secs_f64() * 1e6
        };
        wake("young 0").await;
        wakes.push((wake("old").await, wake("young 1").await));
        node.shutdown().await;
    }
    report("the last thousand keyed calls beside a child's first, µs for one", &mut calls);
    report("the same, bytes of WAL for one", &mut bytes);
    report("its wake beside a young child's, µs", &mut wakes);

    let (_node, hub) = store.start().await;
    counter(&hub, "old").delete().await.unwrap();
    let rows = || store.number("SELECT count(*) FROM process_hub_rows WHERE id = 'old'");
    for (name, most) in [("the deleted log is gone", SENDERS + KEYS + 10_000), ("the expired keys are gone", SENDERS)] {
        while rows().await > most as i64 {
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
        stage(&format!("{name}, and {} rows remain", rows().await));
    }
}

pub(super) async fn hot(store: Store) {
    let (_node, hub) = store.start().await;
    let child = Arc::new(counter(&hub, "hot"));
    let mut random = Vec::new();
    let mut ascending = Vec::new();
    for round in 0..ROUNDS as u64 {
        let with_keys = rate(with!(child, |number| keyed(&child, round << 32 | number).await)).await;
        let without = rate(with!(child, |_number| child.call(Change::Add).await.unwrap())).await;
        let key = move |number: u64| format!("{round:018}{number:018}");
        random.push((with_keys, without));
        ascending.push((rate(with!(child, |n| child.call_once(&key(n), Change::Add).await.unwrap())).await, without));
    }

    report("one child, calls a second with random keys beside calls without keys", &mut random);
    report("the same with ascending keys", &mut ascending);
}

/// A child that can take ten calls a second gets twenty, for a minute.
pub(super) async fn overload(store: Store) {
    let (_node, hub) = store.start().await;
    let others = async |count| {
        let mut latencies = Vec::new();
        for number in 0..count {
            tokio::time::sleep(Duration::from_millis(20)).await;
            let began = Instant::now();
            counter(&hub, &(number % 10).to_string()).call(Change::Add).await.unwrap();
            latencies.push(began.elapsed());
        }

        latencies.sort();
        latencies[count / 2]
    };

    let slow = hub.durable_ref::<Counter>("slow").unwrap();
    let before = others(1_000).await;
    let began = Instant::now();
    let call = async |number: u64| {
        tokio::time::sleep(Duration::from_millis(50 * number)).await;
        slow.call(Change::AddSlowly).await.ok().map(|_| began.elapsed())
    };
    let (calls, during) = tokio::join!(join_all((0..1_200).map(call)), others(2_000));
    let acknowledged = calls.iter().flatten().count();
    let applied = slow.query(()).await.unwrap();
    let in_time = calls.iter().flatten().filter(|at| at.as_secs() < 60).count();
    println!("at twice its capacity: {in_time} of a possible 600 acknowledged in a minute");
    println!(
        "in all {acknowledged} acknowledged and {applied} applied; other children took {during:.1?}, before {before:.1?}"
    );
}
