//! Reports the snapshots that take a while. The usual snapshot is quick, and so costs the core no further step.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::driver::{ChildEvent, Input};
use process_hub_core::id::HubId;

use super::Children;

/// How long after the request a snapshot counts as pending.
const PENDING_AFTER: Duration = Duration::from_millis(50);

impl Children {
    /// Plans to look at a snapshot that the core has just asked for, well before its `timeout`.
    pub(crate) fn watch_snapshot(&mut self, now: Time, hub: HubId, sequence: u64, timeout: Duration) {
        let at = now + PENDING_AFTER.min(timeout / 2);
        self.snapshot_checks.insert((at, hub, sequence));
    }

    pub(super) fn next_snapshot_check(&self) -> Option<Time> {
        self.snapshot_checks.first().map(|(at, ..)| *at)
    }

    /// The next report of a pending snapshot. It must be the core's next input, ahead of the task's own reports.
    pub(crate) fn next_pending_snapshot(&mut self, now: Time) -> Option<Input> {
        while self.next_snapshot_check()? <= now {
            let (_, hub, sequence) = self.snapshot_checks.pop_first()?;
            let Some(instance) = self.instance(&hub, sequence) else { continue };
            let Some(attempt) = instance.frozen_attempt else { continue };

            if std::mem::take(&mut instance.is_snapshot_unreported) {
                let is_busy = instance.mailbox.snapshot.mark_busy();
                return Some(Input::Child { hub, sequence, event: ChildEvent::SnapshotPending { attempt, is_busy } });
            }
        }

        None
    }
}
