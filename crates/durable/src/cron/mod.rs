//! Cron expressions, as `docs/durable/cron.md` describes them. `fields` matches the readings of a clock without a zone,
//! and this file decides at which instant a reading fires. Both count in seconds: a *reading* is an instant plus the
//! offset of its zone.

mod fields;
#[cfg(test)]
mod tests;

use jiff::Timestamp;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{TimeZone, TimeZoneDatabase};

use self::fields::Fields;

const DAY: i64 = 86_400;
/// The rarest date, 29 February on a given weekday, returns within 40 years.
const HORIZON: i64 = 40 * 366 * DAY;
/// After a larger change of the clocks, classic cron neither catches up on skipped times nor omits repeated ones.
const LARGEST_CHANGE: u64 = 3 * 3_600;

/// The first time after `now_ms` at which `text` fires, in milliseconds since 1970, or an error for the user.
pub(crate) fn next_ms(text: &str, zones: &TimeZoneDatabase, now_ms: u64) -> Result<u64, String> {
    let never = || "no time in the next 40 years matches; check that the month has such a day".to_owned();
    Schedule::parse(text, zones)
        .and_then(|schedule| schedule.next((now_ms / 1_000).cast_signed()).ok_or_else(never))
        .map(|second| second.cast_unsigned() * 1_000)
        .map_err(|error| format!("cannot use the cron expression {}: {error}", quoted(text)))
}

struct Schedule {
    fields: Fields,
    zone: TimeZone,
}

impl Schedule {
    fn parse(text: &str, zones: &TimeZoneDatabase) -> Result<Self, String> {
        let words: Vec<_> = text.split_ascii_whitespace().collect();
        let form = || {
            let count = words.len();
            format!("expected 6 fields, `MINUTE HOUR DAY MONTH WEEKDAY ZONE` as in `0 7 * * * UTC`, but found {count}")
        };
        let (fields, rest) = words.split_first_chunk().ok_or_else(form)?;
        let zone = zone(&rest.join(" "), zones).map_err(|error| if rest.len() == 1 { error } else { form() })?;
        Ok(Self { fields: Fields::parse(*fields)?, zone })
    }

    /// The first firing after `now`. Searches the periods between the changes of the clocks one by one: within a period
    /// each reading has exactly one instant.
    fn next(&self, now: i64) -> Option<i64> {
        // The search ends early enough that each reading is within the calendar.
        let limit = (now + HORIZON).min(Timestamp::MAX.as_second() - 2 * DAY);
        // The search begins in the past, because the clocks may have just gone back.
        let mut start = now - DAY;
        // The clocks have shown or skipped all readings below this one.
        let mut passed = i64::MIN;
        while start < limit {
            let (offset, end) = self.period(start)?;
            let end = end.min(limit);
            if !self.fields.has_fixed_times || passed.abs_diff(start + offset) > LARGEST_CHANGE {
                passed = start + offset;
            }

            let first = if start > now { passed } else { passed.max(now + 1 + offset) };
            if let Some(reading) = self.fields.first_in(first..end + offset) {
                // A skipped reading fires as the period begins.
                return Some(start.max(reading - offset));
            }

            start = end;
            passed = passed.max(end + offset);
        }

        None
    }

    /// The zone's offset at `start`, and a strictly later instant up to which the offset holds.
    fn period(&self, start: i64) -> Option<(i64, i64)> {
        let instant = Timestamp::from_second(start).ok()?;
        let mut changes = self.zone.following(instant).map(|change| change.timestamp().as_second());
        let end = changes.find(|at| *at > start).unwrap_or(i64::MAX);
        Some((self.zone.to_offset(instant).seconds().into(), end))
    }
}

fn zone(name: &str, zones: &TimeZoneDatabase) -> Result<TimeZone, String> {
    if name.eq_ignore_ascii_case("UTC") || name.eq_ignore_ascii_case("Etc/UTC") {
        return Ok(TimeZone::UTC);
    }

    DateTimeParser::new().parse_time_zone_with(zones, name).map_err(|_| {
        let problem = if zones.is_definitively_empty() && name.starts_with(char::is_alphabetic) {
            "needs a time zone database, and this system has none; install the package `tzdata` and restart the node, \
             or use `UTC`"
        } else {
            "is unknown; use `UTC`, a name such as `Europe/Berlin`, or an offset such as `+05:30`"
        };

        format!("the zone {} {problem}", quoted(name))
    })
}

/// A user's text for an error: escaped, and cut if it is long.
fn quoted(text: &str) -> String {
    match text.char_indices().nth(100) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}
