//! Durations in flags. All take a number with a unit. Some also take a bare number, in a unit that their help names.

use std::time::Duration;

const DAY: Duration = Duration::from_secs(86_400);

/// Reads numbers with units, such as `1m30s`.
pub(crate) fn with_unit(text: &str) -> Result<Duration, String> {
    // A stored configuration may have `.5s`.
    let zero = if text.trim_start().starts_with('.') { "0" } else { "" };
    let whole = format!("{zero}{}", text.trim());

    // A longer time would overflow the clock.
    let span = humantime::parse_duration(&whole)
        .ok()
        .filter(|span| u64::try_from(span.as_nanos()).is_ok());
    span.ok_or_else(|| format!("`{text}` is not a duration: write it as 500ms, 1.5s, 1m30s, 6h or 2d"))
}

/// A bare number counts seconds.
pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_secs).or_else(|_| with_unit(text))
}

/// Returns milliseconds, rounded up. A bare number counts them.
pub(super) fn millis(text: &str) -> Result<u64, String> {
    text.parse()
        .or_else(|_| Ok(with_unit(text)?.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX)))
}

/// Returns the days of a certificate's validity. A bare number counts them.
pub(super) fn days(text: &str) -> Result<u32, String> {
    let span = text.parse().map(|days: u32| DAY * days).or_else(|_| with_unit(text))?;
    let days = u32::try_from(span.as_secs() / DAY.as_secs()).ok();
    days.filter(|days| (1..=3_650).contains(days) && DAY * *days == span)
        .ok_or_else(|| "give whole days, from 1 to 3650".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_means_the_same_in_every_flag() {
        for (text, ms) in
            [("500ms", 500), ("1.5s", 1_500), (" 10 m", 600_000), ("6h", 21_600_000), ("0.5d", 43_200_000)]
        {
            assert_eq!((seconds(text), millis(text)), (Ok(Duration::from_millis(ms)), Ok(ms)));
        }
        assert_eq!((millis("1us"), days("48h")), (Ok(1), Ok(2)));
        assert!(["36h", "0", "3651d"].iter().all(|text| days(text).is_err()));
    }

    #[test]
    fn durations_are_read_as_go_and_systemd_write_them() {
        for (text, seconds) in
            [("1m30s", 90), ("2m0s", 120), ("5min", 300), ("1h 30min", 5_400), ("0.1h", 360), (".5m", 30)]
        {
            assert_eq!(with_unit(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn a_bare_number_has_the_unit_of_its_flag() {
        assert_eq!((seconds("7"), millis("7"), days("7")), (Ok(Duration::from_secs(7)), Ok(7), Ok(7)));
        for text in ["7", "", "d", "-1s", "1,5s", "1hd", "99999999999d"] {
            assert!(with_unit(text).unwrap_err().contains("write it as"), "{text}");
        }
    }
}
