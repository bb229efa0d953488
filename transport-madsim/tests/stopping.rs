//! Activities on a node that drains or tries to leave, when some of its work cannot move. All times are simulated.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use madsim::time::Instant;
use process_hub::core::strategy::{Candidate, Distribute};
use process_hub::{ChildSpec, Distribution, LeaveError, NodeId, NotReady, Partition};
use process_hub_durable::__private::simulation;
use process_hub_durable::prelude::*;
use process_hub_durable::{Activity, ActivityError, Attempt, Results};
use process_hub_madsim::{Cluster, Simulation};
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);

/// Takes this many seconds.
#[derive(Serialize, Deserialize)]
struct Job(u32);

impl Activity for Job {
    const NAME: &'static str = "job";
    const TIMEOUT: Duration = Duration::from_secs(3_600);
    const AT_ONCE: usize = 1;
    type Output = ();

    async fn run(self, attempt: &Attempt) -> Result<(), ActivityError> {
        attempt.sleep(self.0 * SECOND).await;
        Ok(())
    }
}

/// Holds whether its job has succeeded.
#[derive(Default, Serialize, Deserialize)]
struct Worker(bool);

#[derive(Clone, Serialize, Deserialize)]
enum Step {
    Run(u32),
    Ended(bool),
}

impl Durable for Worker {
    const KIND: &'static str = "worker";
    type Message = Step;
    type Query = ();
    type Reply = bool;

    fn results(on: &mut Results<Self>) {
        on.activity(|_: Job, result| Step::Ended(result.is_ok()));
    }

    async fn handle(&mut self, step: Step, ctx: &mut Turn<Self>) -> bool {
        match step {
            Step::Run(seconds) => drop(ctx.run(Job(seconds)).unwrap()),
            Step::Ended(is_ok) => self.0 = is_ok,
        }
        self.0
    }

    fn query(&self, (): ()) -> bool {
        self.0
    }
}

/// The first node that can host the workers owns every shard, but only n1 may own the first shard.
struct Sticky;

impl Distribute for Sticky {
    fn name(&self) -> &str {
        "sticky"
    }

    fn owners(&self, child: &ChildSpec, members: &[Candidate], _: usize) -> Vec<NodeId> {
        let may_own = |node: &NodeId| node.as_str() == "n1" || child.id.as_str() != "worker.shard.0";
        members.iter().map(|member| member.node.clone()).filter(may_own).collect()
    }
}

fn workers() -> Simulation {
    Simulation::of(|hub| hub.durable::<Worker>()).nodes(2).seeds(1..3)
}

fn sticky_workers() -> Simulation {
    workers().hub(|config| config.distribution = Distribution::Custom(Arc::new(Sticky)))
}

/// The ids within the first shard, or the others. In a simulation that shard has the numbers below 32.
fn ids(stay: bool) -> impl Iterator<Item = String> {
    let shard = |id: &str| simulation::key("sim", Worker::KIND, id.parse().unwrap()).shard();
    (0..1_000)
        .map(|number| format!("w{number}"))
        .filter(move |id| (shard(id) < 32) == stay)
}

async fn run(cluster: &Cluster, id: &str, seconds: u32) {
    cluster.call_durable::<Worker>(id, Step::Run(seconds)).await.unwrap();
}

async fn is_done(cluster: &Cluster, id: &str) -> bool {
    cluster.query_durable::<Worker>(id, ()).await.unwrap()
}

#[test]
fn a_shard_that_stays_on_a_draining_node_works_and_delays_no_other() {
    sticky_workers().run(|cluster| async move {
        let [staying, busy, moving] = [ids(true).next(), ids(false).next(), ids(false).nth(1)].map(Option::unwrap);
        cluster.sleep(5 * SECOND).await;
        for (id, seconds) in [(&busy, 60), (&staying, 0), (&moving, 0)] {
            run(&cluster, id, seconds).await;
        }

        // The two queued children would look again by themselves after 40 s.
        cluster.sleep(22 * SECOND).await;
        let hub = cluster.hub(0);
        assert!(hub.operator().drain(SECOND).await.unwrap() > 0);

        cluster.sleep(5 * SECOND).await;
        assert_eq!((is_done(&cluster, &moving).await, is_done(&cluster, &staying).await), (true, false));
        cluster.sleep(40 * SECOND).await;
        assert!(is_done(&cluster, &busy).await && is_done(&cluster, &staying).await);

        hub.operator().undrain().await.unwrap();
        let later = ids(false).nth(2).unwrap();
        cluster.sleep(5 * SECOND).await;
        run(&cluster, &later, 0).await;
        cluster.sleep(SECOND).await;
        assert!(is_done(&cluster, &later).await);
    });
}

#[test]
fn a_leave_does_not_wait_for_a_shard_that_stays() {
    sticky_workers().invariants(false).run(|cluster| async move {
        cluster.sleep(5 * SECOND).await;
        assert!(cluster.hub(0).operator().drain(SECOND).await.unwrap() > 0);
        let began = Instant::now();
        cluster.node(0).leave(600 * SECOND).await.unwrap();
        assert!(began.elapsed() < 60 * SECOND, "{:?}", began.elapsed());
    });
}

#[test]
fn a_leave_that_a_quorum_refuses_is_never_reported_as_leaving() {
    let simulation = workers().hub(|config| {
        config.partition = Partition::MajorityQuorum { initial_cluster_size: 2, track_max_size: true };
        config.first_start = true;
    });
    simulation.run(|cluster| async move {
        cluster.sleep(10 * SECOND).await;
        run(&cluster, "a", 20).await;
        cluster.sleep(SECOND).await;

        let hubs = [0, 1].map(|index| cluster.hub(index));
        let shard = hubs[0].durables().shard(Worker::KIND, &"a".parse().unwrap()).unwrap();
        let host = usize::from(hubs[0].child(&shard).pid().unwrap().node.as_str() == "n2");
        let node = cluster.node(host);
        let hub = &hubs[host];
        let watch = async {
            cluster.sleep(5 * SECOND).await;
            assert_eq!((hub.readiness(), hub.durables().readiness()), (Ok(()), Ok(())));
            madsim::time::timeout(30 * SECOND, hub.readiness_when(|now| now == Err(NotReady::Leaving))).await
        };
        let (left, reported) = join(node.try_leave(15 * SECOND), watch).await;
        assert!(matches!(left, Err(LeaveError::Quorum(_))) && reported.is_err(), "{left:?}, {reported:?}");
        assert!(is_done(&cluster, "a").await);
    });
}
