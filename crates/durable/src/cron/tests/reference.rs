//! Compares the search with a plain reference. The reference parses nothing and reads no list of clock changes: each
//! form of syntax comes with its meaning, and each matching reading is tried with each offset of the zone.

use std::collections::BTreeSet;
use std::ops::Range;

use jiff::Timestamp;
use jiff::civil::{Date, Weekday, date};
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::super::{DAY, Schedule};

const HOUR: i64 = 3_600;

/// The text of a field, and the values that the field matches.
type Form<T> = (&'static str, fn(T) -> bool);

const MINUTES: [Form<i64>; 7] = [
    ("*", |_| true),
    ("*/20", |m| m % 20 == 0),
    ("30", |m| m == 30),
    ("00,59", |m| m == 0 || m == 59),
    ("14-16", |m| (14..=16).contains(&m)),
    ("10-50/25", |m| m == 10 || m == 35),
    ("5/40,*/31", |m| [0, 5, 31, 45].contains(&m)),
];
const HOURS: [Form<i64>; 7] = [
    ("*", |_| true),
    ("*/2", |h| h % 2 == 0),
    ("2", |h| h == 2),
    ("0,01,23", |h| h <= 1 || h == 23),
    ("0-23", |_| true),
    ("1-9/2", |h| h % 2 == 1 && h <= 9),
    ("3/10,*/11", |h| [0, 3, 11, 13, 22, 23].contains(&h)),
];
const DAYS: [Form<Date>; 9] = [
    ("*", |_| true),
    ("*/10", |d| d.day() % 10 == 1),
    ("29", |d| d.day() == 29),
    ("1-3,25-31/3", |d| [1, 2, 3, 25, 28, 31].contains(&d.day())),
    ("8/14", |d| d.day() == 8 || d.day() == 22),
    ("L", |d| d == d.last_of_month()),
    ("15W", |d| is_nearest_workday(d, 15)),
    ("1W,30W", |d| is_nearest_workday(d, 1) || is_nearest_workday(d, 30)),
    ("31W,7,*/31", |d| is_nearest_workday(d, 31) || d.day() == 7 || d.day() == 1),
];
const MONTHS: [Form<i8>; 9] = [
    ("*", |_| true),
    ("*/3", |m| m % 3 == 1),
    ("2", |m| m == 2),
    ("DEC", |m| m == 12),
    ("3-4,10", |m| [3, 4, 10].contains(&m)),
    ("sep-Nov", |m| (9..=11).contains(&m)),
    ("MAR-12/7", |m| m == 3 || m == 10),
    ("JUL/5", |m| m == 7 || m == 12),
    ("JAN,may,JUN,AUG,4/7", |m| [1, 4, 5, 6, 8, 11].contains(&m)),
];
const WEEKDAYS: [Form<Date>; 9] = [
    ("*", |_| true),
    ("*/4", |d| [0, 4].contains(&weekday(d))),
    ("7", |d| weekday(d) == 0),
    ("SUN-tue", |d| weekday(d) <= 2),
    ("0,WED-SAT/3", |d| [0, 3, 6].contains(&weekday(d))),
    ("5/2", |d| [5, 0].contains(&weekday(d))),
    ("6-7,THU", |d| [6, 0, 4].contains(&weekday(d))),
    ("FRIL,0L", |d| is_nth(d, -1, Weekday::Friday) || is_nth(d, -1, Weekday::Sunday)),
    ("7#1,mon#5", |d| is_nth(d, 1, Weekday::Sunday) || is_nth(d, 5, Weekday::Monday)),
];

fn weekday(date: Date) -> i8 {
    date.weekday().to_sunday_zero_offset()
}

fn is_nth(date: Date, nth: i8, weekday: Weekday) -> bool {
    date.nth_weekday_of_month(nth, weekday).is_ok_and(|found| found == date)
}

fn is_nearest_workday(of: Date, day: i8) -> bool {
    let workdays = (1..=of.days_in_month()).filter(|day| (1..=5).contains(&weekday(date(of.year(), of.month(), *day))));
    let is_near = day <= of.days_in_month() && (of.day() - day).abs() <= 3;
    is_near && workdays.min_by_key(|workday| (workday - day).abs()) == Some(of.day())
}

fn instant(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// The minute and the hour of an expression, and the seconds of a day that match.
struct Times {
    text: String,
    seconds: Vec<i64>,
}

impl Times {
    fn new(minute: Form<i64>, hour: Form<i64>) -> Self {
        let seconds = (0..DAY)
            .step_by(60)
            .filter(|second| hour.1(second / HOUR) && minute.1(second / 60 % 60));
        Self { text: format!("{} {}", minute.0, hour.0), seconds: seconds.collect() }
    }

    fn once(second: i64) -> Self {
        Self { text: format!("{} {}", second / 60 % 60, second / HOUR), seconds: vec![second] }
    }
}

/// The day, the month and the weekday of an expression, and the midnights that match.
struct Dates {
    text: String,
    midnights: Vec<i64>,
}

/// Ten years, and the dates that each form of a day, a month and a weekday matches in them.
struct Decade {
    span: Range<i64>,
    days: Vec<Vec<bool>>,
    months: Vec<Vec<bool>>,
    weekdays: Vec<Vec<bool>>,
}

impl Decade {
    fn from_year(year: i16) -> Self {
        let second = |year| Offset::UTC.to_timestamp(date(year, 1, 1).into()).unwrap().as_second();
        let span = second(year)..second(year + 10);
        let dates: Vec<_> = Self::midnights(&span)
            .map(|at| Offset::UTC.to_datetime(instant(at)).date())
            .collect();
        let table = |matches: &dyn Fn(Date) -> bool| dates.iter().map(|date| matches(*date)).collect();
        Self {
            days: DAYS.iter().map(|form| table(&form.1)).collect(),
            months: MONTHS.iter().map(|form| table(&|date| form.1(date.month()))).collect(),
            weekdays: WEEKDAYS.iter().map(|form| table(&form.1)).collect(),
            span,
        }
    }

    /// The midnights of all days whose readings may fire within the span.
    fn midnights(span: &Range<i64>) -> impl Iterator<Item = i64> {
        (span.start / DAY - 2..=span.end / DAY + 2).map(|day| day * DAY)
    }

    fn dates(&self, day: usize, month: usize, weekday: usize) -> Dates {
        let needs_both = DAYS[day].0.starts_with('*') || WEEKDAYS[weekday].0.starts_with('*');
        let matching = Self::midnights(&self.span).enumerate().filter(|(n, _)| {
            let day = self.days[day][*n];
            let weekday = self.weekdays[weekday][*n];
            self.months[month][*n] && if needs_both { day && weekday } else { day || weekday }
        });
        let text = format!("{} {} {}", DAYS[day].0, MONTHS[month].0, WEEKDAYS[weekday].0);
        Dates { text, midnights: matching.map(|(_, midnight)| midnight).collect() }
    }
}

struct Zone<'a> {
    name: &'a str,
    rules: TimeZone,
    offsets: Vec<i64>,
    random: ChaCha8Rng,
    compared: usize,
}

impl Zone<'_> {
    /// The instants at which the clocks show `reading`, in order.
    fn instants(&self, reading: i64) -> Vec<i64> {
        let mut instants = Vec::new();
        for offset in self.offsets.iter().rev() {
            if i64::from(self.rules.to_offset(instant(reading - offset)).seconds()) == *offset {
                instants.push(reading - offset);
            }
        }

        instants
    }

    /// The manual's table of clock changes.
    fn firings(&self, reading: i64, is_fixed: bool) -> Vec<i64> {
        let shown = self.instants(reading);
        match shown[..] {
            [first, second] if is_fixed && second - first <= 3 * HOUR => vec![first],
            [] if is_fixed => {
                let nearest =
                    |step: i64| (1_i64..).map(|n| reading + n * step).find(|it| !self.instants(*it).is_empty());
                let before = nearest(-60).unwrap();
                let after = nearest(60).unwrap();
                if after - before - 60 <= 3 * HOUR {
                    self.instants(after)
                } else {
                    shown
                }
            }
            _ => shown,
        }
    }

    /// Follows an expression from firing to firing through the span, and also asks at some instants between firings.
    fn compare(&mut self, times: &Times, dates: &Dates, span: Range<i64>) {
        let text = format!("{} {} {}", times.text, dates.text, self.name);
        let schedule = Schedule::parse(&text, &TimeZoneDatabase::bundled()).unwrap();
        let is_fixed = !times.text.split(' ').any(|field| field.starts_with('*'));
        let readings = span.start + self.offsets[0]..=span.end + self.offsets[self.offsets.len() - 1];
        let mut expected = Vec::new();
        for midnight in &dates.midnights {
            let seconds = &times.seconds[times.seconds.partition_point(|it| midnight + it < *readings.start())..];
            for second in seconds.iter().take_while(|it| midnight + *it <= *readings.end()) {
                expected.append(&mut self.firings(midnight + second, is_fixed));
            }
        }
        expected.retain(|at| span.contains(at));
        expected.sort_unstable();
        expected.dedup();

        let mut check = |now: i64, expected: Option<&i64>| {
            let found = schedule.next(now).filter(|at| *at < span.end);
            let shown = |at| instant(at).to_zoned_datetime(self.rules.clone());
            let expected = expected.copied();
            assert!(
                found == expected,
                "`{text}` after {}: {:?}, not {:?}",
                shown(now),
                found.map(shown),
                expected.map(shown)
            );

            self.compared += 1;
        };
        check(span.start - 1, expected.first());
        for (n, now) in expected.iter().enumerate() {
            check(*now, expected.get(n + 1));
        }
        for _ in 0..4 {
            let now = self.random.random_range(span.clone());
            check(now, expected.get(expected.partition_point(|at| *at <= now)));
        }
    }
}

