//! Measures how overloaded this node is. On a busy machine timers fire late and received answers wait unread, so the
//! node stretches its timeouts.
//!
//! The idea is Lifeguard's local health multiplier (Dadgar, Phillips, Currey: "Lifeguard: SWIM-ing with Situational
//! Awareness", 2017). Lifeguard also counts failed probes. This module counts only measured delays: a member that does
//! not answer at all may be dead, and its detection must not slow down.

use core::time::Duration;

use crate::time::Time;

/// The largest factor by which timeouts are stretched.
pub(super) const MAX_FACTOR: u32 = 8;

/// The factor that stretches the timeouts falls by one after this long without a delay.
const DECAY_INTERVAL: Duration = Duration::from_secs(1);

/// Turns this node's recent delays into a factor by which it stretches its timeouts.
#[derive(Debug)]
pub(super) struct Health {
    /// Delays shorter than this are normal. A longer delay adds one to the timeout factor for each multiple of this
    /// duration.
    normal_delay: Duration,
    /// The timeout factor at the time `since`, minus one.
    extra_factor: u32,
    since: Time,
}

impl Health {
    pub(super) fn new(usual: Duration) -> Self {
        Self { normal_delay: usual, extra_factor: 0, since: Time::ZERO }
    }

    /// The factor by which timeouts are stretched at `now`; 1 leaves them unchanged.
    pub(super) fn factor(&self, now: Time) -> u32 {
        let calm = now.since(self.since).as_micros() / DECAY_INTERVAL.as_micros();
        1 + self.extra_factor.saturating_sub(u32::try_from(calm).unwrap_or(u32::MAX))
    }

    /// Records that a timer or an answer was late.
    pub(super) fn record_delay(&mut self, now: Time, by: Duration) {
        let units = by.as_micros() / self.normal_delay.as_micros().max(1);
        let delayed = u32::try_from(units).unwrap_or(u32::MAX).min(MAX_FACTOR - 1);
        if delayed > 0 && delayed + 1 >= self.factor(now) {
            self.extra_factor = delayed;
            self.since = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Duration = Duration::from_millis(100);

    fn factor_after(delays: &[(u64, u64)], now: u64) -> u32 {
        let mut health = Health::new(USUAL);
        for (at, by) in delays {
            health.record_delay(Time::from_millis(*at), Duration::from_millis(*by));
        }
        health.factor(Time::from_millis(now))
    }

    #[test]
    fn timeouts_grow_with_delay_up_to_limit() {
        for (by, factor) in [(0, 1), (99, 1), (100, 2), (350, 4), (700, 8), (60_000, 8)] {
            assert_eq!(factor_after(&[(5_000, by)], 5_000), factor, "{by} ms");
        }
    }

    #[test]
    fn timeouts_shrink_gradually_without_delays() {
        for (now, factor) in [(5_000, 4), (5_999, 4), (6_000, 3), (7_000, 2), (8_000, 1), (90_000, 1)] {
            assert_eq!(factor_after(&[(5_000, 300)], now), factor, "at {now} ms");
        }
    }

    #[test]
    fn smaller_delay_leaves_the_factor_unchanged() {
        assert_eq!(factor_after(&[(5_000, 700), (5_500, 100)], 5_500), 8);
        assert_eq!(factor_after(&[(5_000, 700), (5_500, 100)], 12_000), 1);
        assert_eq!(factor_after(&[(5_000, 700), (11_000, 300)], 11_000), 4);
    }
}
