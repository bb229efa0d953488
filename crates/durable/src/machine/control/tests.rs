use super::*;
use crate::requests::Rate;

fn marked() -> Control {
    Control { format: MARK, ..Control::default() }
}

#[test]
fn only_the_maintenance_of_a_backup_ends_by_itself() {
    let at = |seconds| Now { time: Time::default() + Duration::from_secs(seconds), wall_ms: 0 };
    for (reason, later) in [(Maintenance::Backup, None), (Maintenance::Restore, Some(Maintenance::Restore))] {
        let mut node = Controller::new("h", String::new()).unwrap();
        let mut control = marked();
        control.begin_maintenance(1, reason);
        node.written(at(0), Version([1; 16]), control.clone());
        control.hold_maintenance(1, reason);
        node.written(at(20), Version([2; 16]), control.clone());
        node.written(at(40), Version([3; 16]), control);
        assert_eq!((node.maintenance(at(49)), node.maintenance(at(50))), (Some(reason), later));

        let (_, renewed) = node
            .write(at(50), Version([4; 16]), |it| it.hold_maintenance(1, reason))
            .unwrap();
        assert_eq!((renewed.reason(), node.is_due(at(50))), (later, later.is_none()));
    }
}

#[test]
fn attempts_resume_after_a_move_has_gone_away() {
    let at = |seconds| Now { time: Time::default() + Duration::from_secs(seconds), wall_ms: 0 };
    let mut node = Controller::new("h", String::new()).unwrap();
    for (seconds, number) in [(0, 1), (15, 2), (40, 2)] {
        node.written(at(seconds), Version([1; 16]), Control { finishing: Some(number), ..marked() });
    }

    let next = |now| (node.is_due(now), node.write(now, Version([2; 16]), |_| {}).unwrap().1.finishing);
    assert_eq!([next(at(44)), next(at(45))], [(false, Some(2)), (true, None)]);
}

#[test]
fn only_an_operator_ends_a_stored_hold() {
    let mut control: Control = decode_value(include_bytes!("../../../tests/data/control-1-held.bin")).unwrap();
    control.end_maintenance(Some(0));
    assert_eq!((control.reason(), control.finishing), (Some(Maintenance::Held), Some(9)));
    control.end_maintenance(None);
    assert_eq!((control.reason(), control.finishing), (None, None));
}

const HOUR_MS: u64 = 3_600_000;

/// A node that has read, at its start, a record with the clock at 100 hours.
fn started() -> Controller {
    let mut node = Controller::new("h", "me".to_owned()).unwrap();
    let body = Control { clock_ms: 100 * HOUR_MS, ..Control::default() }.row().body;
    node.loaded(Now { time: Time::ZERO, wall_ms: 0 }, Loaded::Found(Version([0; 16]), body), |_| true);
    node
}

/// Stores the time each minute, with a wall clock that begins at this hour. Returns how far the store's clock is behind
/// it after each hour, in hours.
fn lags(hour: u64, hours: u64) -> Vec<u64> {
    let mut node = started();
    let mut beat = |minute: u64| {
        let now = Now {
            time: Time::from_millis(minute * 60_000),
            wall_ms: hour * HOUR_MS + minute * 60_000,
        };
        let (write, control) = node.write(now, Version([1; 16]), |_| {}).filter(|_| node.is_due(now)).unwrap();
        node.written(now, write.version, control.clone());
        (now.wall_ms - control.clock_ms) / HOUR_MS
    };

    (1..=60 * hours).map(&mut beat).skip(59).step_by(60).collect()
}

#[test]
fn the_clock_catches_up_at_twice_the_speed_and_believes_a_jump_after_a_day() {
    assert_eq!(lags(103, 4), [2, 1, 0, 0]);
    assert_eq!(lags(10_100, 24)[22..], [9_977, 0]);
    assert_eq!(lags(50, 1), [0], "a clock that is behind takes the store's back");
}

#[test]
fn a_clock_that_differs_is_reported() {
    let warning = |hour| started().warning(Now { time: Time::ZERO, wall_ms: hour * HOUR_MS });
    let by = Duration::from_millis(HOUR_MS);
    assert_eq!([99, 100, 101].map(warning), [Some(Warning::ClockBehind(by)), None, Some(Warning::ClockAhead(by))]);
}

