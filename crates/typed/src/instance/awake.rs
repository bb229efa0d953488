//! Keeps children from acting right after a stall. Their tasks and their callers may run before the loop has noticed it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Waker};
use std::time::Duration;

use process_hub_core::Time;

/// How long after a turn of the loop no other node can have taken a child over. The loop sleeps for a second at most.
const VALID_FOR: Duration = Duration::from_millis(1_750);
/// The deadline advances in such steps, since all callers read its cache line.
const STEP_MICROS: u64 = 250_000;

/// The time until which the node certainly has not stalled, and the tasks that wait for the loop's next turn.
#[derive(Debug)]
pub(crate) struct Awake {
    until: AtomicU64,
    waiting: Mutex<Vec<Waker>>,
}

impl Default for Awake {
    fn default() -> Self {
        Self { until: AtomicU64::new(u64::MAX), waiting: Mutex::default() }
    }
}

impl Awake {
    /// The deadline that follows from a turn of the loop at `ran_at`.
    pub(crate) fn deadline_after(ran_at: Time) -> Time {
        Time(ran_at.0 - ran_at.0 % STEP_MICROS) + VALID_FOR
    }

    pub(crate) fn set_deadline(&self, until: Time) {
        if self.until.load(Ordering::Relaxed) == until.0 {
            return;
        }

        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        self.until.store(until.0, Ordering::Release);
        let wakers = std::mem::take(&mut *waiting);
        drop(waiting);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Whether a timer may fire at `now`. If not, the task is woken once the loop has run.
    pub(crate) fn poll(&self, now: Time, cx: &Context<'_>) -> bool {
        let is_valid = || now.0 < self.until.load(Ordering::Acquire);
        if is_valid() {
            return true;
        }

        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let has_run = is_valid();
        if !has_run {
            waiting.push(cx.waker().clone());
        }
        has_run
    }
}
