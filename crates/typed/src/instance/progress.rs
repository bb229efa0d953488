//! The work that an instance has under way, as the loop sees it without the task's help: a callback, a snapshot, tasks.
//!
//! The task reads no clock for the age of a callback. It only sets a flag, and the first observer of that flag replaces
//! it with the time.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32};
use std::time::Duration;

use process_hub_core::id::{ChildId, HubId};

use crate::instance::mailbox::Mailbox;
use crate::observe::spans::Callback;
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
        crate::log::warn!(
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

/// Whether an instance that was asked for its snapshot still does other work. The loop reports such an instance as busy,
/// and the task then owes the report that the snapshot has begun.
#[derive(Debug, Default)]
pub(crate) struct SnapshotProgress(AtomicU8);

impl SnapshotProgress {
    const NOT_AWAITED: u8 = 0;
    const ASKED: u8 = 1;
    const BUSY: u8 = 2;

    pub(super) fn ask(&self) {
        self.0.store(Self::ASKED, Relaxed);
    }

    /// Marks the instance as busy. Returns false if the snapshot has begun.
    pub(crate) fn mark_busy(&self) -> bool {
        self.0.compare_exchange(Self::ASKED, Self::BUSY, Relaxed, Relaxed).is_ok()
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.0.load(Relaxed) == Self::BUSY
    }

    /// Returns whether the instance was marked as busy.
    pub(super) fn begin(&self) -> bool {
        self.0.swap(Self::NOT_AWAITED, Relaxed) == Self::BUSY
    }
}

/// Counts the child's spawned tasks whose results the instance has yet to take.
#[derive(Debug, Default)]
pub(crate) struct OpenTasks(AtomicU32);

impl OpenTasks {
    /// The bit that keeps the count from falling.
    const SEALED: u32 = 1 << 31;

    pub(crate) fn count(&self) -> u32 {
        self.0.load(Relaxed) & !Self::SEALED
    }

    /// Takes the count of an instance that is ending, so that no task is reported twice.
    pub(crate) fn take(&self) -> u32 {
        self.0.swap(Self::SEALED, Relaxed) & !Self::SEALED
    }

    /// Keeps the present count for the loop, because the instance's end is about to drop the tasks.
    pub(super) fn seal(&self) {
        self.0.fetch_or(Self::SEALED, Relaxed);
    }
}

/// Counts as one of the [`OpenTasks`] until the task's result is taken, or the task is cancelled.
pub(crate) struct OpenTask(Arc<Mailbox>);

impl OpenTask {
    pub(crate) fn new(mailbox: &Arc<Mailbox>) -> Self {
        mailbox.open_tasks.0.fetch_add(1, Relaxed);
        Self(mailbox.clone())
    }
}

impl Drop for OpenTask {
    fn drop(&mut self) {
        let lower = |count: u32| (count & OpenTasks::SEALED == 0).then(|| count - 1);
        let _ = self.0.open_tasks.0.try_update(Relaxed, Relaxed, lower);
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
