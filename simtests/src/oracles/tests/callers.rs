//! Tests of the oracles for requests and replies.

use bytes::Bytes;
use process_hub_core::driver::{Lane, LinkEvent, Packet};
use process_hub_core::internals::{HubMessage, Message};
use process_hub_core::request::{CallError, StartError, StopOutcome, StopResult, Target};

use super::*;
use crate::oracles::payload::reply_to;

#[test]
fn s21_two_answers() {
    let mut bench = Bench::settled(1);
    bench.ask_start(0, 1, 10, true);
    bench.run(0, 1, 10);
    bench.started(0, 1, &[pid(0, 1)]);
    bench.assert_quiet();
    bench.started(0, 1, &[pid(0, 1)]);
    bench.assert_fired("S21");
}

#[test]
fn s21_no_answer() {
    let mut bench = Bench::settled(1);
    bench.ask_start(0, 1, 10, true);
    bench.wait(10 * SECOND);
    bench.assert_quiet();
    bench.wait(2 * SECOND);
    bench.assert_fired("S21");
}

#[test]
fn s21_a_pause_is_no_missed_deadline() {
    let mut bench = Bench::settled(1);
    bench.ask_start(0, 1, 10, true);
    bench.see(&Seen::Stalled { host: 0, on: true });
    bench.wait(20 * SECOND);
    bench.see(&Seen::Stalled { host: 0, on: false });
    bench.wait(SECOND);
    bench.assert_quiet();
}

#[test]
fn s22_reported_and_never_up() {
    let mut bench = Bench::settled(1);
    bench.ask_start(0, 1, 10, true);
    bench.start(0, 1, 10);
    bench.started(0, 1, &[pid(0, 1)]);
    bench.assert_fired("S22");
}

#[test]
fn s22_refused_and_run_all_the_same() {
    let mut bench = Bench::settled(1);
    bench.ask_start(0, 1, 10, true);
    bench.reply(0, 1, Reply::Start(Err(StartError::Leaving)));
    bench.assert_quiet();
    bench.start(0, 1, 10);
    bench.assert_fired("S22");
}

#[test]
fn s22_confirmed_as_stopped_and_running() {
    let mut bench = Bench::settled(2);
    bench.run(1, 1, 10);
    bench.show(0, Some(&row(10, &[pid(1, 1)])), 1);
    bench.wait(1_000);
    bench.ask_stop(0, 1);
    let stopped = vec![(child(), vec![name(1)])];
    let result = StopResult { status: Status::Ok, stopped, errors: Vec::new() };
    bench.reply(0, 1, Reply::Stop(Ok(StopOutcome::Done(result))));
    bench.assert_fired("S22");
}

#[test]
fn s22_rolled_back_and_running() {
    let mut bench = Bench::settled(1);
    bench.ask_start(0, 1, 10, true);
    bench.run(0, 1, 10);
    let rolled_back = StartResult { rollback: true, ..result(&[pid(0, 1)]) };
    bench.reply(0, 1, Reply::Start(Ok(StartOutcome::Done(rolled_back))));
    bench.assert_quiet();
    bench.converged(&[census(&[(10, pid(0, 1))], 0, &[1])]);
    bench.assert_fired("S22");
}

#[test]
fn an_operation_that_is_applied_twice() {
    let mut bench = Bench::settled(1);
    bench.run(0, 1, 10);
    bench.see(&Seen::Applied { host: 0, sequence: 1, operation: 5 });
    bench.assert_quiet();
    bench.see(&Seen::Applied { host: 0, sequence: 1, operation: 5 });
    bench.assert_fired("AMO");
}

/// Child 1 runs, and a caller sends operation 5 to the child `number`.
fn called(number: usize) -> Bench {
    let mut bench = Bench::settled(1);
    bench.run(0, 1, 10);
    let (to, payload) = (Target::Child(child_id(number)), Bytes::copy_from_slice(&5u64.to_le_bytes()));
    let request = Request::Call { hub: hub_id(), to, payload, timeout: Duration::from_secs(1) };
    bench.input(0, &Input::Request { id: RequestId(1), request });
    bench
}

const APPLIED: Seen<'_> = Seen::Applied { host: 0, sequence: 1, operation: 5 };

#[test]
fn amo_reply_without_applied_operation() {
    let mut bench = called(1);
    bench.reply(0, 1, Reply::Call(Ok(reply_to(5, 1))));
    bench.assert_fired("AMO");
}

#[test]
fn amo_reply_to_another_call() {
    for answered in [5, 6] {
        let mut bench = called(1);
        bench.see(&APPLIED);
        bench.reply(0, 1, Reply::Call(Ok(reply_to(answered, 1))));
        assert_eq!(bench.fired().contains(&"AMO"), answered != 5);
    }
}

#[test]
fn a_message_that_another_child_handles() {
    let mut bench = called(2);
    bench.see(&APPLIED);
    bench.assert_fired("AMO");
}

