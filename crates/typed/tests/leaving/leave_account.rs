//! A leave accounts for each state, cast and callback that it loses.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::__private::leaving::leave_without_signals;
use process_hub_typed::leaving::SignalLeaveError;
use process_hub_typed::prelude::*;
use process_hub_typed::{LeaveAccount, NodeHandle, Runtime};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::support::{Network, TestRuntime, config, log, options, until};

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(15);

/// The data that all instances share with the test.
#[derive(Default)]
struct Workshop {
    start_time: Duration,
    stop_time: Duration,
    /// How many of the next snapshots panic.
    failing_snapshots: u64,
    finished: u64,
}

type Shared = Arc<Mutex<Workshop>>;

struct Worker {
    jobs: u64,
}

#[derive(Serialize, Deserialize)]
struct Job {
    time: Duration,
    load: Bytes,
}

impl Child for Worker {
    const KIND: &'static str = "worker";
    type Args = ();
    type Message = Job;
    type Reply = ();

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let time = ctx.resource::<Shared>()?.lock().unwrap().start_time;
        ctx.sleep(time).await;
        Ok(Self { jobs: 0 })
    }

    async fn handle(&mut self, job: Job, ctx: &mut Context<Self>) {
        ctx.sleep(job.time).await;
        self.jobs += 1;
        ctx.resource::<Shared>().unwrap().lock().unwrap().finished += 1;
    }

    async fn stop(&mut self, _: process_hub_typed::StopCause, ctx: &mut Context<Self>) {
        let time = ctx.resource::<Shared>().unwrap().lock().unwrap().stop_time;
        ctx.sleep(time).await;
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        let shared = ctx.resource::<Shared>()?;
        let mut workshop = shared.lock().unwrap();
        let fails = workshop.failing_snapshots > 0;
        workshop.failing_snapshots -= u64::from(fails);
        drop(workshop);

        assert!(!fails, "asked to");
        Ok(Some(State::of(&self.jobs)?))
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.jobs = state.read()?;
        Ok(())
    }
}

/// A node that runs all children, and possibly a second node that can take them.
struct Cluster {
    leaver: NodeHandle,
    hub: Hub,
    taker: Option<(NodeHandle, Hub)>,
    workshop: Shared,
}

impl Cluster {
    async fn alone(network: &Network, migration: &str, children: usize) -> Self {
        let workshop = Shared::default();
        let (leaver, hub) = open(network, "n1", migration, &workshop).await;
        for at in 0..children {
            hub.get_or_start::<Worker>(format!("c{at}"), ()).await.unwrap();
        }
        Self { leaver, hub, taker: None, workshop }
    }

    async fn with_taker(network: &Network, migration: &str, children: usize) -> Self {
        let mut cluster = Self::alone(network, migration, 0).await;
        let (taker, hub) = open(network, "n2", migration, &cluster.workshop).await;
        until("both are ready", || hub.readiness().is_ok() && cluster.hub.members().len() == 2).await;

        let here = &cluster.leaver.member().node;
        for at in 0..children {
            let child = cluster.hub.get_or_start::<Worker>(format!("c{at}"), ()).await.unwrap();
            if child.pid().unwrap().node != *here {
                cluster.hub.operator().migrate(child.id(), here, TIMEOUT).await.unwrap();
            }
        }

        // The moved children's former instances end.
        sleep(SECOND).await;
        cluster.taker = Some((taker, hub));
        cluster
    }

    async fn cast(&self, count: usize, time: Duration, bytes: usize) {
        let child = ChildRef::with_backpressure(self.hub.child_ref::<Worker>("c0").unwrap());
        for _ in 0..count {
            child.cast(Job { time, load: vec![0; bytes].into() }).await.unwrap();
        }
    }

    async fn leave(&self, timeout: Duration) -> (Result<(), SignalLeaveError>, LeaveAccount) {
        assert_eq!(self.leaver.leave_account(), None);
        let result = leave_without_signals(&self.leaver, timeout).await;
        sleep(5 * SECOND).await;
        (result, self.leaver.leave_account().unwrap())
    }

    /// The taker's findings about the leave.
    fn findings(&self) -> Vec<String> {
        let layer = Layer::of(&self.taker.as_ref().unwrap().1);
        let symptoms = layer.vitals().symptoms(layer.now());
        symptoms
            .into_iter()
            .filter(|it| it.check == "leave_lost")
            .map(|it| it.message)
            .collect()
    }

