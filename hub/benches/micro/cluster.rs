//! Benchmarks lookups, starts and their replication over real TCP on loopback. All nodes of a benchmark share one
//! process and one runtime, so they compete for the same cores.

#![expect(clippy::unwrap_used, reason = "a bench ends where what it needs is not there")]

mod macros;

use std::hint::black_box;
use std::time::{Duration, Instant};

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use process_hub::core::config::HubConfig;
use process_hub::core::id::{ChildId, HubId};
use process_hub::core::spec::ChildSpec;
use process_hub::{Hub, NodeHandle, SpecExt};
use process_hub_tcp::Node;
use process_hub_tcp::kinds::Counter;
use tokio::runtime::Runtime;

const LIMIT: Duration = Duration::from_secs(120);

struct Cluster {
    nodes: Vec<NodeHandle>,
    hubs: Vec<Hub>,
}

impl Cluster {
    async fn start(size: usize) -> Cluster {
        let mut cluster = Cluster { nodes: Vec::new(), hubs: Vec::new() };
        for n in 1..=size {
            let first = cluster.nodes.first().map(|node| node.listens_at().to_string());
            let node = Node::builder(format!("n{n}")).join(first).start().await.unwrap();
            let config = HubConfig::new(HubId::new("bench").unwrap());
            cluster.hubs.push(node.hub(config).child::<Counter>().start().await.unwrap());
            cluster.nodes.push(node);
        }

        for hub in &cluster.hubs {
            until(|| hub.members().len() == size).await;
        }

        cluster
    }

    /// Waits until every node knows where each of `count` children runs.
    async fn all_see(&self, count: usize) {
        for hub in &self.hubs {
            until(|| {
                hub.children().count() == count && hub.children().copies_by_node().values().sum::<usize>() == count
            })
            .await;
        }
    }

    async fn stop(&self, count: usize) {
        self.hubs[0].stop_children((0..count).map(id)).timeout(LIMIT).await.unwrap();
        self.all_see(0).await;
    }

    async fn shutdown(self) {
        for node in self.nodes {
            node.shutdown().await;
        }
    }
}

async fn until(holds: impl Fn() -> bool) {
    let end = Instant::now() + LIMIT;
    while !holds() {
        assert!(Instant::now() < end, "it takes longer than {LIMIT:?}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn id(n: usize) -> ChildId {
    ChildId::new(format!("child-{n}")).unwrap()
}

fn specs(range: std::ops::Range<usize>) -> Vec<ChildSpec> {
    range.map(|n| ChildSpec::of::<Counter>(id(n), Some(0)).unwrap()).collect()
}

fn lookup(c: &mut Criterion) {
    let runtime = Runtime::new().unwrap();
    let count = 100_000;
    let cluster = runtime.block_on(async {
        let cluster = Cluster::start(1).await;
        cluster.hubs[0].start_children(specs(0..count)).timeout(LIMIT).await.unwrap();
        cluster
    });

    let ids: Vec<ChildId> = (0..count).map(id).collect();
    let mut turn = 0;
    c.bench_function("pid of 100k", |b| {
        b.iter(|| {
            // The stride is coprime to `count`, so lookups visit every child and avoid neighbouring ones.
            turn = (turn + 7_919) % count;
            black_box(cluster.hubs[0].child(&ids[turn]).pid())
        });
    });
    runtime.block_on(cluster.shutdown());
}

/// Measures the time to start `count` children in batches of `batch`, until every node sees them. Stopping them
/// afterwards is not measured.
async fn start_and_see(cluster: &Cluster, count: usize, batch: usize) -> Duration {
    let batches: Vec<Vec<ChildSpec>> = (0..count)
        .step_by(batch)
        .map(|from| specs(from..(from + batch).min(count)))
        .collect();
    let began = Instant::now();
    let calls: Vec<_> = batches
        .into_iter()
        .enumerate()
        .map(|(turn, batch)| {
            let hub = cluster.hubs[turn % cluster.hubs.len()].clone();
            tokio::spawn(async move { hub.start_children(batch).timeout(LIMIT).await.unwrap().errors.len() })
        })
        .collect();

    for call in calls {
        assert_eq!(call.await.unwrap(), 0);
    }
    cluster.all_see(count).await;

    let took = began.elapsed();
    cluster.stop(count).await;
    took
}

fn start(c: &mut Criterion) {
    let runtime = Runtime::new().unwrap();
    for (nodes, count, batch) in
        [(1, 10_000, 10_000), (1, 10_000, 100), (3, 10_000, 10_000), (3, 100_000, 100_000), (3, 100_000, 100)]
    {
        let cluster = runtime.block_on(Cluster::start(nodes));
        let mut group = c.benchmark_group(format!("start, {nodes} nodes"));
        group.sample_size(10).throughput(Throughput::Elements(count as u64));
        group.bench_function(BenchmarkId::new(format!("{count} in calls of"), batch), |b| {
            b.iter_custom(|times| {
                runtime.block_on(async {
                    let mut took = Duration::ZERO;
                    for _ in 0..times {
                        took += start_and_see(&cluster, count, batch).await;
                    }
                    took
                })
            });
        });

        group.finish();
        runtime.block_on(cluster.shutdown());
    }
}

/// Measures the time from a start request on the first node until the third node finds the child.
fn visible(c: &mut Criterion) {
    let runtime = Runtime::new().unwrap();
    let cluster = runtime.block_on(Cluster::start(3));
    c.bench_function("start on n1 until visible on n3", |b| {
        b.iter_custom(|times| {
            runtime.block_on(async {
                let mut took = Duration::ZERO;
                for _ in 0..times {
                    let began = Instant::now();
                    cluster.hubs[0].start_children(specs(0..1)).initiate().await.unwrap();
                    while cluster.hubs[2].child(&id(0)).pid().is_none() {
                        tokio::task::yield_now().await;
                    }
                    took += began.elapsed();
                    cluster.stop(1).await;

                    // Let the cluster become idle, because changes in quick succession are sent as one batch.
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }

                took
            })
        });
    });
    runtime.block_on(cluster.shutdown());
}

criterion_group!(benches, lookup, start, visible, macros::calls);
criterion_main!(benches);
