//! A deliberate bug in the table of instances. Only the crate's unit tests compile this file.

use std::cell::Cell;

use process_hub_core::driver::Queued;

thread_local! {
    /// Turns on a deliberate bug, which the tests must catch: the driver freezes an instance for a handover but leaves
    /// its route open, and drops the casts that arrive.
    pub(crate) static OPEN_WHILE_FROZEN: Cell<bool> = const { Cell::new(false) };
}

/// The messages of an ended instance that the driver forwards.
pub(super) fn apply_deliberate_bug(mut unhandled: Vec<Queued>) -> Vec<Queued> {
    unhandled.retain(|message| message.call.is_some() || !OPEN_WHILE_FROZEN.get());
    unhandled
}
