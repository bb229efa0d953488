//! Warns of a state that contains a [`Time`](process_hub_core::Time), which means nothing on another node.

use std::any::type_name;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Mutex;

thread_local! {
    static HAS_WRITTEN_TIME: Cell<bool> = const { Cell::new(false) };
}

static WARNED_TYPES: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());

/// Notes that a newtype around a `T` is being written. A user's type may be called `Time` too.
#[inline]
pub(crate) fn note_newtype<T: ?Sized>(name: &str) {
    if name == "Time" && type_name::<T>().ends_with("NodeLocalMicros") {
        HAS_WRITTEN_TIME.set(true);
    }
}

/// Runs `encode`, and warns once for each type of state if a time is written.
pub(crate) fn warn_if_written<R>(state: &'static str, encode: impl FnOnce() -> R) -> R {
    HAS_WRITTEN_TIME.set(false);
    let encoded = encode();
    if HAS_WRITTEN_TIME.get() && WARNED_TYPES.lock().is_ok_and(|mut warned| warned.insert(state)) {
        process_hub_core::__private::log::warn!(
            state,
            "a state contains a time of this node's clock, which is wrong on other nodes: keep a `Moment` from `ctx.now()`, or a date of the wall clock"
        );
    }

    encoded
}
