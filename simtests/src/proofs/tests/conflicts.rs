//! Traces in which the wrong one of two values wins.

use process_hub_core::driver::Reply;
use process_hub_core::internals::{Assignment, Hello, WireAssign, WireAttached, WireTerms};
use process_hub_core::request::{StartOptions, StartOutcome, StartResult, Status};

use super::*;
use crate::oracles::ledger::args_with_version;

fn listing(entries: Vec<WireEntry>, pins: Vec<WireAssign>) -> HubMessage {
    let origins = vec![member(0)];
    HubMessage::Listing {
        round: 1,
        from: 0,
        to: 0,
        context: WireContext::default(),
        origins,
        dots: Vec::new(),
        entries,
        assigns: WireAttached { pins, metadata: Vec::new() },
    }
}

/// Lets a host start the child under this counter, and returns the spec.
fn declare(trace: &mut Trace, host: HostId, counter: u64) -> Arc<ChildSpec> {
    let spec = Arc::new(ChildSpec::new(child_id(1), super::counter_kind(), args_with_version(counter)));
    let children = vec![ChildSpec::clone(&spec)];
    trace.request(host, Request::Start { hub: hub_id(), children, options: StartOptions::default() });
    trace.list(host, Some(spec.clone()));
    trace.send(
        host,
        2,
        listing(vec![WireEntry { dot: WireDot { origin: 0, counter }, spec: spec.clone() }], Vec::new()),
    );

    let result = StartResult { status: Status::Ok, started: Vec::new(), errors: Vec::new(), rollback: false };
    let reply = Reply::Start(Ok(StartOutcome::Done(result)));
    trace.see(&Seen::Effect { host, effect: &Effect::Reply { id: RequestId(1), reply } });
    spec
}

#[test]
fn lone_start_has_a_high_counter() {
    let mut trace = Trace::new();
    for (counter, fires) in [(1 << 47, false), (1, true)] {
        declare(&mut trace, 0, counter);
        assert_eq!(trace.has_fired("LONE"), fires);
    }
}

#[test]
fn lower_dot_wins() {
    for (counter, fires) in [(1, false), (3, true)] {
        let mut trace = Trace::new();
        declare(&mut trace, 0, 2);
        let rival = declare(&mut trace, 1, counter);
        trace.list(0, Some(rival));
        assert_eq!(trace.has_fired("WINNER"), fires);
    }
}

#[test]
fn pins_and_generations_never_fall() {
    let mut trace = Trace::new();
    for (version, fires) in [(1, false), (2, false), (1, true)] {
        let assignment = Assignment { version, by: node_name(0), nodes: Vec::new(), is_preference: true };
        let pin = WireAssign { id: child_id(1), dot: WireDot { origin: 0, counter: 1 }, assignment };
        trace.send(0, 1, listing(Vec::new(), vec![pin]));

        let terms = WireTerms { generation: version, ..WireTerms::default() };
        let hello = Hello {
            config: 0,
            terms,
            phase: Phase::Ready,
            minted: Boot(1),
            position: None,
            told: (0, 0),
            answer: false,
            attributes: Default::default(),
            memory: Default::default(),
            known: None,
        };

        trace.send(0, 1, HubMessage::Hello(Box::new(hello)));
        assert_eq!([trace.has_fired("PIN"), trace.has_fired("GENERATION")], [fires; 2]);
    }
}
