//! The age of an instance's running callback. The instance's task reads no clock for this: the task only sets a flag,
//! and the first observer of that flag replaces it with the time.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const IDLE: u32 = 0;
const UNOBSERVED: u32 = 1;
/// From this value on, the number counts the seconds from the node's start to the first observation.
const OBSERVED: u32 = 2;

#[derive(Debug, Default)]
pub(crate) struct CallbackProgress(AtomicU32);

impl CallbackProgress {
    #[inline]
    pub(crate) fn callback_begins(&self) {
        self.0.store(UNOBSERVED, Relaxed);
    }

    #[inline]
    pub(crate) fn callback_ends(&self) {
        self.0.store(IDLE, Relaxed);
    }

    /// The whole seconds since the running callback was first observed. `None` if no callback runs.
    pub(crate) fn observe(&self, uptime: Duration) -> Option<u32> {
        let now = u32::try_from(uptime.as_secs()).ok()?.saturating_add(OBSERVED);
        match self.0.load(Relaxed) {
            IDLE => None,
            UNOBSERVED => self.0.compare_exchange(UNOBSERVED, now, Relaxed, Relaxed).ok().map(|_| 0),
            since => Some(now.saturating_sub(since)),
        }
    }
}
