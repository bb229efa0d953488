//! Benchmarks durable children against plain code on the same PostgreSQL server, and at scale.
//!
//!     .ci/servers cargo bench -p process-hub-durable --features postgres -- [calls] [alarms] [scale]
//!
//! `rates`, `life`, `hot`, `overload` and `search` run only if they are named, on PostgreSQL or, with the argument `sqlite`,
//! on SQLite. `serial` too runs only if it is named, and needs no server.
//! `hub/benches/run --before COMMIT rates` also builds this file against that commit, without its modules.

#![expect(clippy::unwrap_used, reason = "a benchmark")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use deadpool_postgres::{Manager, Pool};
use futures_util::future::join_all;
use process_hub_durable::prelude::*;
use process_hub_durable::store::AnyStore;
use process_hub_tcp::Node;
use process_hub_typed::{ChildError, Hub, HubConfig, HubId, NodeHandle};
use serde::{Deserialize, Serialize};
use tokio_postgres::NoTls;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CHILDREN: u64 = 10_000;
const CALLERS: u64 = 512;
const STATE: usize = 1_024;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(2);

static RUNG: AtomicU64 = AtomicU64::new(0);

#[derive(Default, Serialize, Deserialize)]
struct Document {
    edits: u64,
    text: bytes::Bytes,
}

#[derive(Serialize, Deserialize)]
enum Change {
    /// Counts an edit, and gives the document a text of this many bytes.
    Edit(usize),
    RingAt(SystemTime),
}

/// Bytes that do not compress.
fn noise(seed: u64, len: usize) -> Vec<u8> {
    (0..len as u64).map(|at| scatter(seed ^ (at << 32), 256) as u8).collect()
}

fn scatter(number: u64, below: u64) -> u64 {
    process_hub_typed::core::hashing::stable_hash(&number.to_le_bytes()) % below
}

impl Durable for Document {
    const KIND: &'static str = "document";
    type Message = Change;
    type Query = ();
    type Reply = u64;

    async fn handle(&mut self, change: Change, ctx: &mut Turn<Self>) -> u64 {
        match change {
            Change::Edit(len) if self.text.len() != len => self.text = noise(len as u64, len).into(),
            Change::Edit(_) => {}
            Change::RingAt(time) => ctx.set_alarm_at("ring", time),
        }

        self.edits += 1;
        self.edits
    }

    fn query(&self, (): ()) -> u64 {
        self.edits
    }

