mod alarms;
#[path = "../../../../../fuzz/bodies/cron_text.rs"]
mod fuzz_body;
mod reference;

use jiff::Timestamp;
use jiff::tz::TimeZoneDatabase;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::cron;

fn ms(time: &str) -> u64 {
    time.parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned()
}

/// Asserts that each time is the next firing after the time before it.
#[track_caller]
fn fires(text: &str, times: &[&str]) {
    for pair in times.windows(2) {
        let found = cron::next_ms(text, &TimeZoneDatabase::bundled(), ms(pair[0])).unwrap();
        let found = Timestamp::from_millisecond(found.cast_signed()).unwrap();
        assert_eq!(found, pair[1].parse().unwrap(), "`{text}` after {}", pair[0]);
    }
}

#[track_caller]
fn error(text: &str) -> String {
    cron::next_ms(text, &TimeZoneDatabase::bundled(), ms("2027-01-01T00:00Z")).unwrap_err()
}

#[test]
fn a_skipped_time_fires_when_the_clocks_change() {
    fires("30 2 * * * Europe/Berlin", &["2027-03-27T02:30+01", "2027-03-28T03:00+02", "2027-03-29T02:30+02"]);
    fires("30 2 * * * Europe/Berlin", &["2027-03-28T01:59:59.999+01", "2027-03-28T03:00+02"]);
    fires(
        "0,30 2,3 * * * Europe/Berlin",
        &["2027-03-28T01:00+01", "2027-03-28T03:00+02", "2027-03-28T03:30+02"],
    );
    fires("0 1 30 3 * Europe/Lisbon", &["2024-11-15T00:00Z", "2025-03-30T02:00+01", "2026-03-30T01:00+01"]);
}

#[test]
fn a_repeated_time_fires_once() {
    fires("30 2 * * * Europe/Berlin", &["2027-10-30T02:30+02", "2027-10-31T02:30+02", "2027-11-01T02:30+01"]);
    fires(
        "30 1 * * * America/New_York",
        &["2027-11-06T01:30-04", "2027-11-07T01:30-04", "2027-11-08T01:30-05"],
    );

    // A late callback sets the alarm within the repeated hour.
    fires("30 2 * * * Europe/Berlin", &["2027-10-31T02:10+01", "2027-11-01T02:30+01"]);
}

#[test]
fn a_frequent_schedule_keeps_its_pace() {
    let back = ["2024-04-07T02:30+11", "2024-04-07T02:00+10", "2024-04-07T02:30+10", "2024-04-07T03:00+10"];
    fires("*/30 * * * * Australia/Melbourne", &back);
    fires("15 * * * * Europe/Berlin", &["2027-03-28T01:15+01", "2027-03-28T03:15+02"]);
}

#[test]
fn the_search_passes_unusual_changes() {
    fires("0 7 * * * Australia/Lord_Howe", &["2027-04-03T07:00+11", "2027-04-04T07:00+10:30"]);
    fires("0 7 4 4 * Australia/Lord_Howe", &["2027-01-01T00:00Z", "2027-04-04T07:00+10:30"]);

    // A day without a midnight, a skipped day, and a repeated day.
    fires("0 1 4 11 * America/Sao_Paulo", &["2018-11-03T23:00-03", "2018-11-04T01:00-02"]);
    fires("0 7 * * * Pacific/Apia", &["2011-12-29T07:00-10", "2011-12-31T07:00+14"]);
    fires("0 7 * * * AAA12BBB-12,J100/0,J200/0", &["2027-07-18T07:00+12", "2027-07-18T07:00-12"]);

    // The start and the end of this rule swap their order from one year to the next.
    fires("*/20 2 * * * AAA-2BBB23,M12.5.0/20,J365/-103", &["2027-01-01T10:50Z", "2027-01-01T02:00-23"]);
}

