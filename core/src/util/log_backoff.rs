//! Rate limiting for log lines about a lasting problem.

use alloc::string::String;
use core::time::Duration;

use crate::id::Addr;
use crate::time::Time;
use crate::util::small_map::SmallMap;

/// The minimum interval between the first two log lines. Each further interval is twice as long.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// The longest interval between two log lines.
const MAX_INTERVAL: Duration = Duration::from_secs(600);
/// A problem that returns this long after it ended counts as a new problem.
const RESET_AFTER: Duration = Duration::from_secs(60);

/// Limits the logging of a lasting problem, such as a full disk: at once, then at growing intervals of up to ten
/// minutes, and once when it ends. An intermittent problem is logged no more often.
#[derive(Clone, Debug, Default)]
pub struct Trouble {
    /// When the problem began; `None` while it is absent.
    since: Option<Time>,
    /// The time of the last occurrence.
    last_seen_at: Time,
    /// When the problem ended; `None` while it lasts.
    ended_at: Option<Time>,
    /// The current interval between log lines. It ends at `next_log_at`.
    interval: Duration,
    next_log_at: Time,
    /// Occurrences since the last log line.
    occurrences: u64,
    /// Whether the problem was logged since it last ended.
    was_logged: bool,
}

impl Trouble {
    /// Records an occurrence. If it should be logged now, returns the occurrences since the last log line, this one
    /// included.
    pub fn happened(&mut self, now: Time) -> Option<u64> {
        let rested = self.ended_at.is_some_and(|ended| now.since(ended) >= RESET_AFTER);
        let is_new = self.interval.is_zero() || rested || self.is_past(now);
        self.since.get_or_insert(now);
        self.ended_at = None;
        self.last_seen_at = now;
        self.occurrences += 1;

        if !is_new && now < self.next_log_at {
            return None;
        }

        self.interval = if is_new {
            MIN_INTERVAL
        } else {
            (self.interval * 2).min(MAX_INTERVAL)
        };
        self.next_log_at = now + self.interval;
        self.was_logged = true;
        Some(core::mem::take(&mut self.occurrences))
    }

    /// Records that the problem has ended. If that should be logged, returns how long it lasted.
    pub fn over(&mut self, now: Time) -> Option<Duration> {
        let since = self.since.take()?;
        self.ended_at = Some(now);
        core::mem::take(&mut self.was_logged).then(|| now.since(since))
    }

    /// Whether the last occurrence is so old that this value can be dropped.
    #[must_use]
    pub fn is_past(&self, now: Time) -> bool {
        now.since(self.last_seen_at) >= MAX_INTERVAL * 2
    }
}

/// One [`Trouble`] for each address and reason: connection attempts repeat for ever, and must not flood the log.
#[derive(Debug, Default)]
pub struct Troubles(SmallMap<(Addr, String), Trouble>);

impl Troubles {
    /// Failures can come from any number of addresses, so a further pair of address and reason is not logged.
    const MAX_TRACKED_FAILURES: usize = 256;

    /// See [`Trouble::happened`].
    pub fn happened(&mut self, now: Time, addr: &Addr, why: &str) -> Option<u64> {
        self.0.retain(|_, trouble| !trouble.is_past(now));
        let about = (addr.clone(), why.into());
        if self.0.len() >= Self::MAX_TRACKED_FAILURES && !self.0.contains_key(&about) {
            return None;
        }
        self.0.entry(about).or_default().happened(now)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    /// Records one occurrence in each of `seconds`, and returns the seconds in which it is logged.
    fn lines(trouble: &mut Trouble, seconds: core::ops::Range<u64>) -> Vec<u64> {
        seconds
            .filter(|second| trouble.happened(Time::from_millis(second * 1_000)).is_some())
            .collect()
    }

    #[test]
    fn log_intervals_grow_to_ten_minutes() {
        let mut trouble = Trouble::default();
        assert_eq!(lines(&mut trouble, 0..2_500), [0, 10, 30, 70, 150, 310, 630, 1_230, 1_830, 2_430]);
        assert_eq!(trouble.over(Time::from_millis(2_500_000)), Some(Duration::from_secs(2_500)));
    }

    #[test]
    fn intermittent_problems_are_rate_limited() {
        let mut trouble = Trouble::default();
        let mut begins = 0;
        let mut ends = 0;
        for second in 0..300 {
            begins += usize::from(trouble.happened(Time::from_millis(second * 1_000)).is_some());
            ends += usize::from(trouble.over(Time::from_millis(second * 1_000 + 500)).is_some());
        }

        assert_eq!((begins, ends), (5, 5));
        assert_eq!(lines(&mut trouble, 370..400), [370, 380], "the problem was absent for a minute");
        assert_eq!(lines(&mut trouble, 5_000..5_001), [5_000], "it was never ended, but has not happened for long");
    }
}
