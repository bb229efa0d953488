//! A busy child defers its move, up to a limit.

use std::cell::Cell;
use std::time::Duration;

use process_hub_typed::NodeHandle;
use process_hub_typed::core::id::NodeId;
use process_hub_typed::core::steering::Obstacle;
use process_hub_typed::prelude::*;
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::support::{Network, cluster_of, config, id, log, node, until};

const LIMIT: Duration = Duration::from_secs(30);
const LONG: Duration = Duration::from_secs(600);

thread_local! {
    /// The number of jobs that were cut short because their instance stopped.
    static CUT: Cell<u32> = const { Cell::new(0) };
}

/// A child that counts its running jobs.
struct Worker(u32);

impl Child for Worker {
    const KIND: &'static str = "worker";
    type Args = ();
    /// Starts a job of this duration.
    type Message = Duration;
    type Reply = u32;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Worker(0))
    }

    async fn handle(&mut self, takes: Duration, ctx: &mut Context<Self>) -> u32 {
        self.0 += 1;
        ctx.run_after(takes, |worker, _| worker.0 -= 1);
        self.0
    }

    fn defer_move(&self) -> Option<Duration> {
        // Return a slightly different limit for each number of jobs. The hub must still measure the limit from the
        // first deferral.
        (self.0 > 0).then(|| LIMIT + Duration::from_millis(self.0.into()))
    }

    async fn stop(&mut self, _: process_hub_typed::StopCause, _: &mut Context<Self>) {
        CUT.set(CUT.get() + self.0);
    }
}

fn waiting_migrations() -> [Migration; 3] {
    [
        Migration::cold_swap().without_handover(),
        Migration::cold_swap().with_handover(),
        Migration::hot_swap().with_handover(),
    ]
}

/// Returns two nodes, the child's host first, and the child, which is busy with a job that lasts `takes`.
async fn busy(migration: Migration, takes: Duration) -> (Vec<(NodeHandle, Hub)>, ChildRef<Worker>) {
    let network = Network::slow(Duration::from_millis(2));
    let mut nodes = cluster_of::<Worker>(&network, 2, HubConfig { migration, ..config() }).await;
    let host = nodes[0].1.get_or_start::<Worker>("w", ()).await.unwrap().pid().unwrap().node;
    nodes.sort_by_key(|(node, _)| node.member().node != host);

    let child = nodes[1].1.child_ref("w").unwrap();
    child.call(takes).await.unwrap();
    (nodes, child)
}

fn name(hub: &Hub) -> &NodeId {
    &hub.member().node
}

