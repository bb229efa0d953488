//! Durable children in a simulation: a store that fails, the checks on the children, and callers for scenarios.

mod client;
mod copies;
mod mail;
mod moments;
mod operator;
mod oracle;
mod outage;
mod paths;
mod store;
mod story;
#[cfg(test)]
mod tests;
mod unnoticed;

use std::sync::Arc;

use process_hub_durable::__private::simulation::{Sizes, observe, unanswered};
use process_hub_typed::{HubBuilder, Runtime};

use self::store::Connection;
pub(crate) use self::store::Store;
use crate::cluster::Cluster;
use crate::failure::Promise;
use crate::invariants::Verdict;
use crate::machine::Running;
use crate::process::Process;

/// Sizes reduced for simulation. Each kind's 256 shards (groups of durable children) are hosted by only eight ordinary
/// children, which keeps runs quick. Pages, batches and the room for keys in a head are small, so that a few
/// children and calls are enough to reach these limits.
const SIZES: Sizes = Sizes {
    shards_together: 32,
    page: 4,
    alarms: 32,
    keys: 200,
    queues: 400,
    window: 4,
    rows: 2_000,
    batch: 4,
    ..Sizes::REAL
};

/// Connects a hub to the run's first store or to the one after a move, if the hub has durable children.
pub(crate) fn attach(hub: HubBuilder, process: &Process, has_moved: bool) -> HubBuilder {
    let connection = Connection { process: process.clone(), site: usize::from(has_moved) };
    observe(hub, connection.clone(), Arc::new(connection), SIZES)
}

impl Cluster {
    /// Checks that the durable children of a settled cluster have no unanswered call, overdue alarm or undelivered
    /// message.
    pub(crate) fn check_durable(&self, nodes: &[Running]) -> Verdict {
        for hub in nodes.iter().flat_map(Running::alive) {
            if let Some(calls @ 1..) = unanswered(hub) {
                return Err((
                    Promise::Progress,
                    format!("{} has not answered {calls} calls to durable children", hub.member().node),
                ));
            }
        }

        // Use the earliest wall clock, so that an alarm counts as overdue only if it is overdue on every node.
        let wall_ms = nodes.iter().map(|node| node.process.wall_clock_ms()).min().unwrap_or(0);
        self.world.store.check_at_rest(wall_ms)
    }
}
