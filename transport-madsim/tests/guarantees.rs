//! The checks from outside notice a second instance that the contract does not explain.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;
use std::time::Duration;

use process_hub_madsim::madsim::runtime::Handle;
use process_hub_madsim::{Cluster, Promise, Simulation};

#[derive(Default)]
struct Job;

#[process_hub::child(kind = "job")]
impl Job {
    #[call]
    fn ping(&self) {}
}

/// Pauses a child's node beyond its lease, without the knowledge of the harness.
async fn stall_in_secret(cluster: Arc<Cluster>) {
    cluster.quiet().await;
    let job = cluster.hub(0).get_or_start::<Job>("job", ()).await.unwrap();
    job.ping().await.unwrap();

    let node = job.pid().unwrap().node;
    Handle::current().pause(node.as_str());
    cluster.sleep(Duration::from_secs(20)).await;
    Handle::current().resume(node.as_str());
}

#[test]
fn a_second_instance_fails_the_run_only_under_a_quorum() {
    let simulation = Simulation::of(|hub| hub.child::<Job>()).seeds(1..2);
    simulation.clone().run(stall_in_secret);

    let with_quorum = simulation.hub(|config| config.set("partition", "majority:3").unwrap());
    let failure = with_quorum.try_run(stall_in_secret).unwrap_err();
    assert!(
        failure.promise == Promise::Guarantees && failure.message.starts_with("COLD: child job"),
        "{failure}"
    );
}
