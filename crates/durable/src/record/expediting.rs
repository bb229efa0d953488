//! An operator's way to make scheduled work due now.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{Order, Pending, Record, RequestId, Stage};

/// Work that waits for its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Scheduled {
    Alarm(SmolStr),
    Request(RequestId),
}

impl Record {
    /// The order that makes the work due. `None` if the record has no such alarm, or no such request in a back-off.
    pub(crate) fn expedite(&self, work: &Scheduled, wall_ms: u64) -> Option<Order> {
        match work {
            Scheduled::Alarm(name) => self
                .alarms
                .contains_key(name)
                .then(|| Order::SetAlarm { name: name.clone(), at_ms: wall_ms }),
            Scheduled::Request(id) => {
                let pending = self.pending.get(id)?;
                (pending.awaits_attempt() || pending.has_failed_handler()).then_some(Order::Retry(*id))
            }
        }
    }
}

impl Pending {
    fn awaits_attempt(&self) -> bool {
        self.key().is_some() && self.stage == Stage::Waiting
    }

    fn has_failed_handler(&self) -> bool {
        self.handling().is_some_and(|handling| handling.attempts > 0)
    }

    /// Rule 101: this ends only a back-off. An attempt's deadline stays, and so does the wait for an abandoned attempt.
    pub(super) fn retry_now(&mut self, wall_ms: u64) {
        if self.awaits_attempt() {
            self.retry.at_ms = self.retry.at_ms.min(wall_ms);
        }
        if self.has_failed_handler() {
            let handling = self.schedule_mut();
            handling.at_ms = handling.at_ms.min(wall_ms);
        }
    }
}