    async fn alarm(&mut self, _: &str, _: &mut Turn<Self>) -> Result<(), ChildError> {
        RUNG.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

/// An empty database: its URL, and a pool of plain connections.
async fn database(name: &str, connections: usize) -> (String, Pool) {
    let server = std::env::var("TEST_POSTGRES").unwrap_or_else(|_| panic!("run this through `.ci/servers`"));
    let name = format!("{name}_{}", std::process::id());
    let pool = |url: &str| {
        Pool::builder(Manager::new(url.parse().unwrap(), NoTls))
            .max_size(connections)
            .build()
            .unwrap()
    };

    pool(&format!("{server}/postgres"))
        .get()
        .await
        .unwrap()
        .batch_execute(&format!("CREATE DATABASE {name}"))
        .await
        .unwrap();

    (format!("{server}/{name}"), pool(&format!("{server}/{name}")))
}

struct Cluster(Vec<(NodeHandle, Hub)>);

impl Cluster {
    async fn start(url: &str, size: usize) -> Self {
        let mut cluster = Self(Vec::new());
        for _ in 0..size {
            cluster.grow(url).await;
        }
        cluster
    }

    /// Adds a node, and waits until it is ready and every shard (a group of durable children) runs on its owner.
    async fn grow(&mut self, url: &str) {
        let join = self.0.first().map(|(node, _)| node.listens_at().clone());
        let mut config = HubConfig::new(HubId::new("bench").unwrap());
        config.first_start = join.is_none();

        let node = Node::builder(format!("n{}", self.0.len()))
            .listen("127.0.0.1:0")
            .join(join)
            .start()
            .await
            .unwrap();

        let hub = node.hub(config);
        let hub = process_hub_durable::__private::simulation::without_audit(hub);
        let hub = hub
            .state_store(AnyStore::from_url(url).unwrap())
            .durable::<Document>()
            .start()
            .await
            .unwrap();

        hub.ready().await.unwrap();
        for id in (0..256).map(|shard| format!("document.shard.{shard}").parse().unwrap()) {
            let is_placed = |why: process_hub_typed::core::steering::Explanation| {
                hub.child(&id).pid().map(|pid| pid.node) == why.owners.first().cloned()
            };
            while !hub.operator().explain(&id).await.is_ok_and(is_placed) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        self.0.push((node, hub));
    }

    async fn stop(self) {
        join_all(self.0.iter().map(|(node, _)| node.shutdown())).await;
    }

    /// A handle to a document, through a node that is chosen by the document's id.
    fn document(&self, id: u64) -> DurableRef<Document> {
        self.0[scatter(!id, self.0.len() as u64) as usize]
            .1
            .durable_ref(id.to_string())
            .unwrap()
    }
}

/// The usual way without durable children: lock the row, change it, commit.
async fn plain_call(pool: &Pool, id: u64) {
    let mut client = pool.get().await.unwrap();
    let id = id.to_string();
    let select = client
        .prepare_cached("SELECT body FROM plain WHERE id = $1 FOR UPDATE")
        .await
        .unwrap();
    let update = client.prepare_cached("UPDATE plain SET body = $2 WHERE id = $1").await.unwrap();
    let transaction = client.transaction().await.unwrap();
    let mut body: Vec<u8> = transaction.query_one(&select, &[&id]).await.unwrap().get(0);
    body[0] = body[0].wrapping_add(1);
    transaction.execute(&update, &[&id, &body]).await.unwrap();
    transaction.commit().await.unwrap();
}

async fn plain_read(pool: &Pool, id: u64) {
    let client = pool.get().await.unwrap();
    let select = client.prepare_cached("SELECT body FROM plain WHERE id = $1").await.unwrap();
    assert_eq!(
        client
            .query_one(&select, &[&id.to_string()])
            .await
            .unwrap()
            .get::<_, &[u8]>(0)
            .len(),
        STATE
    );
}

/// Runs operations 0, 1, and so on with this many callers, while `more` returns true. Returns the sorted latencies.
async fn run<F: Future<Output = ()> + Send>(
    callers: u64,
    more: impl Fn(u64) -> bool + Send + Sync + 'static,
    operation: impl Fn(u64) -> F + Send + Sync + 'static,
) -> Vec<Duration> {
    let shared = Arc::new((AtomicU64::new(0), more, operation));
    let caller = |_| {
        let shared = shared.clone();
        tokio::spawn(async move {
            let mut latencies = Vec::new();
            while let number = shared.0.fetch_add(1, Ordering::Relaxed)
                && shared.1(number)
            {
                let began = Instant::now();
                shared.2(number).await;
                latencies.push(began.elapsed());
            }

            latencies
        })
    };

    let mut latencies: Vec<_> = join_all((0..callers).map(caller))
        .await
        .into_iter()
        .flat_map(Result::unwrap)
        .collect();
    latencies.sort();
    latencies
}

/// The operations a second of many callers, and their median and 99th percentile latency in microseconds.
async fn under_load<F: Future<Output = ()> + Send>(operation: impl Fn(u64) -> F + Send + Sync + 'static) -> [f64; 3] {
    let began = Instant::now();
    let latencies = run(CALLERS, move |_| began.elapsed() < ROUND, operation).await;
    let percentile = |share: usize| latencies[latencies.len() * share / 100].as_secs_f64() * 1e6;
    [latencies.len() as f64 / began.elapsed().as_secs_f64(), percentile(50), percentile(99)]
}

async fn rate<F: Future<Output = ()> + Send>(operation: impl Fn(u64) -> F + Send + Sync + 'static) -> f64 {
    under_load(operation).await[0]
}

/// The median latency in microseconds, with one caller.
async fn latency<F: Future<Output = ()> + Send>(
    count: u64,
    operation: impl Fn(u64) -> F + Send + Sync + 'static,
) -> f64 {
    let latencies = run(1, move |number| number < count, operation).await;
    latencies[latencies.len() / 2].as_secs_f64() * 1e6
}

/// Prints a row of a table: the two figures of the pair with the median ratio, that ratio, and the range of all ratios.
fn report(what: &str, pairs: &mut [(f64, f64)]) {
    pairs.sort_by(|one, other| (one.0 / one.1).total_cmp(&(other.0 / other.1)));
    let [least, median, most] = [0, pairs.len() / 2, pairs.len() - 1].map(|at| pairs[at].0 / pairs[at].1);
    let (ours, plain) = pairs[pairs.len() / 2];
    println!("| {what} | {ours:.0} | {plain:.0} | {median:.2} | {least:.2} to {most:.2} |");
}

/// Makes an operation that owns a clone of `$shared`.
macro_rules! with {
    ($shared:ident, |$number:ident| $body:expr) => {{
        let $shared = $shared.clone();
        move |$number: u64| {
            let $shared = $shared.clone();
            async move { _ = $body }
        }
    }};
}

mod life;
mod search;
mod serial;

async fn calls() {
    let (url, pool) = database("calls", 32).await;
    let client = pool.get().await.unwrap();
    client
        .batch_execute("CREATE TABLE plain (id text PRIMARY KEY, body bytea NOT NULL) WITH (fillfactor = 80)")
        .await
        .unwrap();

    client
        .execute("INSERT INTO plain SELECT n, $1 FROM generate_series(0, 9999) n", &[&noise(1, STATE)])
        .await
        .unwrap();
    drop(client);

    for nodes in [1, 3] {
        let cluster = Arc::new(Cluster::start(&url, nodes).await);
        let edit = || {
            with!(cluster, |number| cluster
                .document(scatter(number, CHILDREN))
                .call(Change::Edit(STATE))
                .await
                .unwrap())
        };

        run(
            CALLERS,
            |id| id < CHILDREN,
            with!(cluster, |id| cluster.document(id).call(Change::Edit(STATE)).await.unwrap()),
        )
        .await;

        let plain = || with!(pool, |number| plain_call(&pool, scatter(number, CHILDREN)).await);
        let mut loads = Vec::new();
        let mut latencies = Vec::new();
        let mut wakes = Vec::new();

        for _ in 0..ROUNDS {
            loads.push((under_load(edit()).await, under_load(plain()).await));
            latencies.push((latency(500, edit()).await, latency(500, plain()).await));
        }
        Arc::into_inner(cluster).unwrap().stop().await;

        // The nodes are new, so all children are asleep and each query has to wake one.
        let cluster = Arc::new(Cluster::start(&url, nodes).await);
        for first in (0..CHILDREN).step_by(2_000) {
            let wake =
                latency(2_000, with!(cluster, |id| assert!(cluster.document(first + id).query(()).await.unwrap() > 0)))
                    .await;
            wakes.push((wake, latency(2_000, with!(pool, |id| plain_read(&pool, first + id).await)).await));
        }

        Arc::into_inner(cluster).unwrap().stop().await;
        for (at, what) in ["calls a second", "µs for the median call", "µs for the 99th percentile"]
            .iter()
            .enumerate()
        {
            let mut pairs: Vec<_> = loads.iter().map(|(ours, plain)| (ours[at], plain[at])).collect();
            report(&format!("{nodes} nodes, {what} of {CALLERS} callers"), &mut pairs);
        }

        report(&format!("{nodes} nodes, µs for a call of one caller"), &mut latencies);
        report(&format!("{nodes} nodes, µs for a query that wakes its child"), &mut wakes);
    }
}

/// Calls without keys on one node. The states are tiny, so that the node's own work counts most.
async fn rates(store: &str) {
    let dir = tempfile::tempdir().unwrap();
    let url = match store {
        "sqlite" => format!("sqlite:{}/store.db", dir.path().display()),
        _ => database("rates", 1).await.0,
    };
    let cluster = Arc::new(Cluster::start(&url, 1).await);
    let edit =
        |ids| with!(cluster, |number| cluster.document(scatter(number, ids)).call(Change::Edit(0)).await.unwrap());

    run(
        CALLERS,
        |id| id < CHILDREN,
        with!(cluster, |id| cluster.document(id).call(Change::Edit(0)).await.unwrap()),
    )
    .await;

    let spread = rate(edit(CHILDREN)).await;
    let hot = rate(edit(1)).await;
    println!("{store}, calls a second: {spread:.0} on {CHILDREN} children, {hot:.0} on one");
}

async fn alarms() {
    const ALARMS: u64 = 100_000;

    let (url, pool) = database("alarms", 1).await;
    let cluster = Arc::new(Cluster::start(&url, 3).await);
    let due = SystemTime::now() + Duration::from_secs(25);
    run(
        CALLERS,
        |id| id < ALARMS,
        with!(cluster, |id| cluster.document(id).call(Change::RingAt(due)).await.unwrap()),
    )
    .await;
    Arc::into_inner(cluster).unwrap().stop().await;

    let cluster = Arc::new(Cluster::start(&url, 3).await);
    let is_over = Arc::new(AtomicBool::new(false));
    tokio::time::sleep(due.duration_since(SystemTime::now()).unwrap()).await;

    let call =
        with!(cluster, |number| cluster.document(ALARMS + number % 100).call(Change::Edit(STATE)).await.unwrap());
    let watch = async {
        let client = pool.get().await.unwrap();
        let any = "SELECT 1 FROM process_hub_children WHERE due IS NOT NULL LIMIT 1";
        while RUNG.load(Ordering::Relaxed) < ALARMS || client.query_opt(any, &[]).await.unwrap().is_some() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        is_over.store(true, Ordering::Relaxed);
    };

    let over = is_over.clone();
    let (calls, ()) = tokio::join!(run(8, move |_| !over.load(Ordering::Relaxed), call), watch);
    println!("{ALARMS} alarms of sleeping children: {RUNG:?} callbacks in {:.1?}", due.elapsed().unwrap());

    let [median, p99, longest] = [calls.len() / 2, calls.len() * 99 / 100, calls.len() - 1].map(|at| calls[at]);
    println!("meanwhile {} calls: median {median:.1?}, 99 % within {p99:.1?}, longest {longest:.1?}", calls.len());
    Arc::into_inner(cluster).unwrap().stop().await;
}

async fn scale() {
    const AWAKENED: u64 = 300_000;

    let megabytes = || memory_stats::memory_stats().unwrap().physical_mem >> 20;
    let mut stores = Vec::new();
    for children in [1_000_000_u64, 10_000_000] {
        let (url, pool) = database(&format!("scale{children}"), 1).await;
        let cluster = Cluster::start(&url, 1).await;
        cluster.document(0).call(Change::Edit(16)).await.unwrap();
        cluster.stop().await;

        // Fill the table with copies of one real record. Copying its `shard` column is harmless: only scans for due
        // records use it, and none of these is due.
        let copy = format!(
            "INSERT INTO process_hub_children SELECT space, n, shard, version, due, deleted, body
             FROM process_hub_children, generate_series(1, {children} - 1) n WHERE id = '0'; CHECKPOINT"
        );
        pool.get().await.unwrap().batch_execute(&copy).await.unwrap();
        stores.push((children, url));
    }

    let mut starts = Vec::new();
    let mut joins = Vec::new();
    let mut wakes = Vec::new();
    for round in 0..ROUNDS as u64 {
        let mut both = Vec::new();
        for (children, url) in &stores {
            let children = *children;
            let began = Instant::now();
            let mut cluster = Cluster::start(url, 1).await;
            let started = began.elapsed();
            cluster.grow(url).await;

            let joined = began.elapsed() - started;
            let cluster = Arc::new(cluster);
            let wake = with!(cluster, |number| assert_eq!(
                cluster.document(scatter(round << 32 | number, children)).query(()).await,
                Ok(1)
            ));
            both.push([started.as_secs_f64() * 1e3, joined.as_secs_f64() * 1e3, latency(2_000, wake).await]);
            Arc::into_inner(cluster).unwrap().stop().await;
        }

        for (at, pairs) in [&mut starts, &mut joins, &mut wakes].into_iter().enumerate() {
            pairs.push((both[1][at], both[0][at]));
        }
    }

    report("ten million beside one million, ms for a start", &mut starts);
    report("ten million beside one million, ms for a join", &mut joins);
    report("ten million beside one million, µs for a wake", &mut wakes);

    let cluster = Arc::new(Cluster::start(&stores[1].1, 1).await);
    println!("a node with ten million sleeping children: {} MiB", megabytes());
    for part in 0..3 {
        run(
            64,
            |id| id < AWAKENED,
            with!(cluster, |id| cluster.document(part * AWAKENED + id).query(()).await.unwrap()),
        )
        .await;
        println!("after {} of them were woken: {} MiB", (part + 1) * AWAKENED, megabytes());
    }
}

#[tokio::main]
async fn main() {
    let named: Vec<_> = std::env::args().skip(1).filter(|arg| !arg.starts_with('-')).collect();
    let is_wanted = |name: &str| named.is_empty() || named.iter().any(|wanted| wanted == name);

    // This benchmark runs first, because it measures the memory of the process.
    if is_wanted("scale") {
        scale().await;
    }

    if is_wanted("calls") {
        calls().await;
    }
    if is_wanted("alarms") {
        alarms().await;
    }

    let store = if named.iter().any(|name| name == "sqlite") {
        "sqlite"
    } else {
        "postgres"
    };

    for name in &named {
        match name.as_str() {
            "rates" => rates(store).await,
            "life" => life::life(life::Store::new(store, name).await).await,
            "serial" => serial::serial(),
            "search" => search::search(store).await,
            "hot" => life::hot(life::Store::new(store, name).await).await,
            "overload" => life::overload(life::Store::new(store, name).await).await,
            _ => {}
        }
    }
}