#[test]
fn amo_rejected_call_is_handled() {
    let refusals = [
        (CallError::NotFound(child()), true),
        (CallError::Overloaded(child()), true),
        (CallError::Locked(hub_id()), true),
        (CallError::Timeout(child()), false),
        (CallError::Gone(child()), false),
    ];
    for (error, fires) in refusals {
        for before in [false, true] {
            let mut bench = called(1);
            if before {
                bench.see(&APPLIED);
            }
            bench.reply(0, 1, Reply::Call(Err(error.clone())));
            if !before {
                bench.assert_quiet();
                bench.see(&APPLIED);
            }
            assert_eq!(bench.fired().contains(&"AMO"), fires, "{error}");
        }
    }
}

/// A call finds no copy and waits until its deadline. If `up`, the child comes up meanwhile.
fn call_that_waits(up: bool) -> Bench {
    let mut bench = Bench::settled(2);
    let call = Request::Call {
        hub: hub_id(),
        to: Target::Child(child()),
        payload: Bytes::copy_from_slice(&7_u64.to_le_bytes()),
        timeout: Duration::from_secs(20),
    };
    bench.see(&Seen::Input { host: 0, input: &Input::Request { id: RequestId(1), request: call } });
    if up {
        bench.run(1, 1, 10);
    }
    bench.wait(20 * SECOND);
    bench
}

#[test]
fn wait_call_is_never_retried() {
    let late = || Reply::Call(Err(CallError::Timeout(child())));
    let mut bench = call_that_waits(true);
    bench.reply(0, 1, late());
    bench.assert_fired("WAIT");
    let mut bench = call_that_waits(false);
    bench.reply(0, 1, late());
    bench.assert_quiet();
}

#[test]
fn wait_lost_call_is_never_recovered() {
    let body = HubMessage::Call { number: 1, id: child(), sequence: 1, reply: true, payload: reply_to(7, 0) };
    let reply = HubMessage::CallReply { number: 1, reply: Ok(reply_to(7, 1)) };
    let packet = |body: &HubMessage| Packet(Message::Hub { hub: hub_id(), body: body.clone() });
    // `steps` selects whether the call is lost (0), is still being handled (1), or its reply is lost (2). `returns`
    // selects whether the link then comes back up.
    for (steps, returns, fires) in [(0, true, true), (1, true, false), (2, true, true), (0, false, false)] {
        let mut bench = Bench::settled(2);
        bench.run(1, 1, 10);
        let (to, timeout) = (Target::Child(child()), Duration::from_secs(20));
        let request = Request::Call { hub: hub_id(), to, payload: reply_to(7, 0), timeout };
        bench.input(0, &Input::Request { id: RequestId(1), request });
        bench.effect(0, &Effect::Send { to: member(1), lane: Lane::Bulk, message: packet(&body) });
        if steps > 0 {
            bench.input(1, &Input::Message { from: member(0), message: packet(&body) });
        }
        if steps > 1 {
            bench.effect(1, &Effect::Send { to: member(0), lane: Lane::Bulk, message: packet(&reply) });
        }
        for host in [0, 1].into_iter().filter(|_| returns) {
            let up = LinkEvent::Up { member: member(1 - host), addr: "n:1".into(), dialled: None, known: None };
            bench.input(host, &Input::Link(up));
        }
        bench.wait(20 * SECOND);
        bench.reply(0, 1, Reply::Call(Err(CallError::Timeout(child()))));
        assert_eq!(bench.fired().contains(&"WAIT"), fires, "{steps} steps, the link returns: {returns}");
    }
}

#[test]
fn heard_message_is_never_delivered() {
    let comes = |bench: &mut Bench| {
        let payload = Bytes::copy_from_slice(&7_u64.to_le_bytes());
        let body = HubMessage::Call { number: 1, id: child(), sequence: 1, reply: true, payload };
        let message = Message::Hub { hub: hub_id(), body };
        bench.see(&Seen::Input { host: 0, input: &Input::Message { from: member(1), message: Packet(message) } });
    };
    let over = Seen::Step { host: 0, size: Default::default() };
    let mut bench = Bench::settled(2);
    bench.run(0, 1, 10);
    comes(&mut bench);
    bench.see(&Seen::Effect {
        host: 0,
        effect: &Effect::Deliver { hub: hub_id(), id: child(), sequence: 1, call: None, payload: Bytes::new() },
    });
    bench.see(&over);
    // The same message arrives again. Dropping this duplicate is no violation.
    comes(&mut bench);
    bench.see(&over);
    bench.assert_quiet();

    let mut bench = Bench::settled(2);
    bench.run(0, 1, 10);
    comes(&mut bench);
    bench.see(&over);
    bench.assert_fired("HEARD");
}

#[test]
fn s7_observed_concurrent_start_runs() {
    let mut bench = Bench::settled(1);
    bench.ask_start(0, 1, 10, true);
    bench.ask_start(0, 2, 11, true);
    bench.ask_stop(0, 3);
    bench.see(&Seen::Observed { host: 0, id: RequestId(3), starts: &[(child(), 10), (child(), 11)] });
    bench.reply(0, 3, Reply::Stop(Ok(StopOutcome::Initiated)));
    bench.assert_quiet();
    bench.start(0, 1, 11);
    bench.assert_fired("S7");
}
