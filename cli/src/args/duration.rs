//! Durations in flags. All take a number with a unit. Some also take a bare number, in a unit that their help names.

use std::time::Duration;

pub(crate) use process_hub_core::__private::duration::parse as with_unit;

const DAY: Duration = Duration::from_hours(24);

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
    fn a_bare_number_has_the_unit_of_its_flag() {
        assert_eq!((seconds("7"), millis("7"), days("7")), (Ok(Duration::from_secs(7)), Ok(7), Ok(7)));
        assert!(with_unit("7").unwrap_err().contains("write it as"));
    }

    #[test]
    fn months_are_refused() {
        assert!(seconds("2M").is_err() && millis("2M").is_err());
    }
}
