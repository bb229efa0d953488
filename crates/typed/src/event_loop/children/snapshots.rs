//! Reports the snapshots that take a while. The usual snapshot is quick, and so costs the core no further step.

use std::time::Duration;

use process_hub_core::__private::HubExt;
use process_hub_core::driver::{ChildEvent, Input};
use process_hub_core::id::HubId;
use process_hub_core::{Node, Time};

use super::Children;

/// How long after the request a snapshot counts as pending.
const PENDING_AFTER: Duration = Duration::from_millis(50);

/// How often the node looks whether a busy instance may still wait for its running work. A lock, a heal or a leave can
/// need the snapshot sooner.
const BUSY_CHECK_PERIOD: Duration = Duration::from_millis(200);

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
    pub(crate) fn next_pending_snapshot(&mut self, node: &Node, now: Time) -> Option<Input> {
        while self.next_snapshot_check()? <= now {
            let (_, hub, sequence) = self.snapshot_checks.pop_first()?;
            let Some(instance) = self.instance(&hub, sequence) else { continue };
            let Some(attempt) = instance.frozen_attempt else { continue };

            let is_unreported = std::mem::take(&mut instance.is_snapshot_unreported);
            let snapshot = &instance.mailbox.snapshot;
            let is_busy = if is_unreported { snapshot.mark_busy() } else { snapshot.is_busy() };
            if is_busy {
                if node.hub(&hub).is_some_and(|core| now < core.work_deadline(sequence)) {
                    self.snapshot_checks.insert((now + BUSY_CHECK_PERIOD, hub.clone(), sequence));
                } else {
                    instance.mailbox.cut_work();
                }
            }

            if is_unreported {
                return Some(Input::Child { hub, sequence, event: ChildEvent::SnapshotPending { attempt, is_busy } });
            }
        }

        None
    }
}