    fn finished(&self) -> u64 {
        self.workshop.lock().unwrap().finished
    }
}

async fn open(network: &Network, name: &str, migration: &str, workshop: &Shared) -> (NodeHandle, Hub) {
    let mut options = options(name, &["n1"]);
    options.mailbox_capacity = 4_096;
    let node = process_hub_typed::start(options, TestRuntime::current(), network.clone())
        .await
        .unwrap();

    let builder = node.hub(HubConfig { migration: migration.parse().unwrap(), ..config() });
    let hub = builder.resource(workshop.clone()).child::<Worker>().start().await.unwrap();
    (node, hub)
}

#[tokio::test(start_paused = true)]
async fn a_whole_leave_has_an_empty_account() {
    for migration in ["cold:handover", "hot:handover", "cold:handover=false"] {
        let cluster = Cluster::with_taker(&Network::default(), migration, 5).await;
        cluster.cast(20, SECOND / 10, 0).await;

        assert_eq!(cluster.leave(TIMEOUT).await, (Ok(()), LeaveAccount::default()), "{migration}");
        assert_eq!(cluster.finished(), 20, "{migration}");
        assert_eq!(cluster.findings(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_account_names_the_keeper_when_the_successors_start_too_slowly() {
    log::listen();
    for migration in ["cold:handover", "hot:handover"] {
        let cluster = Cluster::with_taker(&Network::default(), migration, 5).await;
        cluster.workshop.lock().unwrap().start_time = 60 * SECOND;

        let (result, account) = cluster.leave(TIMEOUT).await;
        assert_eq!(result, Ok(()), "{migration}");
        assert_eq!(account.to_string(), "children=0 states=0 casts=0 callbacks=0 tasks=0 keepers=n2:5");
        assert_eq!(cluster.findings(), [""; 0]);

        let lines = log::about("other nodes keep states");
        assert!(matches!(&lines[..], [line] if line.contains("keepers=n2:5")), "{lines:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn casts_count_when_the_link_is_too_slow() {
    let cluster = Cluster::with_taker(&Network::slow(SECOND / 8), "cold:handover", 1).await;
    cluster.cast(1, 2 * SECOND, 0).await;
    cluster.cast(1_500, Duration::ZERO, 16 << 10).await;

    let (result, account) = cluster.leave(TIMEOUT).await;
    assert_eq!((result, account.states()), (Err(SignalLeaveError::ChildrenEnded(1)), 0));

    // The last parcel of 256 KiB may have arrived without its confirmation.
    let lost = 1_501 - cluster.finished();
    assert!(lost > 0 && (lost..=lost + 16).contains(&account.casts()), "{lost} casts were lost: {account}");
    assert_eq!(cluster.findings().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_deadline_counts_the_running_callback_and_the_mailbox() {
    log::listen();
    let cluster = Cluster::with_taker(&Network::default(), "cold:handover", 1).await;
    cluster.cast(1, 60 * SECOND, 0).await;
    cluster.cast(10, Duration::ZERO, 0).await;

    let (result, account) = cluster.leave(TIMEOUT).await;
    assert_eq!(result, Err(SignalLeaveError::ChildrenEnded(1)));
    assert_eq!(cluster.finished(), 0);

    let loss = "children=1 states=1 casts=10 callbacks=1 tasks=0";
    assert_eq!(account.to_string(), loss);
    assert_eq!(cluster.findings(), [format!("n1 has left with a loss: {loss}")]);

    let lines = log::about("the leave has lost work");
    assert!(matches!(&lines[..], [line] if line.starts_with("ERROR") && line.contains(loss)), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn leaving_a_hub_counts_lost_states() {
    let cluster = Cluster::with_taker(&Network::default(), "cold:handover", 3).await;
    cluster.workshop.lock().unwrap().failing_snapshots = 3;

    assert_eq!(cluster.hub.try_leave(TIMEOUT).await, Ok(3));
    until("the taker knows", || cluster.findings().len() == 1).await;
    assert_eq!(cluster.leaver.leave_account(), None);
}

#[tokio::test(start_paused = true)]
async fn a_killed_stop_fails_a_leave_beside_other_nodes() {
    let cluster = Cluster::with_taker(&Network::default(), "hot:handover", 2).await;
    cluster.workshop.lock().unwrap().stop_time = 60 * SECOND;

    let (result, account) = cluster.leave(TIMEOUT).await;
    assert_eq!(result, Err(SignalLeaveError::CallbacksKilled(2)));
    assert_eq!(account.to_string(), "children=0 states=0 casts=0 callbacks=2 tasks=0");
}

#[tokio::test(start_paused = true)]
async fn the_last_node_only_warns() {
    log::listen();
    let cluster = Cluster::alone(&Network::default(), "cold:handover", 3).await;
    cluster.cast(1, SECOND, 0).await;
    cluster.cast(10, Duration::ZERO, 0).await;

    let (result, account) = cluster.leave(TIMEOUT).await;
    assert_eq!(result, Ok(()));
    assert_eq!((account.children(), account.states(), account.casts() + cluster.finished()), (0, 3, 11));

    let lines = log::about("have ended with this node");
    assert!(matches!(&lines[..], [line] if line.starts_with("WARN") && line.contains("states=3")), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn traffic_does_not_delay_the_last_node() {
    let cluster = Cluster::alone(&Network::default(), "cold:handover", 1).await;
    let child = cluster.hub.child_ref::<Worker>("c0").unwrap();
    let traffic = tokio::spawn(async move {
        loop {
            let _ = child.call(Job { time: SECOND / 10, load: Bytes::new() }).await;
            sleep(SECOND / 100).await;
        }
    });
    sleep(SECOND).await;

    let began = tokio::time::Instant::now();
    assert_eq!(leave_without_signals(&cluster.leaver, TIMEOUT).await, Ok(()));
    assert!(began.elapsed() < 2 * SECOND, "{:?}", began.elapsed());
    traffic.abort();
}

#[tokio::test(start_paused = true)]
async fn two_nodes_that_leave_together_lose_nothing() {
    let network = Network::slow(SECOND / 100);
    let cluster = Cluster::with_taker(&network, "cold:handover", 20).await;
    let (_n3, last) = open(&network, "n3", "cold:handover", &cluster.workshop).await;
    until("it is ready", || last.readiness().is_ok()).await;
    cluster.cast(20, SECOND / 10, 0).await;

    let second = &cluster.taker.as_ref().unwrap().0;
    let (first_left, second_left) = tokio::join!(cluster.leave(TIMEOUT), leave_without_signals(second, TIMEOUT));
    assert_eq!((first_left, second_left), ((Ok(()), LeaveAccount::default()), Ok(())));
    assert_eq!(second.leave_account(), Some(LeaveAccount::default()));
    assert_eq!((last.children().local().running().len(), cluster.finished()), (20, 20));
}

#[tokio::test(start_paused = true)]
async fn a_deadline_below_the_stop_timeout_counts_the_unfinished_stop() {
    let cluster = Cluster::with_taker(&Network::default(), "hot:handover", 1).await;
    cluster.workshop.lock().unwrap().stop_time = 4 * SECOND;

    let (_, account) = cluster.leave(2 * SECOND).await;
    assert_eq!(account.to_string(), "children=1 states=0 casts=0 callbacks=1 tasks=0");
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_the_snapshot_counts_as_a_lost_state() {
    for migration in ["cold:handover", "hot:handover"] {
        let cluster = Cluster::with_taker(&Network::default(), migration, 3).await;
        cluster.workshop.lock().unwrap().failing_snapshots = 2;

        let (result, account) = cluster.leave(TIMEOUT).await;
        assert_eq!((result, account.states()), (Err(SignalLeaveError::ChildrenEnded(2)), 2), "{migration}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_counts_only_for_the_leave_that_it_prepares() {
    for is_for_leave in [true, false] {
        let cluster = Cluster::with_taker(&Network::default(), "hot:handover", 3).await;
        cluster.workshop.lock().unwrap().failing_snapshots = 2;

        Layer::of(&cluster.hub).keep_account(true).await;
        assert_eq!(cluster.hub.operator().drain(TIMEOUT).await, Ok(0));
        Layer::of(&cluster.hub).keep_account(is_for_leave).await;
        assert_eq!(cluster.hub.try_leave(TIMEOUT).await, Ok(if is_for_leave { 2 } else { 0 }));
    }
}
