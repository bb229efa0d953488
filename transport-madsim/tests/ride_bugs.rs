//! The simulation finds ordinary bugs in a service whose children call each other, and each report shows the cause.
#![allow(clippy::unwrap_used, reason = "a test")]

use process_hub_madsim::{Fault, Faults};

use crate::both::rides::service::Bug;
use crate::both::rides::{each_ride_is_one_trip, each_ride_is_paid_once, rides};

/// The report is that before shrinking, which has the most lines to hide the cause among.
#[track_caller]
fn assert_explained(bug: Bug, faults: Faults, cause: &[&str]) {
    let is_planned = faults == Faults::planned();
    let simulation = rides(faults)
        .resources(move |hub, _| hub.resource(bug))
        .seeds(0..60)
        .shrink_runs(0);
    let result = if is_planned {
        simulation.try_run(each_ride_is_one_trip)
    } else {
        simulation.try_run(each_ride_is_paid_once)
    };

    let report = result.unwrap_err().to_string();
    println!("{report}");
    assert!(cause.iter().all(|words| report.contains(words)) && report.lines().count() <= 42, "{report}");
}

#[test]
fn an_ignored_error() {
    assert_explained(Bug::IgnoresError, Faults::only([Fault::FailedCall]), &["its effect is lost", "gets the error"]);
}

#[test]
fn a_method_that_is_not_idempotent() {
    assert_explained(Bug::BooksTwice, Faults::only([Fault::FailedCall]), &["took effect", "but the reply is lost"]);
}

#[test]
fn a_field_that_serde_skips() {
    assert_explained(
        Bug::SkipsField,
        Faults::planned(),
        &["differs after its handover", "has become `recent_trips: {}`"],
    );
}

#[test]
fn a_timer_without_a_name() {
    assert_explained(Bug::UnnamedTimer, Faults::planned(), &["is done", "in its move: only `set_timer`"]);
}

#[test]
fn a_timer_that_trusts_the_wall_clock() {
    assert_explained(Bug::TrustsWallClock, Faults::any(), &["jumps back", "handles timer \"arrive\""]);
}

#[test]
fn an_ignored_gap() {
    assert_explained(Bug::IgnoresGap, Faults::any(), &["lists all cabs as free", "gets a gap in its subscription"]);
}

#[test]
fn a_watch_whose_end_leaves_the_child_idle() {
    assert_explained(Bug::StaysWithoutCab, Faults::any(), &["is done", "ends its watch of"]);
}
