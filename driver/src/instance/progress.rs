//! The age of an instance's running callback. The instance's task reads no clock for this: the task only sets a flag,
//! and the first observer of that flag replaces it with the time.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use process_hub_core::id::{ChildId, HubId};

use crate::spans::Callback;
use crate::{Child, Context};

const IDLE: u32 = 0;
const UNOBSERVED: u32 = 1;
/// From this value on, the number counts the seconds from the node's start to the first observation.
const OBSERVED: u32 = 2;

/// A clock in seconds that costs only a load. It stands still unless a runtime advances it.
static COARSE_CLOCK: AtomicU32 = AtomicU32::new(0);

/// Advances the clock that finds blocking callbacks. Call this from a thread that runs no tasks.
pub fn advance_coarse_clock(seconds: u32) {
    COARSE_CLOCK.fetch_max(seconds, Relaxed);
}

/// Whether a callback has kept its thread for long.
#[derive(Debug, Default)]
pub(crate) struct Blocking(AtomicBool);

impl Blocking {
    /// Runs one poll of a callback, and notes whether it kept its thread for two ticks of the coarse clock.
    #[inline]
    pub(crate) fn timed<T>(&self, poll: impl FnOnce() -> T) -> T {
        let began = COARSE_CLOCK.load(Relaxed);
        let polled = poll();
        if COARSE_CLOCK.load(Relaxed).wrapping_sub(began) > 1 {
            self.0.store(true, Relaxed);
        }
        polled
    }

    /// Logs the callback that has just ended, if it has blocked its thread.
    #[inline]
    pub(crate) fn report<C: Child>(&self, ctx: &Context<C>, callback: Option<Callback>) {
        if self.take_blocked() {
            Self::warn_of_blocking(ctx.hub().id(), ctx.id(), C::KIND, callback.unwrap_or(Callback::Run));
        }
    }

    #[cold]
    fn warn_of_blocking(hub: &HubId, id: &ChildId, kind: &str, callback: Callback) {
        tracing::warn!(
            %hub, %id, kind, ?callback,
            "a callback has kept its thread for a second or more: move blocking work to `spawn_blocking`"
        );
    }

    /// Whether a callback has blocked its thread since the last call.
    #[inline]
    fn take_blocked(&self) -> bool {
        self.0.load(Relaxed) && self.0.swap(false, Relaxed)
    }
}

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

    pub(crate) fn is_in_callback(&self) -> bool {
        self.0.load(Relaxed) != IDLE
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_poll_that_spans_two_ticks_has_blocked() {
        let blocking = Blocking::default();
        for (clock, has_blocked) in [(1, false), (3, true), (3, false)] {
            blocking.timed(|| advance_coarse_clock(clock));
            assert_eq!(blocking.take_blocked(), has_blocked);
        }
    }
}
