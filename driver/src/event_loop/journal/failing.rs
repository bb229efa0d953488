//! Logs failing children: at the first failure, at growing intervals while failures continue, and at recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use process_hub_core::id::{ChildId, HubId, NodeId};
use process_hub_core::{Hub, Time};

use super::seconds;
use crate::log_backoff::Trouble;

const LOG: &str = "process_hub::driver::journal::failing";

/// The most children whose failures are logged individually. Further ones probably fail for the same reason, and share
/// one log line.
const MAX_LOGGED: usize = 100;
/// How long a child that failed after starting must run again before it counts as recovered.
const RUNS: Duration = Duration::from_secs(10);

/// The maximum number of remembered starts that no caller awaits. They are remembered so that their failures can be
/// logged.
const INITIATED: usize = 1_000;

/// The failing children of one hub.
#[derive(Debug, Default)]
pub(super) struct Failing {
    children: BTreeMap<ChildId, Failure>,
    initiated: BTreeSet<ChildId>,
    rest: Trouble,
}

#[derive(Debug, Default)]
struct Failure {
    trouble: Trouble,
    /// When and where the child came up again after its last failure. Set only if it failed after starting.
    runs: Option<(Time, NodeId)>,
    came_up: bool,
}

impl Failing {
    /// Remembers a start that no caller awaits, so that its failure is logged.
    pub(super) fn initiated(&mut self, child: &ChildId) {
        if self.initiated.len() >= INITIATED {
            self.initiated.pop_first();
        }
        self.initiated.insert(child.clone());
    }

    /// Records that a child failed to start on this node or, if `came_up`, failed while running.
    pub(super) fn failed(&mut self, now: Time, hub: &Hub, child: &ChildId, reason: &str, came_up: bool) {
        let id = &hub.config().id;
        let spec = hub.registry().declared(child).next();
        if spec.is_none() {
            // The hub has removed the child. A waiting caller receives the error, so log only unawaited starts.
            if self.initiated.remove(child) {
                tracing::warn!(target: LOG, hub = %id, id = %child, reason, "a child could not be started, and was removed");
            }
            return;
        }
        if self.children.len() >= MAX_LOGGED && !self.children.contains_key(child) {
            if let Some(times) = self.rest.happened(now) {
                tracing::warn!(target: LOG, hub = %id, id = %child, reason, times, "more children fail; this is the last of them");
            }
            return;
        }
        let failure = self.children.entry(child.clone()).or_default();
        (failure.runs, failure.came_up) = (None, came_up);
        let Some(times) = failure.trouble.happened(now) else { return };
        let kind = spec.map_or("", |spec| spec.kind.as_str());
        if came_up {
            tracing::warn!(target: LOG, hub = %id, id = %child, kind, reason, times, "a child has failed");
        } else {
            tracing::warn!(target: LOG, hub = %id, id = %child, kind, reason, times, "a child cannot be started");
        }
    }

    /// Records that a copy of the child is up on `node`.
    pub(super) fn is_up(&mut self, now: Time, hub: &Hub, child: &ChildId, node: &NodeId) {
        let Some(failure) = self.children.get_mut(child) else { return };
        if failure.came_up {
            // The child may fail again at once, so do not log its recovery yet.
            failure.runs = Some((now, node.clone()));
        } else if let Some(mut failure) = self.children.remove(child) {
            failure.over(now, &hub.config().id, child, node);
        }
    }

    /// Forgets a child that has been removed from the hub.
    pub(super) fn forget(&mut self, child: &ChildId) {
        self.children.remove(child);
    }

    /// Logs the recovery of children that have run for [`RUNS`] since their last failure.
    pub(super) fn look(&mut self, now: Time, hub: &HubId) {
        self.children.retain(|child, failure| {
            if let Some((_, node)) = failure.runs.take_if(|(since, _)| now.since(*since) >= RUNS) {
                failure.over(now, hub, child, &node);
                return false;
            }
            !failure.trouble.is_past(now)
        });
    }
}

impl Failure {
    fn over(&mut self, now: Time, hub: &HubId, child: &ChildId, node: &NodeId) {
        if let Some(lasted) = self.trouble.over(now) {
            tracing::info!(target: LOG, %hub, id = %child, %node, seconds = seconds(lasted), "the child runs again");
        }
    }
}
