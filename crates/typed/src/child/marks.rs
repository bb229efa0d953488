//! Moments in a user's code at which a simulation prefers to inject its faults.

use std::cell::Cell;

use process_hub_core::__private::CHECKS_INVARIANTS;

thread_local! {
    static WATCHER: Cell<fn(&'static str)> = const { Cell::new(|_| {}) };
}

/// Marks a moment at which a fault would hurt. A simulation begins many of its faults at a mark, on the caller's node.
/// A crash or a pause takes effect at the next `.await` that waits. In a build without a simulator, this function is
/// empty.
///
/// ```
/// process_hub::mark("charged, not yet saved");
/// ```
#[inline]
pub fn mark(moment: &'static str) {
    if CHECKS_INVARIANTS {
        WATCHER.get()(moment);
    }
}

/// Passes this thread's marks to `watcher`. Only for `process-hub-testkit`.
pub fn watch_marks(watcher: fn(&'static str)) {
    WATCHER.set(watcher);
}
