//! `process-hub demo`: runs scenarios, including faults, on a cluster of local processes, and checks every step.

mod cluster;
mod crew;
mod drain;
mod durable;
mod guided;
mod handover;
mod network;
mod partition;
mod replication;
mod sight;
mod stage;
mod story;

use std::time::Duration;

use crate::args::{DemoArgs, Scenario};
use crate::failure::Outcome;
use crew::NodeProcesses;

/// The timeout of each wait and request in a scenario. It is generous, because the machine may be busy.
const WAIT_MS: u64 = 90_000;
const WAIT_LIMIT: Duration = Duration::from_millis(WAIT_MS);

/// Runs one scenario. Stops at the first failed check, and leaves no process behind.
pub(crate) fn run(args: &DemoArgs) -> Outcome {
    let mut crew = NodeProcesses::new(args.verbose)?;
    let outcome = match args.scenario {
        Scenario::Cluster => cluster::run(&mut crew),
        Scenario::Replication => replication::run(&mut crew),
        Scenario::Partition => partition::run(&mut crew),
        Scenario::Drain => drain::run(&mut crew),
        Scenario::Guided => guided::run(&mut crew),
        Scenario::Handover => handover::run(&mut crew),
        Scenario::Durable => durable::run(&mut crew),
    };

    crew.block_if_interrupted();
    if outcome.is_err() && !args.verbose {
        format!("\nthe last lines of each node's log:\n{}", crew.log_tails())
            .lines()
            .for_each(crate::output::print_error);
    }

    outcome
}
