//! Children that fail: a line for each at its first failure, ever rarer ones while it goes on, and one when it is over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use process_hub_core::id::{ChildId, HubId, NodeId};
use process_hub_core::{Hub, Time};

use super::seconds;
use crate::log_backoff::Trouble;

/// Children with lines of their own. Where more fail, the cause is the same for most: one line speaks for the rest.
const MOST: usize = 100;
/// How long a child that came up and failed has to run before that is taken to be over.
const RUNS: Duration = Duration::from_secs(10);

/// Starts that nobody waits for, as far as they are remembered.
const INITIATED: usize = 1_000;

/// The children of a hub that fail, as far as they are logged one by one.
#[derive(Debug, Default)]
pub(super) struct Failing {
    children: BTreeMap<ChildId, Failure>,
    initiated: BTreeSet<ChildId>,
    rest: Trouble,
}

#[derive(Debug, Default)]
struct Failure {
    trouble: Trouble,
    /// Since when it runs, and where, if it came up before it failed.
    runs: Option<(Time, NodeId)>,
    came_up: bool,
}

impl Failing {
    /// A child is to be started, and nobody waits to hear what comes of it.
    pub(super) fn initiated(&mut self, child: &ChildId) {
        if self.initiated.len() >= INITIATED {
            self.initiated.pop_first();
        }
        self.initiated.insert(child.clone());
    }

    /// A child could not be started here, or came up and failed.
    pub(super) fn failed(&mut self, now: Time, hub: &Hub, child: &ChildId, reason: &str, came_up: bool) {
        let id = &hub.config().id;
        let spec = hub.registry().declared(child).next();
        if spec.is_none() {
            // It is given up, and who started it has its answer. Is there anybody?
            if self.initiated.remove(child) {
                tracing::warn!(hub = %id, id = %child, reason, "a child could not be started, and was removed");
            }
            return;
        }
        if self.children.len() >= MOST && !self.children.contains_key(child) {
            if let Some(times) = self.rest.happened(now) {
                tracing::warn!(hub = %id, id = %child, reason, times, "more children fail; this is the last of them");
            }
            return;
        }
        let failure = self.children.entry(child.clone()).or_default();
        (failure.runs, failure.came_up) = (None, came_up);
        let Some(times) = failure.trouble.happened(now) else { return };
        let kind = spec.map_or("", |spec| spec.kind.as_str());
        if came_up {
            tracing::warn!(hub = %id, id = %child, kind, reason, times, "a child has failed");
        } else {
            tracing::warn!(hub = %id, id = %child, kind, reason, times, "a child cannot be started");
        }
    }

    /// A copy of a child serves on a node.
    pub(super) fn is_up(&mut self, now: Time, hub: &Hub, child: &ChildId, node: &NodeId) {
        let Some(failure) = self.children.get_mut(child) else { return };
        if failure.came_up {
            // It may fail again at once.
            failure.runs = Some((now, node.clone()));
        } else if let Some(mut failure) = self.children.remove(child) {
            failure.over(now, &hub.config().id, child, node);
        }
    }

    /// A child is declared no more.
    pub(super) fn forget(&mut self, child: &ChildId) {
        self.children.remove(child);
    }

    /// Logs which have run for a while since they failed.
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
            tracing::info!(%hub, id = %child, %node, seconds = seconds(lasted), "the child runs again");
        }
    }
}
