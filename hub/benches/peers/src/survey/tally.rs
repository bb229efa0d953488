//! Counts what the actors of a measurement have done, so that it can wait for them without messages or polling.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

static TOTAL: AtomicUsize = AtomicUsize::new(0);
static GOAL: AtomicUsize = AtomicUsize::new(0);
static REACHED: Notify = Notify::const_new();

pub fn add_one() {
    let total = TOTAL.fetch_add(1, Ordering::Relaxed) + 1;
    if total == GOAL.load(Ordering::Relaxed) {
        REACHED.notify_one();
    }
}

pub fn total() -> usize {
    TOTAL.load(Ordering::Relaxed)
}

/// Waits until the total is at least `goal`. Only one task may wait.
pub async fn reaches(goal: usize) {
    GOAL.store(goal, Ordering::Relaxed);
    while total() < goal {
        REACHED.notified().await;
    }
}
