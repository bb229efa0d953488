//! Logs failing children: at the first failure, at growing intervals while failures continue, and at recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use process_hub_core::id::{ChildId, HubId, NodeId};
use process_hub_core::{Hub, Time};

use super::seconds;
use crate::observe::log_backoff::Trouble;

/// The most children whose failures are logged individually. Further ones probably fail for the same reason, and share
/// one log line.
const MAX_LOGGED: usize = 100;
/// How long a child that failed after starting must run again before it counts as recovered.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// The maximum number of remembered starts that no caller awaits. They are remembered so that their failures can be
/// logged.
const MAX_UNAWAITED: usize = 1_000;

/// The failing children of one hub.
#[derive(Debug, Default)]
pub(super) struct FailingChildren {
    children: BTreeMap<ChildId, Failure>,
    unawaited_starts: BTreeSet<ChildId>,
    overflow_backoff: Trouble,
}

#[derive(Debug, Default)]
struct Failure {
    log_backoff: Trouble,
    /// When and where the child came up again after its last failure. Set only if it failed after starting.
    running_since: Option<(Time, NodeId)>,
    had_started: bool,
}

impl FailingChildren {
    /// Remembers a start that no caller awaits, so that its failure is logged.
    pub(super) fn record_unawaited(&mut self, child: &ChildId) {
        if self.unawaited_starts.len() >= MAX_UNAWAITED {
            self.unawaited_starts.pop_first();
        }
        self.unawaited_starts.insert(child.clone());
    }

    /// Records that a child failed to start on this node or, if `had_started`, failed while running.
    pub(super) fn record_failure(&mut self, now: Time, hub: &Hub, child: &ChildId, reason: &str, had_started: bool) {
        let id = &hub.config().id;
        let spec = hub.registry().declared(child).next();
        if spec.is_none() {
            // The hub has removed the child. A waiting caller receives the error, so log only unawaited starts.
            if self.unawaited_starts.remove(child) {
                crate::log::warn!(hub = %id, id = %child, reason, "a child could not be started, and was removed");
            }
            return;
        }

        if self.children.len() >= MAX_LOGGED && !self.children.contains_key(child) {
            if let Some(times) = self.overflow_backoff.happened(now) {
                crate::log::warn!(hub = %id, id = %child, reason, times, "more children fail; this is the last of them");
            }
            return;
        }

        let failure = self.children.entry(child.clone()).or_default();
        failure.running_since = None;
        failure.had_started = had_started;

        let Some(times) = failure.log_backoff.happened(now) else { return };
        let kind = spec.map_or("", |spec| spec.kind.as_str());
        if had_started {
            crate::log::warn!(hub = %id, id = %child, kind, reason, times, "a child has failed");
        } else {
            crate::log::warn!(hub = %id, id = %child, kind, reason, times, "a child cannot be started");
        }
    }

    /// Records that a copy of the child is up on `node`.
    pub(super) fn record_up(&mut self, now: Time, hub: &Hub, child: &ChildId, node: &NodeId) {
        let Some(failure) = self.children.get_mut(child) else { return };
        if failure.had_started {
            // The child may fail again at once, so do not log its recovery yet.
            failure.running_since = Some((now, node.clone()));
        } else if let Some(mut failure) = self.children.remove(child) {
            failure.log_recovery(now, &hub.config().id, child, node);
        }
    }

    /// Forgets a child that has been removed from the hub.
    pub(super) fn forget(&mut self, child: &ChildId) {
        self.children.remove(child);
    }

    /// Logs the recovery of children that have run for [`RECOVERY_TIME`] since their last failure.
    pub(super) fn log_recoveries(&mut self, now: Time, hub: &HubId) {
        self.children.retain(|child, failure| {
            if let Some((_, node)) = failure.running_since.take_if(|(since, _)| now.since(*since) >= RECOVERY_TIME) {
                failure.log_recovery(now, hub, child, &node);
                return false;
            }
            !failure.log_backoff.is_past(now)
        });
    }
}

impl Failure {
    fn log_recovery(&mut self, now: Time, hub: &HubId, child: &ChildId, node: &NodeId) {
        if let Some(lasted) = self.log_backoff.over(now) {
            crate::log::info!(%hub, id = %child, %node, seconds = seconds(lasted), "the child runs again");
        }
    }
}
