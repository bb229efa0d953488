//! Traces of one call from host 0 to host 1.

use process_hub_core::driver::{CallKey, ExitReason};
use process_hub_core::internals::{CallReport, WireCall};
use process_hub_core::request::{CallError, Target};

use super::*;

fn call(number: u64) -> HubMessage {
    HubMessage::Call(WireCall::plain(number, child_id(1), 1, Bytes::new()))
}

/// The call has reached its instance under number 1.
fn delivered() -> Trace {
    let mut trace = Trace::new();
    let to = Target::Child(child_id(1));
    let payload = Bytes::new();
    trace.request(0, Request::Call { hub: hub_id(), to, payload: payload.clone(), timeout: Duration::ZERO });
    trace.send(0, 1, call(1));

    let call = Some(CallKey { caller: member(0), number: 1 });
    let effect = &Effect::Deliver { hub: hub_id(), id: child_id(1), sequence: 1, call, payload };
    trace.see(&Seen::Effect { host: 1, effect });
    trace
}

#[test]
fn only_a_returned_call_is_sent_again_and_under_a_new_number() {
    for (returned, number, fires) in [(1, 2, false), (1, 1, true), (7, 2, true)] {
        let mut trace = delivered();
        trace.receive(0, 1, HubMessage::CallReply { number: returned, reply: Err(CallError::NotFound(child_id(1))) });
        trace.send(0, 1, call(number));
        assert_eq!(trace.has_fired("RESEND"), fires);
    }
}

#[test]
fn delivered_call_is_neither_missed_nor_unknown() {
    for (missed, unknown, fires) in [(2, 3, false), (1, 3, true), (2, 1, true)] {
        let mut trace = delivered();
        let report = CallReport { missed: vec![missed], answered: Vec::new(), unknown: vec![unknown] };
        trace.send(1, 0, HubMessage::CallReport(report));
        assert_eq!(trace.has_fired("MISSED"), fires);
    }
}

#[test]
fn calls_of_an_ended_instance_are_answered() {
    for (number, fires) in [(1, false), (2, true)] {
        let mut trace = delivered();
        let event = ChildEvent::Exited { reason: ExitReason::Killed };
        trace.see(&Seen::Input { host: 1, input: &Input::Child { hub: hub_id(), sequence: 1, event } });
        trace.send(1, 0, HubMessage::CallReply { number, reply: Err(CallError::Gone(child_id(1))) });
        trace.end_step(1);
        assert_eq!(trace.has_fired("REPLY"), fires);
    }
}

#[test]
fn repeated_frame_is_not_returned_even_after_its_caller_was_down() {
    for (number, fires) in [(2, false), (1, true)] {
        let mut trace = delivered();
        trace.view(1, &[1, 2]);
        trace.receive(1, 0, call(number));
        trace.send(1, 0, HubMessage::CallReply { number, reply: Err(CallError::NotFound(child_id(1))) });
        assert_eq!(trace.has_fired("REPEAT"), fires);
    }
}
