//! Simulations on any simulator: the faults of calls and instances, the limit of a wait, and the checks' calm spans.

use std::time::Duration;

use process_hub_checks::{Check, Checker};
use process_hub_harness::platform::Simulator;
use process_hub_harness::{Fault, Reached, Simulation};
use promise_4e9edfe::{signatures, variants};

variants! {
    Reached { RefusedCall, UncertainCall }
    Fault { FailedCall, InstanceFailure }
}

signatures! {
    Checker::begin_calm_span(&mut Checker, &[Check]) -> ();
}

fn wait_limit<S: Simulator>(simulation: Simulation<S>, limit: Duration) -> Simulation<S> {
    simulation.wait_limit(limit)
}
