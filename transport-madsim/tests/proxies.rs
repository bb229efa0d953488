//! Nodes behind balancers, sidecars and half-working links.

#![allow(clippy::expect_used, reason = "a test")]

use std::sync::Arc;
use std::time::Duration;

use process_hub::core::spec::ChildSpec;
use process_hub::{Child, ChildError, Context, SpecExt};
use process_hub_madsim::{Cluster, Fault, Faults, Promise, Simulation};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

struct Idle;

impl Child for Idle {
    const KIND: &'static str = "idle";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}
}

fn behind_proxies() -> Simulation {
    Simulation::of(|hub| hub.child::<Idle>()).proxies().nodes(4).seeds(0..8)
}

async fn start(cluster: &Cluster) {
    let specs = NAMES.map(|name| ChildSpec::of::<Idle>(name, ()).expect("a valid id"));
    cluster.hub(0).start_children(specs).await.expect("a start before the faults");
}

/// These faults spare one node, and cut no link, so a restarted node can always find its cluster. Without disks, a node
/// knows the children only if it has found that cluster.
fn with_restarts() -> Simulation {
    let faults = Faults::only([Fault::Crash, Fault::Restart, Fault::Upgrade]).at_most(6);
    behind_proxies()
        .faults(faults.between(Duration::from_secs(2)..Duration::from_secs(8)))
        .disks(false)
}

/// Polls every node's readiness, as a rolling restart does, until the faults and the half-working links have ended.
async fn no_node_is_ready_alone(cluster: Arc<Cluster>) {
    start(&cluster).await;
    cluster.sleep(Duration::from_secs(1)).await;
    for _ in 0..600 {
        for hub in (0..cluster.size()).map(|index| cluster.hub(index)) {
            let is_ignorant = hub.readiness().is_ok() && hub.children().count() < NAMES.len();
            assert!(!is_ignorant, "{} is ready without the children of its cluster", hub.member().node);
        }
        cluster.sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn the_invariants_hold_and_no_node_is_ready_alone() {
    with_restarts().run(no_node_is_ready_alone);
}

/// With `first_start`, a node founds a cluster whatever it has met.
#[test]
fn a_node_that_is_ready_alone_is_caught() {
    let simulation = with_restarts()
        .hub(|config| config.first_start = true)
        .seeds(0..64)
        .shrink_runs(0);
    let failure = simulation
        .try_run(no_node_is_ready_alone)
        .expect_err("a node restarts with half-working links");
    assert_eq!(failure.promise, Promise::Assertion, "{failure}");
    assert!(failure.message.contains("is ready without the children"), "{failure}");
}

#[test]
fn the_invariants_hold_behind_proxies() {
    behind_proxies().faults(Faults::any()).run(|cluster| async move {
        start(&cluster).await;
        cluster.quiet().await;
        assert_eq!(cluster.hub(0).children().count(), NAMES.len());
    });
}

#[test]
fn half_of_the_nodes_return_from_a_total_crash() {
    behind_proxies().disks(true).run(|cluster| async move {
        start(&cluster).await;
        cluster.sleep(Duration::from_secs(3)).await;
        for index in 0..4 {
            cluster.kill(index);
        }
        cluster.sleep(Duration::from_secs(1)).await;

        for index in 0..2 {
            cluster.restart(index);
        }
        cluster.quiet().await;
        assert_eq!(cluster.hub(0).children().running().len(), NAMES.len());
    });
}
