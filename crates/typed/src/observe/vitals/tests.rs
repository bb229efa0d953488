use process_hub_core::id::ChildId;

use super::*;

fn at(seconds: u64) -> Time {
    Time(0) + Duration::from_secs(seconds)
}

fn id(number: u64) -> ChildId {
    ChildId::new(format!("c{number}")).unwrap()
}

#[test]
fn calls_age_and_are_forgotten() {
    let vitals = Vitals::default();
    let meter = vitals.new_meter("kind");
    meter.count(at(0), at(0), &id(0), None);
    vitals.start_meters();
    meter.count(at(1), at(2), &id(1), Some(&"it broke"));
    meter.count(at(11), at(11), &id(2), None);

    let periods = [(vec![(1, 1)], 0), (vec![], 0), (vec![(1 << 20, 1)], 1)];
    let periods = periods.map(|(durations, errors)| Period { durations, errors }).into();
    let expected = Traffic { periods, busiest: vec![(id(2), 1)], last_error: Some("it broke".to_owned()) };
    assert_eq!(vitals.traffic(at(15))["kind"], expected);
    assert_eq!(vitals.traffic(at(310))["kind"].last_error, None);

    meter.count(at(310), at(310), &id(2), None);
    assert_eq!(vitals.traffic(at(1_000_000)), BTreeMap::new());
}

#[test]
fn durations_are_rounded_up_by_at_most_a_quarter() {
    for micros in (0..70).chain([999, 1_024, 15_000_000, 60_000_000]) {
        let meter = Meter::new(true);
        meter.count(at(0), at(0) + Duration::from_micros(micros.into()), &id(0), None);
        let (bound, _) = meter.read(at(100)).unwrap().periods.pop().unwrap().durations[0];
        assert!(micros < bound && bound <= micros + micros / 4 + 1, "{micros} counts as {bound}");
    }
}

#[test]
fn only_busy_children_stand_out_of_many() {
    let meter = Meter::new(true);
    for call in 0..160_000 {
        let now = at(0) + Duration::from_micros(call * 60);
        meter.count(now, now, &id([0, 1, 0].get(call as usize % 8).map_or(call, |busy| *busy)), None);
    }

    let (ids, calls): (Vec<_>, Vec<_>) = meter.read(at(10)).unwrap().busiest.into_iter().unzip();
    assert_eq!(ids, [id(0), id(1)]);
    assert!(calls[0].abs_diff(40_000) < 10_000 && calls[1].abs_diff(20_000) < 7_000, "{calls:?}");
}

#[test]
fn each_cause_lasts_as_long_as_its_longest_symptom() {
    let vitals = Vitals::default();
    for (now, lasts, cause) in [(0, 10, "a"), (0, 60, "b"), (9, 10, "a"), (9, 1, "b")] {
        vitals.report(at(now), Duration::from_secs(lasts), Symptom::new("check", cause, "", ""));
    }
    let causes = |now| String::from_iter(vitals.symptoms(at(now)).into_iter().map(|symptom| symptom.cause));
    assert_eq!([18, 19, 60].map(causes), ["ab", "b", ""]);
}
