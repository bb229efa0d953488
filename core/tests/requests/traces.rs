//! A message keeps its trace, whichever route it takes to its child.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::driver::{ChildEvent, Effect, Queued, Request, SendOptions, Trace, TraceContext};
use process_hub_core::id::RequestId;
use process_hub_core::internals::{CallTerms, Form, HubInput, HubMessage, Wait, WireCall, WireTrace};
use process_hub_core::request::Target;

use crate::migration::steps::{Moving, hot};
use crate::world::{hub_id, id};

const HEADER: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

/// A trace whose `tracestate` value is `name`.
fn trace(name: &str) -> Trace {
    Trace::new(TraceContext::parse(HEADER, name), ())
}

fn call(payload: &'static str, trace: Trace) -> HubInput {
    let to = Target::Child(id("c"));
    let mut options = SendOptions::call(Duration::from_secs(30));
    options.trace = Some(trace);

    let request = Request::Send { hub: hub_id(), to, payload: payload.into(), options };
    HubInput::Request { id: RequestId(1_000 + payload.len() as u64), request }
}

/// Takes the delivered payloads, sorted, each with the `tracestate` value of its trace.
fn delivered(moving: &mut Moving) -> Vec<String> {
    let mut lines = Vec::new();
    let mut state = None;
    for (_, effect) in moving.seen.drain(..) {
        state = match effect {
            Effect::Trace(trace) => Some(trace.context().unwrap().state().to_owned()),
            Effect::Deliver { payload, .. } => {
                lines.push(format!("{} in {}", String::from_utf8_lossy(&payload), state.as_deref().unwrap_or("none")));
                None
            }
            _ => None,
        };
    }

    lines.sort();
    lines
}

#[test]
fn traces_outlast_a_handover_and_its_failure() {
    for state in [Ok("state".into()), Err("not now".into())] {
        let mut moving = Moving::new(hot());
        moving.new_copy(ChildEvent::Started);

        let from = moving.from.clone();
        let to = moving.to.clone();
        moving.input(&from, call("here", trace("a=1")));
        moving.input(&to, call("there", trace("a=2")));
        moving.call(&to, "plain");

        let moves = state.is_ok();
        moving.old(ChildEvent::State {
            attempt: 1,
            state,
            queued: vec![Queued::new(None, "cast".into(), Some(trace("a=3")))],
        });
        if moves {
            moving.new_copy(ChildEvent::StateTaken { result: Ok(()) });
        }
        assert_eq!(delivered(&mut moving), ["cast in a=3", "here in a=1", "plain in none", "there in a=2"]);
    }
}

#[test]
fn only_a_context_changes_the_message() {
    let mut moving = Moving::at_rest(&["n1", "n2"], hot());
    let to = moving.to.clone();
    moving.input(&to, call("local", Trace::new(None, ())));
    assert!(matches!(moving.world.wires.back(), Some((.., HubMessage::Call(WireCall { trace: None, .. })))));
    moving.input(&to, call("traced", trace("")));
    assert!(matches!(moving.world.wires.back(), Some((.., HubMessage::Call(WireCall { trace: Some(_), .. })))));
}

#[test]
fn a_malformed_context_is_dropped_from_its_message() {
    let mut moving = Moving::at_rest(&["n1", "n2"], hot());
    let host = moving.from.clone();
    let from = moving.world.member(&moving.to).unwrap();
    let good = WireTrace { trace_id: [1; 16], span_id: [2; 8], flags: 1, state: "a=1".into() };
    let cases = [
        (good.clone(), "x in a=1"),
        (WireTrace { trace_id: [0; 16], ..good.clone() }, "x in none"),
        (WireTrace { span_id: [0; 8], ..good.clone() }, "x in none"),
        (WireTrace { state: "a=\n".into(), ..good.clone() }, "x in none"),
        (WireTrace { state: vec![b'a'; 513].into(), ..good }, "x in none"),
    ];

    for (number, (wire, expected)) in (1..).zip(cases) {
        let trace = Some(Arc::new(wire));
        let terms = CallTerms { form: Form::Cast, wait: Wait::Never };
        let body = HubMessage::Call(WireCall { terms, trace, ..WireCall::plain(number, id("c"), 1, "x".into()) });
        moving.input(&host, HubInput::Message { from: from.clone(), body });
        assert_eq!(delivered(&mut moving), [expected]);
    }
}

#[test]
fn headers_are_read_as_the_w3c_specifies() {
    let read = |header: &str| TraceContext::parse(header, "").map(|context| context.to_string());
    assert_eq!(read(HEADER).as_deref(), Some(HEADER));
    assert_eq!(read(&format!("01{}-more", &HEADER[2..])).as_deref(), Some(HEADER));

    let malformed = [
        String::new(),
        HEADER.to_uppercase(),
        HEADER[..54].to_owned(),
        format!("{HEADER}-more"),
        format!("ff{}", &HEADER[2..]),
        HEADER.replace("b7ad6b7169203331", "0000000000000000"),
        HEADER.replace("b7", "é"),
        HEADER.replace("b7", "+7"),
    ];

    for header in malformed {
        assert_eq!(read(&header), None, "{header}");
    }
    assert_eq!(TraceContext::parse(HEADER, &"a".repeat(513)).unwrap().state(), "");
}
