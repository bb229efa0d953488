//! Logs failed handovers, and remembers their reasons for operators. They affect no decision.

use core::time::Duration;

use smol_str::SmolStr;

use crate::id::NodeId;
use crate::registry::Key;
use crate::site::supervision::Supervisor;
use crate::site::supervision::failing::LastFailures;
use crate::step::{Step, truncate_error};
use crate::time::Time;

/// The interval between the first two log lines. Each further interval is twice as long, up to `MAX_LOG_INTERVAL`.
const MIN_LOG_INTERVAL: Duration = Duration::from_secs(10);
const MAX_LOG_INTERVAL: Duration = Duration::from_secs(600);
/// A failure after this long without one is logged at once. It exceeds the longest back-off of a move.
const LOG_RESET_AFTER: Duration = Duration::from_secs(60);

/// The last failed handover of each child, and the back-off of the log line that all children share. Equality and
/// hashing ignore the contents.
#[derive(Clone, Debug, Default)]
pub(super) struct FailedHandovers {
    pub(super) reasons: LastFailures,
    failed_at: Option<Time>,
    logged_at: Time,
    log_interval: Duration,
    /// The failures since the last log line.
    unlogged_failures: u64,
}

impl FailedHandovers {
    /// Counts a failure. If a log line is due, returns the failures that it stands for.
    fn count_failure(&mut self, now: Time) -> Option<u64> {
        let is_new = self
            .failed_at
            .replace(now)
            .is_none_or(|last| now.since(last) >= LOG_RESET_AFTER);
        self.unlogged_failures = if is_new { 1 } else { self.unlogged_failures + 1 };

        if !is_new && now < self.logged_at + self.log_interval {
            return None;
        }

        self.logged_at = now;
        self.log_interval = if is_new {
            MIN_LOG_INTERVAL
        } else {
            MAX_LOG_INTERVAL.min(self.log_interval * 2)
        };

        Some(core::mem::take(&mut self.unlogged_failures))
    }
}

impl PartialEq for FailedHandovers {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for FailedHandovers {}

impl core::hash::Hash for FailedHandovers {
    fn hash<H: core::hash::Hasher>(&self, _: &mut H) {}
}

impl Supervisor {
    /// Records and logs the handovers that have failed in this step.
    pub(crate) fn note_failed_handovers(&mut self, step: &mut Step<'_>) {
        if step.failed_handovers.is_empty() {
            return;
        }

        for (key, to, reason) in step.failed_handovers.drain(..) {
            let reason = truncate_error(reason);
            if let Some(times) = self.failed_handovers.count_failure(step.now) {
                crate::util::log::warn!(hub = %step.hub, id = %key.id, %to, reason = reason.as_str(), times, "a handover has failed, and is tried again");
            }
            self.failed_handovers.reasons.note(&key, &to, reason);
        }
    }

    /// The target of a child's last failed handover, and the reason. `None` once the child has served on that node.
    pub(crate) fn failed_handover(&self, key: &Key) -> Option<&(NodeId, SmolStr)> {
        self.failed_handovers.reasons.of(key)
    }
}
