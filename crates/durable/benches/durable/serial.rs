//! The serial time of a call: for how long it holds each lock and task that it shares with other calls. No number of
//! cores gives a node more calls than fit into the busiest of these.
//!
//! One thread runs the node and its callers, so no hold includes a wait for another thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use process_hub_durable::__private::simulation::{Holds, time_locks, without_audit};
use process_hub_durable::prelude::*;
use process_hub_durable::store::{
    Due, Listing, Loaded, Memory, Read, RowStore, Scan, StoreError, StoreId, Write, Written,
};
use process_hub_durable::{Budget, StateStore};
use process_hub_tcp::Node;
use process_hub_typed::{ChildId, HubConfig, HubId};

use super::{CALLERS, CHILDREN, Change, Document, ROUNDS, STATE, run, scatter};

const ROUND: Duration = Duration::from_millis(400);
/// Requests form batches only while the store is busy.
const LATENCY: Duration = Duration::from_millis(1);

/// A store that takes any number of requests in the same time.
struct Delayed(Memory);

impl StateStore for Delayed {
    async fn open(&self, cluster: &str, fresh: StoreId) -> Result<StoreId, StoreError> {
        self.0.open(cluster, fresh).await
    }

    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        tokio::time::sleep(LATENCY).await;
        self.0.load(reads).await
    }

    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        tokio::time::sleep(LATENCY).await;
        StateStore::write(&self.0, writes).await
    }

    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        self.0.due(scan).await
    }

    async fn list(&self, listing: &Listing) -> Result<Vec<ChildId>, StoreError> {
        self.0.list(listing).await
    }

    fn rows(&self) -> Option<Arc<dyn RowStore>> {
        self.0.rows()
    }
}

/// One call's share of the busiest lock or task of a name.
#[derive(Default)]
struct Share {
    micros: f64,
    holds: f64,
    /// How many locks or tasks of the name were used.
    instances: usize,
    /// The call's time in all of them together.
    sum: f64,
}

fn shares(holds: &Holds, calls: usize) -> BTreeMap<&'static str, Share> {
    let mut shares = BTreeMap::<_, Share>::new();
    for ((name, _), (count, time)) in holds.iter().filter(|((name, _), _)| !name.contains("::store::")) {
        let share = shares.entry(*name).or_default();
        let micros = time.as_secs_f64() * 1e6 / calls as f64;
        if micros > share.micros {
            share.micros = micros;
            share.holds = *count as f64 / calls as f64;
        }
        share.instances += 1;
        share.sum += micros;
    }

    shares
}

fn longest(shares: &BTreeMap<&'static str, Share>) -> f64 {
    shares.values().map(|share| share.micros).fold(0.0, f64::max)
}

fn measure(title: &str, children: u64, budget: Budget) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (node, hub) = runtime.block_on(async {
        let mut config = HubConfig::new(HubId::new("bench").unwrap());
        config.first_start = true;

        let node = Node::builder("n0").listen("127.0.0.1:0").start().await.unwrap();
        let hub = without_audit(node.hub(config))
            .state_store(Delayed(Memory::default()))
            .durable_budget(budget);
        let hub = hub.durable::<Document>().start().await.unwrap();
        hub.ready().await.unwrap();
        (node, hub)
    });

    let edit = move |id: u64| {
        let document = hub.durable_ref::<Document>(id.to_string()).unwrap();
        async move { _ = document.call(Change::Edit(STATE)).await.unwrap() }
    };
    runtime.block_on(run(CALLERS, move |id| id < children, edit.clone()));

    let round = |round: u64| {
        let began = Instant::now();
        let edit = edit.clone();
        let calls = run(CALLERS, move |_| began.elapsed() < ROUND, move |at| edit(scatter(round << 32 | at, children)));
        let (calls, holds) = time_locks(|| runtime.block_on(calls).len());
        shares(&holds, calls)
    };

    let mut rounds: Vec<_> = (0..ROUNDS as u64).map(round).collect();
    rounds.sort_by(|one, other| longest(one).total_cmp(&longest(other)));
    let [most, median, least] = [0, ROUNDS / 2, ROUNDS - 1].map(|at| 1e3 / longest(&rounds[at]));
    println!("{title}: at most {median:.0} k calls a second ({least:.0} to {most:.0})");

    let host = rounds[ROUNDS / 2].iter().filter(|(name, _)| name.ends_with("::Stripe"));
    println!(
        "  one lock for all stripes would allow {:.0} k",
        1e3 / host.map(|(_, share)| share.sum).sum::<f64>()
    );

    for (name, Share { micros, holds, instances, .. }) in rounds[ROUNDS / 2].iter().filter(|(_, it)| it.micros >= 0.005)
    {
        let name = name.replace("process_hub_durable::", "");
        println!("  {micros:6.3} µs and {holds:.3} holds a call, busiest of {instances:2}: {name}");
    }
    runtime.block_on(node.shutdown());
}

pub(super) fn serial() {
    let measure_all = || {
        let mut small = Budget::default();
        small.children = 4_000;
        measure("10,000 awake children", CHILDREN, Budget::default());
        measure("40,000 children, of which nine in ten sleep", 40_000, small);
        measure("one child", 1, Budget::default());
    };

    // The calling thread belongs to another runtime.
    std::thread::spawn(measure_all).join().unwrap();
}
