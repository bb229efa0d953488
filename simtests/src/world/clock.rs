//! A host's time: the steady clock of its process, and the wall clock that numbers the boots.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::driver::SearchEvent;
use process_hub_core::id::Boot;

use super::context::Context;
use super::host::Clock;
use crate::base::micros;
use crate::base::random::Random;

const MILLION: i128 = 1_000_000;

#[derive(Debug, Default)]
pub(crate) struct HostClock {
    /// The true time at which the steady clock showed `offset`.
    began_at: u64,
    offset: u64,
    ppm: i64,
    /// The boot numbers of all incarnations so far, so that none is reused.
    boots: Vec<Boot>,
    /// The true time of the last step, and how many consecutive steps came at that time.
    stepped_at: u64,
    spins: u32,
}

impl HostClock {
    pub(super) fn new(Clock { offset, ppm }: Clock) -> Self {
        Self { offset, ppm, ..Self::default() }
    }

    pub(crate) fn ppm(&self) -> i64 {
        self.ppm
    }

    /// The clock's reading at the true time `now`.
    pub(crate) fn at(&self, now: u64) -> Time {
        let run = i128::from(now.saturating_sub(self.began_at)) * (MILLION + i128::from(self.ppm)) / MILLION;
        Time(self.offset.saturating_add(u64::try_from(run).unwrap_or(0)))
    }

    /// The true time, in microseconds, that the clock takes to advance by `span`.
    pub(crate) fn true_duration(&self, span: Duration) -> u64 {
        let span = i128::try_from(span.as_micros()).unwrap_or(i128::MAX >> 32);
        u64::try_from(span * MILLION / (MILLION + i128::from(self.ppm))).unwrap_or(u64::MAX)
    }

    /// The first true time at which the clock shows `time` or more.
    pub(crate) fn true_time_of(&self, time: Time) -> u64 {
        let run = i128::from(time.0.saturating_sub(self.offset));
        let rate = MILLION + i128::from(self.ppm);
        self.began_at
            .saturating_add(u64::try_from((run * MILLION + rate - 1) / rate).unwrap_or(u64::MAX))
    }

    /// The true time at which a timer for `time` fires. An expired one takes a microsecond, as real drivers take time.
    pub(super) fn fires_at(&self, now: u64, time: Time) -> u64 {
        self.true_time_of(time).max(now + 1)
    }

    /// Begins an incarnation. Its boot number comes from the wall clock or, if `lower`, is below the previous one.
    pub(super) fn boot(&mut self, cx: &mut Context<'_>, random: &mut Random, lower: bool, may_jump: bool) -> Boot {
        let mut boot = Boot(1_000_000_000 + cx.now / 1_000 * 1_000 + random.between(0, 999));
        if let Some(former) = self.boots.last() {
            // A real driver's clock starts near zero with its process.
            self.began_at = cx.now;
            self.offset = 1;
            if lower {
                boot = Boot(former.0.saturating_sub(random.between(1, 1_000_000)));
            }
        }

        if may_jump && random.chance(200_000) {
            // Set the clock a second to a day ahead. The next incarnation then gets a lower boot number, unless its
            // clock is ahead too.
            boot.0 += random.log_between(1_000_000, 86_400_000_000);
            cx.count("clock_ahead");
        }

        while self.boots.contains(&boot) {
            boot.0 += 1;
        }

        self.boots.push(boot);
        self.stepped_at = cx.now;
        self.spins = 0;
        boot
    }

    pub(super) fn is_latest(&self, boot: Boot) -> bool {
        self.boots.last() == Some(&boot)
    }

    /// Counts consecutive steps within a microsecond of each other, to detect busy loops.
    pub(super) fn count_spin(&mut self, now: u64) -> u32 {
        self.spins = if now <= self.stepped_at + 1 { self.spins + 1 } else { 0 };
        self.stepped_at = now;
        self.spins
    }

    /// Whether the node's last step and its next `timeout` are both long past.
    pub(super) fn has_stalled(&self, now: u64, timeout: impl FnOnce() -> Option<Time>) -> bool {
        now - self.stepped_at >= micros(SearchEvent::STALL)
            && timeout().is_some_and(|time| self.at(now).since(time) >= SearchEvent::STALL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn true_time_is_the_earliest_match() {
        for ppm in [-200, -1, 0, 1, 200] {
            let clock = HostClock { began_at: 55_555, offset: 12_345_678, ppm, ..HostClock::default() };
            for wait in [0, 1, 999, 1_000_000, 77_777_777] {
                let wanted = Time(clock.offset + wait);
                let when = clock.true_time_of(wanted);
                assert!(clock.at(when) >= wanted, "{ppm} {wait}");
                assert!(
                    when == clock.began_at || clock.at(when - 1) < wanted,
                    "{ppm} {wait}: not a moment later than needed"
                );
            }
        }
    }
}
