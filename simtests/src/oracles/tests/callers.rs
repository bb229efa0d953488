//! Tests of the oracles for requests and replies.

use process_hub_core::request::{StopOutcome, StopResult};

use super::*;

#[test]
fn answered_two_answers() {
    let mut bench = Bench::settled(1);
    bench.ask_start(0, 1, 10, true);
    bench.run(0, 1, 10);
    bench.started(0, 1, &[pid(0, 1)]);
    bench.assert_quiet();
    bench.started(0, 1, &[pid(0, 1)]);
    bench.assert_fired("ANSWERED");
}

#[test]
fn answered_no_answer() {
    let mut bench = Bench::settled(1);
    bench.ask_start(0, 1, 10, true);
    bench.wait(10 * SECOND);
    bench.assert_quiet();
    bench.wait(2 * SECOND);
    bench.assert_fired("ANSWERED");
}

#[test]
fn answered_a_pause_is_no_missed_deadline() {
    let mut bench = Bench::settled(1);
    bench.ask_start(0, 1, 10, true);
    bench.see(&Seen::Stalled { host: 0, on: true });
    bench.wait(20 * SECOND);
    bench.see(&Seen::Stalled { host: 0, on: false });
    bench.wait(SECOND);
    bench.assert_quiet();
}

#[test]
fn honest_reported_and_never_up() {
    let mut bench = Bench::settled(1);
    bench.ask_start(0, 1, 10, true);
    bench.start(0, 1, 10);
    bench.started(0, 1, &[pid(0, 1)]);
    bench.assert_fired("HONEST");
}

#[test]
fn honest_confirmed_as_stopped_and_running() {
    let mut bench = Bench::settled(2);
    bench.run(1, 1, 10);
    bench.show(0, Some(&row(10, &[pid(1, 1)])), 1);
    bench.wait(1_000);
    bench.ask_stop(0, 1);

    let stopped = vec![(child(), vec![name(1)])];
    let result = StopResult { status: Status::Ok, stopped, errors: Vec::new() };
    bench.reply(0, 1, Reply::Stop(Ok(StopOutcome::Done(result))));
    bench.assert_fired("HONEST");
}
