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

/// Brings a repeated retry forward by up to an eighth of its pause, by a hash of its message. Deliveries that
/// have competed for a node's budget would otherwise meet again at each retry.
pub(super) fn staggered(retry: Schedule, wall_ms: u64, hash: u64) -> Schedule {
    let most = if retry.attempts > 1 {
        retry.at_ms.saturating_sub(wall_ms) / 8
    } else {
        0
    };
    Schedule { at_ms: retry.at_ms - hash % (most + 1), ..retry }
}

/// Whether a refusal parks a message of this age. A first attempt never does.
pub(super) fn refusal_parks(receiver: Option<&KindConfig>, earlier_attempts: u32, age_ms: u64) -> bool {
    earlier_attempts > 0 && is_too_old(receiver, age_ms)
}

pub(super) fn is_too_old(receiver: Option<&KindConfig>, age_ms: u64) -> bool {
    let blocks = receiver.is_some_and(|kind| kind.attempts.is_none());
    age_ms >= millis(if blocks { LONGEST_WAIT } else { REFUSED_FOR })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deliveries_that_fail_together_twice_retry_apart() {
        let first = next_attempt(Schedule::default(), 0);
        let second = next_attempt(first, 5_000);
        let times = |retry, wall_ms| [0, 700, u64::MAX].map(|hash| staggered(retry, wall_ms, hash).at_ms);
        assert_eq!(times(first, 0), [5_000; 3]);
        assert_eq!(times(second, 5_000), [15_000, 14_300, 15_000 - u64::MAX % 1_251]);
    }
}
