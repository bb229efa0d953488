//! Faults reach the calls that children make, and each error tells the truth about its call.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub::Partition;
use process_hub::core::request::CallError as Refusal;
use process_hub::prelude::*;

use crate::sim::{Cluster, Fault, Faults, Promise, Reached, Simulation};

#[derive(Default)]
struct Calls {
    handled: Mutex<BTreeSet<String>>,
    errors: Mutex<Vec<(String, CallError)>>,
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Desk;

#[process_hub::child(kind = "desk", handover, derive(Clone))]
impl Desk {
    /// Calls another desk, from a task.
    #[call]
    fn forward(&mut self, to: String, call: String, ctx: &mut Context<Self>) {
        let other = ctx.hub().child_ref::<Self>(to).unwrap();
        let calls = ctx.resource::<Arc<Calls>>().unwrap();
        let work = async move {
            if let Err(error) = other.take(call.clone()).await {
                calls.errors.lock().unwrap().push((call, error));
            }
        };
        ctx.spawn(work, |_, (), _| {});
    }

    #[call]
    fn take(&mut self, call: String, ctx: &mut Context<Self>) {
        ctx.resource::<Arc<Calls>>().unwrap().handled.lock().unwrap().insert(call);
    }
}

fn desks(faults: Faults) -> Simulation {
    Simulation::of(|hub| hub.child::<Desk>())
        .hub(|config| config.migration = Migration::hot_swap().with_handover())
        .resources(|hub, machine| hub.resource(machine.shared::<Calls>()))
        .faults(faults)
}

/// Returns each error's name, and whether its call was handled.
async fn forward_calls(cluster: &Cluster) -> BTreeSet<(String, bool)> {
    let names = Vec::from_iter((0..12).map(|number| format!("desk{number}")));
    let specs = names.iter().map(|name| ChildSpec::of::<Desk>(name, ()).unwrap());
    cluster.hub(0).start_children(specs).await.unwrap();

    let forward = async |number| {
        let message = DeskMessage::Forward { to: cluster.pick(number, &names[1..]), call: format!("call{number}") };
        cluster.call::<Desk>(&names[0], message).await;
    };
    cluster.workload(24, forward).await;
    cluster.quiet().await;

    let calls = cluster.shared::<Calls>();
    let handled = calls.handled.lock().unwrap();
    let errors = calls.errors.lock().unwrap();
    let describe = |(call, error): &(String, CallError)| {
        assert!(error.may_have_been_handled() || !handled.contains(call), "{call} was handled despite {error:?}");
        let name = match error {
            CallError::Refused(Refusal::Gone(_)) => "Gone",
            CallError::Refused(Refusal::Locked(_)) => "Locked",
            CallError::Refused(Refusal::NotFound(_)) => "NotFound",
            CallError::Refused(Refusal::Overloaded(_)) => "Overloaded",
            CallError::Refused(Refusal::Timeout(_)) => "Timeout",
            other => &other.to_string(),
        };
        (name.to_owned(), handled.contains(call))
    };
    errors.iter().map(describe).collect()
}

fn errors_of(simulation: Simulation) -> BTreeSet<(String, bool)> {
    let all = Arc::new(Mutex::new(BTreeSet::new()));
    let shared = all.clone();
    simulation.run(move |cluster| {
        let all = shared.clone();
        async move {
            let errors = forward_calls(&cluster).await;
            all.lock().unwrap().extend(errors);
        }
    });

    all.lock().unwrap().clone()
}

#[test]
fn a_childs_call_meets_each_error_and_a_handled_call_only_the_uncertain_ones() {
    let simulation = desks(Faults::only([Fault::FailedCall]).at_most(60))
        .hub(|config| config.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true })
        .require([Reached::RefusedCall, Reached::UncertainCall]);

    let unhandled = ["Gone", "Locked", "NotFound", "Overloaded", "Timeout"].map(|error| (error.to_owned(), false));
    let handled = ["Gone", "Timeout"].map(|error| (error.to_owned(), true));
    assert_eq!(errors_of(simulation.seeds(0..5)), unhandled.into_iter().chain(handled).collect());
}

#[test]
fn a_hub_without_a_quorum_is_never_locked() {
    let errors = errors_of(desks(Faults::only([Fault::FailedCall]).at_most(60)).seeds(1..5));
    assert!(errors.len() > 3 && errors.iter().all(|(error, _)| error != "Locked"), "{errors:?}");
}

#[test]
fn planned_acts_fail_no_call_between_children() {
    let simulation = desks(Faults::planned()).require([Reached::UncertainCall]).seeds(1..4);
    let failure = simulation.try_run(async |cluster| assert_eq!(forward_calls(&cluster).await, BTreeSet::new()));
    assert_eq!(failure.unwrap_err().promise, Promise::Reached);
}

#[test]
fn a_failed_call_shrinks_to_one_fault_and_one_operation() {
    let simulation = desks(Faults::any()).seeds(0..8).shrink_time(Duration::MAX);
    let scenario = async |cluster: Arc<Cluster>| {
        let errors = forward_calls(&cluster).await;
        // A node that has not reached the receiver yet gets `NotFound` in place of `Overloaded`.
        let is_refusal = |error: &str| error == "Overloaded" || error == "NotFound";
        assert!(!errors.iter().any(|(error, _)| is_refusal(error)), "desk0 has met a refusal");
    };

    let failure = simulation.try_run(scenario).unwrap_err();
    let report = failure.to_string();
    assert!(failure.events == 2 && report.contains("(not handled) for its call"), "{report}");
}
