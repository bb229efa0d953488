//! How long a move waits for an instance's running work, which is its tasks and its streamed replies.
//!
//! The instance first goes on serving, and moves in any moment without work. If none comes, it takes no new message
//! during the [`LAST_SECONDS`], so that its work can end.

use core::time::Duration;

use crate::time::Time;

/// The longest time for which running work delays a move.
pub const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// Shorter than a call's default timeout, so that the calls that arrive meanwhile still get their replies.
pub const LAST_SECONDS: Duration = Duration::from_millis(4_500);

/// When an instance stops serving, if its work may go on until `deadline`.
#[must_use]
pub fn last_seconds_before(deadline: Time) -> Time {
    Time::ZERO + deadline.since(Time::ZERO).saturating_sub(LAST_SECONDS)
}
