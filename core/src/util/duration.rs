//! Reads the durations of all flags, variables, settings and files.

use alloc::format;
use alloc::string::String;
use core::time::Duration;

/// The names of each unit. Months and years have no fixed length, and `2M` is more likely meant as minutes.
const UNITS: &[(&[&str], Duration)] = &[
    (&["ns", "nsec", "nanos"], Duration::from_nanos(1)),
    (&["us", "µs", "usec"], Duration::from_micros(1)),
    (&["ms", "msec", "millis"], Duration::from_millis(1)),
    (&["s", "sec", "secs", "second", "seconds"], Duration::from_secs(1)),
    (&["m", "min", "mins", "minute", "minutes"], Duration::from_mins(1)),
    (&["h", "hr", "hrs", "hour", "hours"], Duration::from_hours(1)),
    (&["d", "day", "days"], Duration::from_hours(24)),
    (&["w", "wk", "wks", "week", "weeks"], Duration::from_hours(7 * 24)),
];

/// Reads numbers with units, such as `1.5s` or `1m30s`. That includes all `Debug` output of a `Duration`, because nodes
/// exchange that form. Only `0` needs no unit.
///
/// # Errors
/// A sentence with the remedy, if the text is no duration, or one of more than 584 years, which would overflow the clock.
pub fn parse(text: &str) -> Result<Duration, String> {
    total_nanos(text.trim())
        .map(Duration::from_nanos)
        .ok_or_else(|| format!("`{text}` is not a duration: write it as 10s, 500ms, 1.5s, 1m30s, 6h or 2d"))
}

fn total_nanos(text: &str) -> Option<u64> {
    if text == "0" {
        return Some(0);
    }

    let mut total: u64 = 0;
    let mut rest = text;
    loop {
        let (number, after_number) = split_while(rest, |c| c.is_ascii_digit() || c == '.');
        let (unit, after_unit) = split_while(after_number, char::is_alphabetic);
        total = total.checked_add(nanos(number, unit)?)?;

        rest = after_unit;
        if rest.is_empty() {
            return Some(total);
        }
    }
}

/// Splits off the leading characters that `belongs` accepts, and drops the spaces after them.
fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    let (first, rest) = text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()));
    (first, rest.trim_start())
}

/// The whole nanoseconds in a decimal number of units.
fn nanos(number: &str, unit: &str) -> Option<u64> {
    let (_, unit) = UNITS.iter().find(|(names, _)| names.contains(&unit))?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;

    u64::try_from(digits.checked_mul(unit.as_nanos())? / divisor).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_go_and_systemd_write_them() {
        for (text, seconds) in [
            ("0", 0),
            ("1m30s", 90),
            ("2m0s", 120),
            (" 5 min\r\n", 300),
            ("1h 30min", 5_400),
            ("0.1h", 360),
            (".5m", 30),
            ("1week 1d", 691_200),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn the_form_that_nodes_exchange_is_read_exactly() {
        for nanos in [0, 1, 1_001, 1_000_001, 1_000_000_001, u64::MAX] {
            let duration = Duration::from_nanos(nanos);
            assert_eq!(parse(&format!("{duration:?}")), Ok(duration));
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for text in ["", "7", "d", ".s", "2M", "1y", "1S", "-1s", "+1s", "1,5s", "1.2.3s", "1hd", "1m30", "1 2s"] {
            assert!(parse(text).unwrap_err().contains("write it as"), "{text}");
        }
        for too_long in ["99999999999d", "30000w 30000w", &format!("{}s", "9".repeat(50))] {
            assert!(parse(too_long).is_err(), "{too_long}");
        }
    }
}
