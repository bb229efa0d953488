//! Parses the five fields before the zone, and finds the readings of a clock that match them.

use std::ops::Range;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;

use super::{DAY, quoted};

#[derive(Default)]
pub(super) struct Fields {
    minutes: Set,
    hours: Set,
    days: Set,
    /// `L`.
    has_last_day: bool,
    /// `15W`.
    nearest_workdays: Set,
    months: Set,
    /// Sunday is 0 or 7.
    weekdays: Set,
    /// `FRI#1` to `FRI#5`.
    nth_weekdays: [Set; 5],
    /// `FRIL`.
    last_weekdays: Set,
    /// Whether a date must match both the day and the weekday. Otherwise one of them is enough.
    needs_both_days: bool,
    /// Whether each time fires once, also when the clocks skip or repeat the time.
    pub(super) has_fixed_times: bool,
}

impl Fields {
    pub(super) fn parse([minute, hour, day, month, weekday]: [&str; 5]) -> Result<Self, String> {
        // As in classic cron, only the first character of a field counts here.
        let mut fields = Self {
            needs_both_days: day.starts_with('*') || weekday.starts_with('*'),
            has_fixed_times: !minute.starts_with('*') && !hour.starts_with('*'),
            ..Self::default()
        };

        MINUTES.each_item(minute, |item| MINUTES.add(item, &mut fields.minutes))?;
        HOURS.each_item(hour, |item| HOURS.add(item, &mut fields.hours))?;
        DAYS.each_item(day, |item| fields.add_day(item))?;
        MONTHS.each_item(month, |item| MONTHS.add(item, &mut fields.months))?;
        WEEKDAYS.each_item(weekday, |item| fields.add_weekday(item))?;
        Ok(fields)
    }

    fn add_day(&mut self, item: &str) -> Result<(), String> {
        if item == "L" {
            self.has_last_day = true;
        } else if let Some(day) = item.strip_suffix('W') {
            self.nearest_workdays.insert(DAYS.value(day)?);
        } else {
            DAYS.add(item, &mut self.days)?;
        }

        Ok(())
    }

    fn add_weekday(&mut self, item: &str) -> Result<(), String> {
        if let Some((weekday, nth)) = item.split_once('#') {
            let nth = number(nth, 1, 5).ok_or("the number after `#` must be from 1 to 5")?;
            self.nth_weekdays[nth as usize - 1].insert(WEEKDAYS.value(weekday)?);
        } else if let Some(weekday) = item.strip_suffix('L') {
            self.last_weekdays.insert(WEEKDAYS.value(weekday)?);
        } else {
            WEEKDAYS.add(item, &mut self.weekdays)?;
        }

        Ok(())
    }

    /// The first matching reading in the range.
    pub(super) fn first_in(&self, readings: Range<i64>) -> Option<i64> {
        let mut midnight = readings.start - readings.start.rem_euclid(DAY);
        let mut date = Offset::UTC.to_datetime(Timestamp::from_second(midnight).ok()?).date();
        while midnight < readings.end {
            if self.has_date(date)
                && let Some(second) = self.first_time((readings.start - midnight).max(0))
            {
                return Some(midnight + second).filter(|reading| *reading < readings.end);
            }

            midnight += DAY;
            date = date.tomorrow().ok()?;
        }

        None
    }

    /// The first matching second of a day, from `second` on.
    fn first_time(&self, second: i64) -> Option<i64> {
        let minutes = (second + 59) / 60;
        let hour = (minutes / 60) as i8;
        let minute = (minutes % 60) as i8;
        let (hour, minute) = match self.minutes.first_from(minute) {
            Some(minute) if self.hours.has(hour) => (hour, minute),
            _ => (self.hours.first_from(hour + 1)?, self.minutes.first_from(0)?),
        };
        Some(i64::from(hour) * 3_600 + i64::from(minute) * 60)
    }

