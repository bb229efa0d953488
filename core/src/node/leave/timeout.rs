//! Divides the timeout of a leave. Every wait ends after two thirds, so that the children have the rest to move or stop.

use core::time::Duration;

/// The share of `timeout` in which a node may wait: for running work, for the quorum, or for a node that takes children.
#[must_use]
pub fn time_to_wait(timeout: Duration) -> Duration {
    time_to_move(timeout) * 2
}

/// The share of `timeout` in which the children move or stop, however long the node has waited.
#[must_use]
pub fn time_to_move(timeout: Duration) -> Duration {
    timeout / 3
}