#[test]
fn december_has_a_last_day_and_a_last_friday() {
    fires("0 0 L * * UTC", &["2027-11-30T00:00Z", "2027-12-31T00:00Z", "2028-01-31T00:00Z"]);
    fires("0 0 * * 5L UTC", &["2027-11-26T00:00Z", "2027-12-31T00:00Z"]);
}

#[test]
fn the_rarest_dates_are_found() {
    fires("0 0 29 2 * UTC", &["2096-02-29T00:00Z", "2104-02-29T00:00Z"]);
    fires("0 0 * 2 SUN#5 UTC", &["2088-02-29T00:00Z", "2128-02-29T00:00Z"]);
}

#[test]
fn an_expression_that_never_matches_is_refused() {
    // The last expression matches only an hour that the clocks skip each year.
    for text in ["0 0 30 2 * UTC", "* * 31W 4,6 * Australia/Lord_Howe", "* 2 * 3 SUNL Europe/Berlin"] {
        assert!(error(text).contains("no time in the next 40 years"), "{text}");
    }
    for now_ms in [ms("9999-12-30T02:00Z"), u64::MAX] {
        assert!(cron::next_ms("30 2 * * * Australia/Lord_Howe", &TimeZoneDatabase::bundled(), now_ms).is_err());
    }
}

#[test]
fn spaces_case_and_leading_zeros_do_not_matter() {
    fires(" 000\t07  * jan Mon\neurope/berlin\n", &["2027-01-01T00:00Z", "2027-01-04T07:00+01"]);
}

#[test]
fn only_named_zones_need_a_database() {
    let next = |zone| cron::next_ms(&format!("0 7 * * * {zone}"), &TimeZoneDatabase::none(), 0);
    for (zone, hour) in [("UTC", 7), ("utc", 7), ("Etc/UTC", 7), ("+02:00", 5), ("UTC+2", 9)] {
        assert_eq!(next(zone), Ok(hour * 3_600_000), "{zone}");
    }

    assert!(
        next("Europe/Berlin")
            .unwrap_err()
            .contains("this system has none; install the package `tzdata`")
    );
    assert!(next("+99").unwrap_err().contains("is unknown"));
}

#[test]
fn an_error_names_the_field_and_the_remedy() {
    assert_eq!(
        error("0 7,24 * * * UTC"),
        r#"cannot use the cron expression "0 7,24 * * * UTC": in the hour "24", a value must be from 0 to 23"#
    );

    for (text, part) in [
        ("@daily", "but found 1"),
        ("0 7 * * *", "but found 5"),
        ("0 0 7 * * ? UTC", "but found 7"),
        ("0 7 * * * Europe/Bonn", r#"the zone "Europe/Bonn" is unknown"#),
        ("+5 7 * * * UTC", r#"in the minute "+5""#),
        ("5, 7 * * * UTC", r#"in the minute """#),
        ("*/0 7 * * * UTC", "the step must be from 1 to 59"),
        ("*/60 7 * * * UTC", "the step must be from 1 to 59"),
        ("0 22-2 * * * UTC", "write `22-23,0-2`"),
        ("0 7 0W * * UTC", "from 1 to 31"),
        ("0 7 * JUNE * UTC", "from `JAN` to `DEC`"),
        ("0 7 * * FRI#6 UTC", "after `#` must be from 1 to 5"),
    ] {
        assert!(error(text).contains(part), "{}", error(text));
    }
    assert!(error(&format!("{} 7 * * * UTC", "é".repeat(100_000))).len() < 600);
}

#[test]
fn any_text_fires_later_or_is_refused() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let inputs = (0..2_000).map(|_| random.random::<[u8; 32]>());
    let accepted = inputs.filter(|bytes| fuzz_body::run(bytes)).count();
    assert!((200..1_800).contains(&accepted), "{accepted} inputs were accepted");

    for seed in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/seeds/cron_text")).unwrap() {
        assert!(fuzz_body::run(&std::fs::read(seed.unwrap().path()).unwrap()));
    }
}
