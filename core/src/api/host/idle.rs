//! When an instance counts as idle. A timer looks at the instance several times within its idle time, so that handling
//! a message needs no clock: the driver only sets the count of ticks back to 0.

use core::time::Duration;

/// How many periods of the timer make up the idle time.
pub const TICKS: u8 = 4;

/// The period of the timer.
#[must_use]
pub fn period(idle_time: Duration) -> Duration {
    (idle_time / TICKS.into()).max(Duration::from_millis(1))
}

/// The count of ticks after the timer has fired once more.
#[must_use]
pub fn count_tick(ticks: u8, is_busy: bool) -> u8 {
    if is_busy { 0 } else { ticks.saturating_add(1) }
}

/// Whether the idle time is over. The first tick may follow a message at once, so that tick does not count.
#[must_use]
pub fn is_over(ticks: u8, queued: usize) -> bool {
    queued == 0 && ticks > TICKS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_is_never_cut_short() {
        let idle_time = Duration::from_secs(1);
        let mut ticks = count_tick(0, false);
        let mut passed = Duration::ZERO;
        while !is_over(ticks, 0) {
            ticks = count_tick(ticks, false);
            passed += period(idle_time);
        }

        assert_eq!(passed, idle_time);
        assert!(!is_over(ticks, 1) && !is_over(count_tick(ticks, true), 0));
    }
}
