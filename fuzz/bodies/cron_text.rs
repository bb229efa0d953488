//! Reads arbitrary bytes as a clock and a cron expression. The next firing is later than the clock, and is the same
//! from each instant before that firing. An error is short, and has no control character.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use super::cron;

/// The fields of an expression, from which random bytes choose: such bytes would never be valid as text.
const PARTS: [&[&str]; 6] = [
    &["*", "0", "30", "*/7", "59,1-5/2"],
    &["*", "0", "2", "1-3", "23/9"],
    &["*", "L", "31W", "29", "*/30"],
    &["*", "FEB", "3-11", "12"],
    &["*", "0L", "7#5", "MON-FRI"],
    &["UTC", "-25:59:59", "Australia/Lord_Howe", "EST5EDT,0/0,J365/25", "AAA-24BBB24,J1/-9,J2/2", "AAA0BBB,J60,J60/4"],
];

/// Checks one fuzz input, and returns whether it fires as text or as a choice of parts.
pub fn run(bytes: &[u8]) -> bool {
    let Some((clock, rest)) = bytes.split_first_chunk() else { return false };
    // Clocks of any size, from 1970 to far beyond the calendar.
    let now_ms = u64::from_le_bytes(*clock) >> (clock[0] % 32);
    let parts = PARTS
        .iter()
        .zip(rest)
        .map(|(parts, byte)| parts[usize::from(*byte) % parts.len()]);
    let mut chosen = parts.collect::<Vec<_>>().join(" ").into_bytes();
    if let Some(&[at, byte]) = rest.get(PARTS.len()..PARTS.len() + 2)
        && let Some(old) = chosen.get_mut(usize::from(at))
    {
        *old = byte % 128;
    }

    check(&String::from_utf8_lossy(rest), now_ms) | check(&String::from_utf8_lossy(&chosen), now_ms)
}

fn check(text: &str, now_ms: u64) -> bool {
    let next = |now_ms| cron::next_ms(text, jiff::tz::db(), now_ms);
    let is_tidy = |error: &String| assert!(error.len() < 2_500 && !error.contains(char::is_control), "{error:?}");
    let Ok(at_ms) = next(now_ms).inspect_err(is_tidy) else { return false };
    assert!(at_ms > now_ms, "{text:?} fires at {at_ms}, which is not after {now_ms}");

    for between in [now_ms.midpoint(at_ms), at_ms - 1] {
        assert_eq!(next(between), Ok(at_ms), "{text:?} after {now_ms}, and after {between}");
    }

    true
}
