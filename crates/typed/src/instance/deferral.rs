//! Reports the result of [`Child::defer_move`](crate::Child::defer_move) to the driver.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The latest time limit from `Child::defer_move`, until the driver reads it. A newer limit overwrites an unread one,
/// so an instance has at most one report of a limit in flight.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingLimit(Arc<Mutex<Option<Duration>>>);

impl PendingLimit {
    pub(crate) fn take(&self) -> Option<Duration> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// How long an instance defers a move.
#[derive(Debug, Default)]
pub(crate) struct MoveDeferral {
    limit: Duration,
    unread: PendingLimit,
}

impl MoveDeferral {
    /// Sets the time limit. Returns a report to send to the driver if the limit has changed and no earlier report is
    /// still unread.
    pub(crate) fn set(&mut self, limit: Duration) -> Option<PendingLimit> {
        if std::mem::replace(&mut self.limit, limit) == limit {
            return None;
        }
        let before = self.unread.0.lock().unwrap_or_else(PoisonError::into_inner).replace(limit);
        before.is_none().then(|| self.unread.clone())
    }
}
