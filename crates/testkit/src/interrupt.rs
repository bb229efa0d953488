//! Ends a run from another thread, when the time for shrinking is over. Shows that thread the run's clock.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use crate::world::{lock, to_micros};

/// Another thread must not wake a simulator's task, and a timer that polled the flag would change the run. So the tasks
/// of the nodes, which never rest for long, pass the interrupt on to the scenario's task.
#[derive(Debug, Default)]
pub(crate) struct Interrupt {
    is_raised: AtomicBool,
    scenario: Mutex<Option<Waker>>,
    /// The simulated microseconds at which a task last ran.
    clock: AtomicU64,
}

impl Interrupt {
    pub(crate) fn raise(&self) {
        self.is_raised.store(true, Ordering::Relaxed);
    }

    pub(crate) fn show_clock(&self, now: Duration) {
        self.clock.store(to_micros(now), Ordering::Relaxed);
    }

    pub(crate) fn clock(&self) -> u64 {
        self.clock.load(Ordering::Relaxed)
    }

    /// Call this in the scenario's task.
    pub(crate) fn is_raised(&self, cx: &Context<'_>) -> bool {
        lock(&self.scenario).get_or_insert_with(|| cx.waker().clone());
        self.is_raised.load(Ordering::Relaxed)
    }

    pub(crate) fn pass_on(&self) {
        if self.is_raised.load(Ordering::Relaxed)
            && let Some(waker) = lock(&self.scenario).take()
        {
            waker.wake();
        }
    }

    /// A simulator's waker must be dropped on the simulator's thread.
    pub(crate) fn forget_waker(&self) {
        lock(&self.scenario).take();
    }
}
