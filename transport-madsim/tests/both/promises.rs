//! Tests which conditions fail a run, and the contents of the failure report.

use std::sync::Arc;

use process_hub::core::spec::ChildSpec;
use process_hub::{Child, ChildError, Context, SpecExt};

use super::families::{Probe, probes, start};
use crate::sim::{Cluster, Faults, Promise, Simulation};

enum Broken {}

impl Child for Broken {
    const KIND: &'static str = "broken";
    /// Whether the child's start hangs. Otherwise the start fails.
    type Args = bool;
    type Message = ();
    type Reply = ();

    async fn start(hangs: bool, _: &mut Context<Self>) -> Result<Self, ChildError> {
        if hangs {
            std::future::pending().await
        } else {
            Err(ChildError::new("it cannot start"))
        }
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}
}

async fn start_broken(cluster: Arc<Cluster>, hangs: bool) {
    cluster
        .hub(0)
        .start_children([ChildSpec::of::<Broken>("c", hangs).unwrap()])
        .initiate()
        .await
        .unwrap();
}

#[test]
fn hanging_start_breaks_the_invariants() {
    let simulation = Simulation::of(|hub| hub.child::<Broken>()).nodes(1).seeds(1..2);
    let failure = simulation.clone().try_run(|cluster| start_broken(cluster, true)).unwrap_err();
    assert_eq!(failure.promise, Promise::EachChildOnce);
    assert!(failure.message.contains("child c: n1 lists start 1 and no instance"), "{failure}");
    simulation.clone().invariants(false).run(|cluster| start_broken(cluster, true));
    simulation.run(|cluster| start_broken(cluster, false));
}

#[test]
fn a_scenario_may_leave_the_cluster_damaged() {
    let damages: [fn(&Cluster); 3] = [|it| it.kill(1), |it| it.pause(1), |it| it.isolate(&[1])];
    for damage in damages {
        probes(Faults::none()).run(move |cluster| async move {
            start(&cluster).await;
            damage(&cluster);
        });
    }
}

#[test]
fn unanswered_call_fails_the_run() {
    let call = |cluster: Arc<Cluster>| async move { _ = cluster.call::<Probe<1>>("nobody", 7).await };
    let failure = probes(Faults::none()).nodes(1).try_run(call).unwrap_err();
    assert_eq!(failure.promise, Promise::Progress);
    assert!(failure.message.starts_with("nobody has not answered 7"), "{failure}");
}

#[test]
fn shrinking_keeps_to_the_assertion_that_failed() {
    let scenario = |cluster: Arc<Cluster>| async move {
        let done = cluster.workload(8, async |id| id).await;
        assert!(done.contains(&2), "another failure");
        assert!(!done.contains(&5), "the first failure");
    };
    let failure = probes(Faults::none())
        .nodes(1)
        .shrink_time(std::time::Duration::MAX)
        .try_run(scenario)
        .unwrap_err();
    assert_eq!((failure.promise, failure.message.as_str()), (Promise::Assertion, "the first failure"));
    assert!(failure.case.ends_with(":o2,o5"), "{failure}");
}

#[test]
fn bad_config_and_directory_are_reported() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    let simulation = Simulation::of(|hub| hub).hub(|config| config.concurrent_moves = 0).record(file);
    let report = simulation.try_run(|_| async {}).unwrap_err().to_string();
    assert!(
        report.contains("concurrent_moves") && report.contains("give `record` a writable directory"),
        "{report}"
    );
}

/// Seed 3 runs without recording the nodes' inputs, so the harness must repeat it with recording on to list the calls
/// in its report.
#[test]
fn report_lists_manual_faults_and_calls() {
    let scenario = |cluster: Arc<Cluster>| async move {
        start(&cluster).await;
        cluster.kill(2);
        cluster.quiet().await;
        assert_eq!(cluster.hub(0).child_ref::<Probe<1>>("a").unwrap().call(77).await, Ok(2));
    };
    let report = probes(Faults::none()).seeds(3..4).try_run(scenario).unwrap_err().to_string();
    assert!(report.contains("The test kills n3.") && report.contains("answers 77 with 1."), "{report}");
}

#[test]
#[ignore = "long"]
fn a_blocked_thread_fails_the_run() {
    let block = async |_| {
        let (_sender, receiver) = std::sync::mpsc::channel::<()>();
        _ = receiver.recv();
    };
    let failure = probes(Faults::none()).nodes(1).try_run(block).unwrap_err();
    assert!(failure.promise == Promise::ClockRuns && failure.message.contains("spawn_blocking"), "{failure}");
}