    fn has_date(&self, date: Date) -> bool {
        if !self.months.has(date.month()) {
            return false;
        }

        let day = date.day();
        let last = date.days_in_month();
        let weekday = date.weekday().to_sunday_zero_offset();
        let nearest = |day| day <= last && self.nearest_workdays.has(day);

        // Saturday moves to Friday and Sunday to Monday, unless that would leave the month.
        let is_nearest_workday = match weekday {
            0 | 6 => false,
            1 => nearest(day) || nearest(day - 1) || day == 3 && nearest(1),
            5 => nearest(day) || nearest(day + 1) || day + 2 == last && nearest(last),
            _ => nearest(day),
        };

        let has_day = self.days.has(day) || self.has_last_day && day == last || is_nearest_workday;
        let is_in = |set: Set| set.has(weekday) || weekday == 0 && set.has(7);
        let has_weekday = is_in(self.weekdays)
            || is_in(self.nth_weekdays[(day as usize - 1) / 7])
            || day + 7 > last && is_in(self.last_weekdays);
        if self.needs_both_days {
            has_day && has_weekday
        } else {
            has_day || has_weekday
        }
    }
}

/// The values that one field can have.
struct Field {
    name: &'static str,
    min: i8,
    max: i8,
    /// The names of the values from `min` on.
    names: &'static [&'static str],
}

const MINUTES: Field = Field { name: "minute", min: 0, max: 59, names: &[] };
const HOURS: Field = Field { name: "hour", min: 0, max: 23, names: &[] };
const DAYS: Field = Field { name: "day", min: 1, max: 31, names: &[] };
const MONTHS: Field = Field {
    name: "month",
    min: 1,
    max: 12,
    names: &["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"],
};
const WEEKDAYS: Field = Field {
    name: "weekday",
    min: 0,
    max: 7,
    names: &["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"],
};

impl Field {
    /// Passes each item of a list to `add`, and adds the field and the item to an error.
    fn each_item(&self, list: &str, mut add: impl FnMut(&str) -> Result<(), String>) -> Result<(), String> {
        list.split(',')
            .try_for_each(|item| add(item).map_err(|error| format!("in the {} {}, {error}", self.name, quoted(item))))
    }

    /// Adds `*`, `A` or `A-B`, each with an optional `/STEP`.
    fn add(&self, item: &str, set: &mut Set) -> Result<(), String> {
        let (range, step) = item.split_once('/').map_or((item, None), |(range, step)| (range, Some(step)));
        let (first, last) = match range.split_once('-') {
            Some((first, last)) => (self.value(first)?, self.value(last)?),
            None if range == "*" => (self.min, self.max),
            None if step.is_some() => (self.value(range)?, self.max),
            None => self.value(range).map(|value| (value, value))?,
        };

        if first > last {
            return Err(format!("the range runs backwards; write `{first}-{},{}-{last}`", self.max, self.min));
        }

        let step = step.map_or(Some(1), |step| number(step, 1, self.max));
        let step = step.ok_or_else(|| format!("the step must be from 1 to {}", self.max))?;
        for value in (first..=last).step_by(step as usize) {
            set.insert(value);
        }

        Ok(())
    }

    fn value(&self, text: &str) -> Result<i8, String> {
        let Self { min, max, names, .. } = *self;
        let named = names.iter().zip(min..).find(|(name, _)| name.eq_ignore_ascii_case(text));
        named
            .map(|(_, value)| value)
            .or_else(|| number(text, min, max))
            .ok_or_else(|| match names {
                [first, .., last] => format!("a value must be from {min} to {max}, or from `{first}` to `{last}`"),
                _ => format!("a value must be from {min} to {max}"),
            })
    }
}

fn number(text: &str, min: i8, max: i8) -> Option<i8> {
    // `parse` alone would accept a sign.
    text.parse()
        .ok()
        .filter(|number| (min..=max).contains(number) && !text.starts_with(['+', '-']))
}

/// A set of numbers from 0 to 63.
#[derive(Clone, Copy, Default)]
struct Set(u64);

impl Set {
    fn insert(&mut self, value: i8) {
        self.0 |= 1 << value;
    }

    fn has(self, value: i8) -> bool {
        (self.0 >> value) & 1 == 1
    }

    fn first_from(self, value: i8) -> Option<i8> {
        let rest = self.0 >> value;
        (rest != 0).then(|| value + rest.trailing_zeros() as i8)
    }
}