#[test]
fn a_control_record_keeps_its_bytes() {
    let keep_keys = BTreeMap::from([("cart".to_owned(), 60_000)]);
    let control = Control {
        clock_ms: 7,
        doubted_ms: 5,
        writer: "n1#9".to_owned(),
        keep_keys,
        ..Control::default()
    };

    let control = Control { format: 3, ..control.for_move(11) };
    assert_eq!(decode_value(include_bytes!("../../../tests/data/control-1.bin")), Ok(control));
}

#[test]
fn kinds_keep_their_bytes() {
    let mut control = marked();
    control.add_kinds(&["cart"]);
    assert_eq!(decode_value(include_bytes!("../../../tests/data/control-1-kinds.bin")), Ok(control));
}

#[test]
fn the_first_write_raises_the_mark_and_none_lowers_it() {
    let now = Now { time: Time::ZERO, wall_ms: 7 };
    let found = |body| Loaded::Found(Version([1; 16]), body);
    let stored = include_bytes!("../../../tests/data/control-1.bin").as_slice().into();
    let with_mark = |format| found(Control { format, ..Control::default() }.row().body);

    for (loaded, is_due, mark) in [
        (Loaded::Absent, true, MARK),
        (with_mark(0), true, MARK),
        (found(stored), true, MARK),
        (with_mark(MARK), false, MARK),
        (with_mark(MARK + 1), false, MARK + 1),
    ] {
        let mut node = Controller::new("h", "me".to_owned()).unwrap();
        node.loaded(now, loaded, |_| true);
        let (_, written) = node.write(now, Version([2; 16]), |_| {}).unwrap();
        assert_eq!((node.is_due(now), written.format), (is_due, mark));
        assert_eq!(written.has_unknown_mark(), mark > MARK);
    }
}

fn limited() -> Control {
    let mut control = marked();
    let limits = Limits { rate: Some(Rate::per_minute(2)), concurrency: Some(7), is_paused: true };
    control.change_limits("pay", |it| *it = limits);
    control
}

#[test]
fn limits_keep_their_bytes() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/control-1-limits.bin");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, limited().row().body).unwrap();
    }
    assert_eq!(decode_value(&std::fs::read(path).unwrap()), Ok(limited()));
}

#[test]
fn a_node_restores_dropped_limits_but_not_lifted_ones() {
    let now = Now { time: Time::ZERO, wall_ms: 0 };
    let mut lifted = limited();
    lifted.change_limits("pay", |it| *it = Limits::default());

    let dropped = Control { limits: Overrides::default(), ..limited() };
    for (next, is_restored) in [(dropped, true), (lifted, false)] {
        let mut node = Controller::new("h", "me".to_owned()).unwrap();
        node.written(now, Version([1; 16]), limited());
        node.loaded(now, Loaded::Found(Version([2; 16]), next.row().body), |_| true);
        assert_eq!(node.is_due(now), is_restored);
        let (write, control) = node.write(now, Version([3; 16]), |_| {}).unwrap();
        assert_eq!(control.limits.activities.contains_key("pay"), is_restored);

        node.written(now, write.version, control);
        assert!(!node.is_due(now));
    }
}

#[test]
fn only_a_node_with_another_version_vetoes_a_stored_reindex() {
    let mut control: Control = decode_value(include_bytes!("../../../tests/data/control-1-reindex.bin")).unwrap();
    for (kind, own, proposed) in [("order", 1, Some(&2)), ("cart", 2, Some(&2)), ("cart", 0, None)] {
        control.veto_reindex(kind, own);
        assert_eq!(control.reindexes.get("cart"), proposed, "{kind} {own}");
    }
}

#[test]
fn a_clock_that_has_jumped_back_keeps_new_keys_from_the_stored_time() {
    let settings = Settings { clock: Some((9_000_000 + millis(SLACK), Time::ZERO)), ..Settings::default() };
    let kept_from = |wall_ms| settings.kept_from_ms(Now { time: Time::ZERO, wall_ms });
    assert_eq!([1_000, 9_000_001].map(kept_from), [9_000_000, 9_000_001]);
}
