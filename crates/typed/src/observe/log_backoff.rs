//! Rate limiting for log lines about a lasting problem.

use std::time::Duration;

use process_hub_core::Time;

/// Limits the logging of a lasting problem, such as a full disk: at once, then at growing intervals of up to ten
/// minutes, and once when it ends. An intermittent problem is logged no more often.
///
/// ```
/// use process_hub::Trouble;
/// use process_hub::core::Time;
///
/// let mut disk_full = Trouble::default();
/// assert_eq!(disk_full.happened(Time::from_millis(0)), Some(1));
/// assert_eq!(disk_full.happened(Time::from_millis(1_000)), None);
/// assert_eq!(disk_full.happened(Time::from_millis(10_000)), Some(2), "it has happened twice since the first line");
/// assert!(disk_full.over(Time::from_millis(11_000)).is_some());
/// assert!(disk_full.over(Time::from_millis(12_000)).is_none(), "that was said");
/// ```
#[derive(Clone, Debug, Default)]
pub struct Trouble(process_hub_core::__private::log_backoff::Trouble);

impl Trouble {
    /// Records an occurrence. If it should be logged now, returns the occurrences since the last log line, this one
    /// included.
    pub fn happened(&mut self, now: Time) -> Option<u64> {
        self.0.happened(now)
    }

    /// Records that the problem has ended. If that should be logged, returns how long it lasted.
    pub fn over(&mut self, now: Time) -> Option<Duration> {
        self.0.over(now)
    }

    /// Whether the last occurrence is so old that this value can be dropped.
    #[must_use]
    pub fn is_past(&self, now: Time) -> bool {
        self.0.is_past(now)
    }
}
