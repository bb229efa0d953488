//! The times for which a message is retried. Messages from children and from the inbox share these.

use std::time::Duration;

use super::KindConfig;
use crate::record::{Schedule, millis};

/// A message that its receiver refuses is parked at this age, which leaves time for a rolling upgrade.
const REFUSED_FOR: Duration = Duration::from_secs(3_600);
/// The same, if the receiver puts order before progress. No child retries a message for longer.
pub(super) const LONGEST_WAIT: Duration = Duration::from_secs(15 * 24 * 3_600);
/// The longest pause after an attempt that was refused or not answered.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// The schedule after such an attempt.
pub(super) fn next_attempt(mut retry: Schedule, wall_ms: u64) -> Schedule {
    retry.postpone(wall_ms);
    Schedule { at_ms: retry.at_ms.min(wall_ms.saturating_add(millis(LONGEST_PAUSE))), ..retry }
}

/// Whether a refusal parks a message of this age. A first attempt never does.
pub(super) fn refusal_parks(receiver: Option<&KindConfig>, earlier_attempts: u32, age_ms: u64) -> bool {
    earlier_attempts > 0 && is_too_old(receiver, age_ms)
}

pub(super) fn is_too_old(receiver: Option<&KindConfig>, age_ms: u64) -> bool {
    let blocks = receiver.is_some_and(|kind| kind.attempts.is_none());
    age_ms >= millis(if blocks { LONGEST_WAIT } else { REFUSED_FOR })
}
