//! The pause before a failed operation is tried again.

use core::time::Duration;

/// Counts failures in a row. Its owner resets it after a success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Counts a failure, and returns the pause after it: `first`, doubled for each earlier failure, up to `longest`.
    pub(crate) fn next(&mut self, first: Duration, longest: Duration) -> Duration {
        let pause = first.saturating_mul(1 << self.failures.min(30)).min(longest);
        self.failures = self.failures.saturating_add(1);
        pause
    }

    pub(crate) fn failures(self) -> u32 {
        self.failures
    }
}

/// Shortens a pause by up to a quarter, so that children which have failed together do not try again together.
pub(crate) fn with_jitter(pause: Duration, child_hash: u64) -> Duration {
    let share = u32::from(child_hash.to_le_bytes()[0]);
    pause - pause / 1_024 * share
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn pauses_double_up_to_the_longest() {
        let mut backoff = Backoff::default();
        let pauses = [(); 40].map(|()| backoff.next(SECOND, 10 * SECOND).as_secs());
        assert_eq!(pauses[..5], [1, 2, 4, 8, 10]);
        assert_eq!(pauses[39], 10);
    }

    #[test]
    fn jitter_takes_at_most_a_quarter() {
        assert_eq!(with_jitter(4 * SECOND, 0), 4 * SECOND);
        assert!((3 * SECOND..3 * SECOND + SECOND / 100).contains(&with_jitter(4 * SECOND, u64::MAX)));
    }
}