/// Tries each form in each of these zones. The seed decides how the forms are combined.
fn compare(names: &[&str], year: i16, seed: u64) {
    let decade = Decade::from_year(year);
    let all_times = MINUTES.map(|minute| HOURS.map(|hour| Times::new(minute, hour)));
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut compared = 0;
    for name in names {
        let rules = super::super::zone(name, &TimeZoneDatabase::bundled()).unwrap();
        let offset = |at| i64::from(rules.to_offset(instant(at)).seconds());
        let offsets = BTreeSet::from_iter(Decade::midnights(&decade.span).map(offset))
            .into_iter()
            .collect();
        let changes = rules
            .following(instant(decade.span.start))
            .map(|change| change.timestamp().as_second());
        let mut moments: Vec<_> = changes.take_while(|at| *at < decade.span.end).collect();
        // The daily time is one that a change skips or repeats.
        let daily = moments
            .first()
            .map_or(0, |at| (at + offset(at - 1).min(offset(*at))).rem_euclid(DAY));
        moments.push(random.random_range(decade.span.clone()));
        let mut zone = Zone {
            name,
            rules: rules.clone(),
            offsets,
            random: ChaCha8Rng::from_rng(&mut random),
            compared: 0,
        };

        // Each form of a date, through all ten years. The first expression is `* * *`.
        let month = random.random_range(0..8);
        let weekday = random.random_range(0..8);
        zone.compare(&Times::once(daily), &decade.dates(0, 0, 0), decade.span.clone());
        for n in 0..8 {
            let dates = decade.dates(1 + n, 1 + (n + month) % 8, 1 + (n + weekday) % 8);
            zone.compare(&Times::once((daily + n as i64 * 900) % DAY), &dates, decade.span.clone());
        }
        // A day and a weekday, each beside `*`.
        for dates in [decade.dates(1 + month, 0, 0), decade.dates(0, 0, 1 + weekday)] {
            zone.compare(&Times::once(daily), &dates, decade.span.clone());
        }

        // Each form of a time, in the hours around each change of the clocks, and around one other instant.
        for moment in moments {
            let span = moment - 2 * HOUR..moment + 3 * HOUR + 1;
            let hour = random.random_range(0..7);
            let dates = Dates { text: "* * *".into(), midnights: Decade::midnights(&span).collect() };
            for (n, times) in all_times.iter().enumerate() {
                zone.compare(&times[(n + hour) % 7], &dates, span.clone());
            }
        }
        compared += zone.compared;
    }
    println!("compared {compared} searches in {} zones", names.len());
}

fn all_zones() -> Vec<String> {
    let mut names: Vec<_> = TimeZoneDatabase::bundled().available().map(|name| name.to_string()).collect();
    assert!(names.len() > 500);
    names.sort();
    names
}

#[test]
fn each_form_matches_the_reference_in_unusual_zones() {
    // Changes by half an hour, by two hours, at midnight, and by a rule instead of a name.
    let names = ["Australia/Lord_Howe", "Antarctica/Troll", "America/Santiago", "CET-1CEST,M3.5.0,M10.5.0/3", "-09:30"];
    compare(&names, 2026, 1);
    // Changes by three hours, and by a whole day.
    compare(&["Antarctica/Casey", "Pacific/Apia"], 2009, 2);
}

#[test]
fn each_form_matches_the_reference_in_some_zones() {
    let names = all_zones();
    let mut random = ChaCha8Rng::seed_from_u64(3);
    // The database lists changes up to 2037, and has rules for later ones.
    compare(&[(); 6].map(|()| names[random.random_range(0..names.len())].as_str()), 2033, 3);
}

#[test]
#[ignore = "long"]
fn each_form_matches_the_reference_in_every_zone() {
    compare(&all_zones().iter().map(String::as_str).collect::<Vec<_>>(), 2026, 4);
}