async fn seconds<T>(operation: impl Future<Output = T>) -> u64 {
    let began = Instant::now();
    operation.await;
    began.elapsed().as_secs_f64().round() as u64
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn busy_children_defer_moves_within_the_limit() {
    for migration in waiting_migrations() {
        for (takes, waits) in [(Duration::from_secs(12), 12), (LONG, LIMIT.as_secs())] {
            let (nodes, child) = busy(migration.clone(), takes).await;
            let hub = &nodes[0].1;
            let to = name(&nodes[1].1);
            let meanwhile = async {
                sleep(Duration::from_secs(10)).await;
                assert!(
                    hub.operator()
                        .explain(child.id())
                        .await
                        .unwrap()
                        .obstacles
                        .contains(&Obstacle::Deferred)
                );
                assert_eq!(child.call(Duration::from_secs(1)).await, Ok(2), "the same instance serves");
            };

            let (took, ()) =
                tokio::join!(seconds(async { hub.operator().migrate(child.id(), to, LONG).await.unwrap() }), meanwhile);
            assert_eq!(took, waits, "{migration}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn leaves_await_busy_children_until_the_deadline() {
    for (deadline, took, left) in [(20, 12, 0), (5, 5, 1)] {
        let (nodes, _) = busy(Migration::cold_swap().without_handover(), Duration::from_secs(12)).await;
        let leave = async { assert_eq!(nodes[0].0.leave(Duration::from_secs(deadline)).await, Ok(left)) };
        assert!((took..=took + 1).contains(&seconds(leave).await));
    }
}

/// The deferral only keeps the child from moving before the other node is cordoned.
#[tokio::test(start_paused = true)]
async fn a_leave_that_loses_its_taker_logs_its_wait() {
    log::listen();
    let (nodes, _) = busy(Migration::cold_swap().with_handover(), Duration::from_secs(5)).await;
    let taker = nodes[1].1.operator();
    let waits = || log::about("the leave waits for another node");
    let meanwhile = async {
        sleep(Duration::from_secs(3)).await;
        assert_eq!(waits(), [""; 0]);
        taker.cordon().await.unwrap();
        sleep(Duration::from_secs(6)).await;

        let lines = waits();
        assert!(
            matches!(&lines[..], [line] if line.starts_with("WARN") && line.contains("is cordoned")),
            "{lines:?}"
        );
        taker.uncordon().await.unwrap();
    };
    assert_eq!(tokio::join!(nodes[0].0.try_leave(LIMIT), meanwhile).0, Ok(0));
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn cancelled_moves_reset_the_deferral() {
    for migration in waiting_migrations() {
        let (nodes, child) = busy(migration.clone(), LONG).await;
        let hub = &nodes[0].1;
        let pid = child.pid();
        assert_eq!(hub.operator().drain(Duration::from_secs(20)).await, Ok(1));

        hub.operator().undrain().await.unwrap();
        sleep(LIMIT).await;
        assert_eq!(child.pid(), pid);
        assert_eq!(seconds(hub.operator().drain(LONG)).await, LIMIT.as_secs(), "{migration}");
    }
}

#[tokio::test(start_paused = true)]
async fn stops_and_overlapping_moves_ignore_deferrals() {
    let (nodes, _) = busy(Migration::cold_swap().without_handover(), LONG).await;
    assert_eq!(seconds(nodes[0].1.stop_child(id("w"))).await, 0);
    for migration in [Migration::hot_swap().without_handover(), Migration::Autonomous] {
        let (nodes, _) = busy(migration, LONG).await;
        assert_eq!(seconds(nodes[0].1.operator().drain(LONG)).await, 0);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn random_joins_and_drains_cut_no_job_short() {
    for (seed, migration) in (0..).zip(waiting_migrations()) {
        let draw = |nth: u64, below: u64| xxh3_64_with_seed(&nth.to_le_bytes(), seed) % below;
        let network = Network::slow(Duration::from_millis(3));
        let config = HubConfig { migration, ..config() };
        let mut nodes = Vec::<(NodeHandle, Hub)>::new();
        let mut children = Vec::new();
        for round in 0..4 {
            for (nth, child) in (round * 100..).zip(&children) {
                ChildRef::<Worker>::call(child, Duration::from_millis(draw(nth, 20_000)))
                    .await
                    .unwrap();
            }

            let node = node(&network, &format!("n{round}"), &["n0"]).await;
            let hub = node.hub(config.clone()).child::<Worker>().start().await.unwrap();
            nodes.push((node, hub));

            for nth in children.len()..24 {
                children.push(nodes[0].1.get_or_start(format!("w{nth}"), ()).await.unwrap());
            }
            sleep(Duration::from_millis(1_000 + draw(round, 9_000))).await;

            if round > 0 {
                let drained = &nodes[draw(!round, round) as usize].1;
                drained.operator().drain(Duration::from_secs(draw(round + 7, 9))).await.unwrap();
                drained.operator().undrain().await.unwrap();
            }
            sleep(LIMIT).await;
        }

        until("all run", || children.iter().all(|child| child.pid().is_some())).await;
        for child in &children {
            assert_eq!(nodes[0].1.operator().explain(child.id()).await.unwrap().obstacles, [], "seed {seed}");
        }
        assert!(nodes.iter().map(|(node, _)| node.stats().children_ended).sum::<u64>() > 12);
        assert_eq!(CUT.get(), 0, "seed {seed}");
    }
}
