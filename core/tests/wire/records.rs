//! The steps of flight records: each format is read as the inputs that were recorded.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::config::{HubConfig, HubOptions, limits};
use process_hub_core::driver::{
    Belongings, CallKey, ChildEvent, DropCause, ExitReason, Input, LinkEvent, Packet, Queued, Request, SearchEvent,
    SendOptions, Trace, TraceContext,
};
use process_hub_core::id::{Boot, Member, Pid, RequestId};
use process_hub_core::metadata::MetadataChange;
use process_hub_core::monitor::WatchFrom;
use process_hub_core::request::Target;
use process_hub_core::saved::SavedState;
use process_hub_core::spec::Metadata;
use process_hub_core::steering::Steer;
use process_hub_core::wire::record::RecordedStep;

use crate::world::build::without_handover;
use crate::world::{hub_id, id, node, spec};

/// The time and the hash of each step in the fixtures.
const NOW: Time = Time::from_millis(5);
const HASH: u64 = 9;

/// The inputs of `data/inputs.bin`, which is in format 1.3.
fn recorded_inputs() -> Vec<Input> {
    let hub = hub_id;
    let id = RequestId(4);
    let second = Duration::from_secs(1);
    // The file limits these two hubs to the protocol versions 2 and 5, with which they would not open.
    let options = recorded_options();
    let mut moving = recorded_options();
    moving.move_after_failures.insert(spec("c").kind, 3);
    let child = |event| Input::Child { hub: hub(), sequence: 3, event };
    let steer = |act| Input::Request { id, request: Request::Steer { hub: hub(), act } };
    let request = |request| Input::Request { id, request };
    let to = || Target::Child(spec("c").id);
    let trace = || Trace::new(TraceContext::new([1; 16], [2; 8], 1, "a=b"), "not recorded");
    let traced = || vec![Queued::new(None, "hi".into(), Some(trace()))];
    let member = || Member { node: node("n2"), boot: Boot(7) };
    let mut sending = SendOptions::call(second);
    sending.waits_for_room = true;
    sending.kind = Some(spec("c").kind);
    sending.trace = Some(trace());
    let mut belongings = Box::<Belongings>::default();
    belongings.timers = "t".into();
    belongings.watches = "w".into();
    belongings.events = "e".into();

    let mut accounting = recorded_options();
    accounting.accounting.stored_kinds.insert(spec("c").kind);
    accounting.accounting.kinds_without_handover.insert(spec("c").kind);
    accounting.accounting.saves_children = true;
    accounting.accounting.answers_abandon = true;

    let mut from_callback = SendOptions::cast_or_drop();
    from_callback.mark_from_callback();

    let mut with_kinds = recorded_options();
    with_kinds.kinds = Some([spec("c").kind].into());
    let begun = |result| child(ChildEvent::ServingBegun { result });
    let taken = |result| child(ChildEvent::StateTaken { result });
    let send_traced = |mut options: SendOptions| {
        options.trace = Some(trace());
        request(Request::Send { hub: hub(), to: to(), payload: "hi".into(), options })
    };

    vec![
        Input::Request {
            id,
            request: Request::OpenHub(HubConfig { id: hub(), ..without_handover() }.into(), options),
        },
        Input::Request {
            id,
            request: Request::GetOrStart { hub: hub(), spec: spec("c"), timeout: second },
        },
        Input::Unreadable { hub: hub(), id: spec("c").id, reason: "no such kind".into() },
        Input::DeferMove { hub: hub(), sequence: 3, limit: second },
        Input::Cancel { hub: hub(), id },
        // The bytes below are the saved state of hub `h`, written by `n1` in incarnation 7, with the section
        // `draining`.
        Input::Disk {
            hub: hub(),
            last: Some(SavedState::decode(b"\x01h\x02n1\x07\x01\x08draining\x01\x01").unwrap().into()),
        },
        Input::Persisted { hub: hub(), number: 2 },
        child(ChildEvent::Unhandled { queued: vec![Queued::new(None, "hi".into(), None)] }),
        child(ChildEvent::Ending { reason: ExitReason::Normal }),
        Input::Request {
            id,
            request: Request::TryLeave { hub: Some(hub()), deadline: second, guards_last_copies: true },
        },
        Input::Search(SearchEvent::LookingUp { seed: "all:1".into() }),
        Input::Search(SearchEvent::LookUpFailed { seed: "all:1".into() }),
        Input::Search(SearchEvent::Resolved { seed: "all:1".into() }),
        Input::Search(SearchEvent::Rejected { seed: "all:1".into(), at: "n2:1".into() }),
        Input::Search(SearchEvent::RejectedIncoming { from: "n2".into() }),
        steer(Steer::Unset { name: "migration".into() }),
        steer(Steer::Offer { labels: ["db"].into_iter().collect(), on: true }),
        send_traced(SendOptions::call(second)),
        send_traced(SendOptions::cast_or_drop()),
        child(ChildEvent::State { attempt: 1, state: Ok("state".into()), queued: traced() }),
        child(ChildEvent::Unhandled { queued: traced() }),
        Input::Datagram { hub: hub(), to: node("n2"), payload: "hi".into() },
        Input::CannotRun { hub: hub(), id: spec("c").id, reason: "no file".into() },
        request(Request::OpenHub(HubConfig { id: hub(), ..without_handover() }.into(), moving)),
        Input::Search(SearchEvent::Unfinished),
        Input::Search(SearchEvent::Silent { at: "n2:1".into() }),
        Input::Search(SearchEvent::BrokeOff { at: "n2:1".into() }),
        Input::Search(SearchEvent::Refused { at: "n2:1".into() }),
        Input::Search(SearchEvent::Answered { at: "n2:1".into(), is_direct: true }),
        Input::Search(SearchEvent::Survey { is_running: true }),
        Input::Search(SearchEvent::Stalled),
        Input::Search(SearchEvent::NameTaken { holder: member(), addr: "n2:1".into(), by: member() }),
        Input::Link(LinkEvent::Unanswered { addr: "n2:1".into() }),
        request(Request::Send { hub: hub(), to: to(), payload: "hi".into(), options: sending }),
        child(ChildEvent::Room { free: 300 }),
        child(ChildEvent::Belongings { attempt: 1, belongings }),
        Input::Dropped { hub: hub(), id: spec("c").id, cause: DropCause::Encoding, count: 300 },
        Input::Dropped { hub: hub(), id: spec("c").id, cause: DropCause::Watch, count: 1 },
        Input::CutOff { hub: hub(), id: spec("c").id, callbacks: 1, tasks: 300 },
        Input::Abandoned { hub: hub() },
        Input::Account { hub: hub(), is_open: true },
        child(ChildEvent::SnapshotPending { attempt: 1, is_busy: true }),
        request(Request::Watch { hub: hub(), id: spec("c").id, from: WatchFrom::Again(id) }),
        request(Request::OpenHub(HubConfig { id: hub(), ..without_handover() }.into(), accounting)),
        request(Request::OpenHub(HubConfig { id: hub(), ..without_handover() }.into(), with_kinds)),
        // The file has the five verdicts on a trial here.
        begun(Ok(())),
        begun(Ok(())),
        taken(Err("no field".into())),
        taken(Ok(())),
        begun(Err("panic".into())),
        request(Request::Send { hub: hub(), to: to(), payload: "hi".into(), options: from_callback }),
    ]
}

/// The inputs whose bytes in format 1.3 differ from today's, and that `data/inputs.bin` lacks. Each comes with those
/// bytes, without an envelope.
fn further_inputs() -> Vec<(&'static [u8], Input)> {
    let hub = hub_id;
    let second = Duration::from_secs(1);
    let request = |request| Input::Request { id: RequestId(4), request };
    let steer = |act| request(Request::Steer { hub: hub(), act });
    let child = |event| Input::Child { hub: hub(), sequence: 3, event };
    let pid = Pid { node: node("n2"), boot: Boot(7), sequence: 3 };
    let call = CallKey { caller: pid.member(), number: 2 };
    let queued = vec![Queued::new(Some(call), "hi".into(), None)];

    vec![
        (
            b"\x04\x04\x07\x01h\x0a\x01c\x02no",
            Input::Unreadable { hub: hub(), id: id("c"), reason: "no".into() },
        ),
        (b"\x04\x04\x07\x01h\x0b\x03\x01\x00", Input::DeferMove { hub: hub(), sequence: 3, limit: second }),
        (b"\x04\x04\x07\x01h\x0c\x01a\x01b", steer(Steer::Set { name: "a".into(), value: "b".into() })),
        (b"\x04\x04\x07\x01h\x0f\x01c\x01\x00", steer(Steer::Unpin { id: id("c"), timeout: second })),
        (b"\x04\x04\x07\x01h\x10\x01c", steer(Steer::DropState { id: id("c") })),
        (
            b"\x04\x04\x10\x01h\x01c\x00\x01\x00",
            request(Request::ChangeMetadata {
                hub: hub(),
                id: id("c"),
                change: MetadataChange::default(),
                timeout: second,
            }),
        ),
        (b"\x04\x04\x11\x01h\x01c\x02n2\x07\x03", request(Request::Monitor { hub: hub(), id: id("c"), pid })),
        (
            b"\x05\x01h\x03\x05\x01\x00\x01s\x01\x01\x02n2\x07\x02\x02hi",
            child(ChildEvent::State { attempt: 1, state: Ok("s".into()), queued }),
        ),
        (b"\x05\x01h\x03\x0c", child(ChildEvent::MayMove)),
        (b"\x05\x01h\x03\x0d", child(ChildEvent::Idle)),
        (b"\x05\x01h\x03\x12\x01\x02no", child(ChildEvent::ServingBegun { result: Err("no".into()) })),
    ]
}

fn assert_steps(version: u16, mut bytes: &[u8], inputs: &[Input]) {
    for input in inputs {
        let (step, used) = RecordedStep::decode_in(version, bytes).unwrap();
        assert_eq!((step.now, &step.input, step.effects), (NOW, input, HASH));
        bytes = &bytes[used..];
    }
    assert_eq!(bytes, b"");
}

#[test]
fn envelopes_of_format_1_3_are_opened() {
    assert_steps(3, include_bytes!("../data/inputs.bin"), &recorded_inputs());
}

#[test]
fn variants_of_format_1_3_keep_their_meaning() {
    let now = b"\xfb\x88\x13";
    for (bytes, input) in further_inputs() {
        assert_steps(3, &[now, bytes, &HASH.to_le_bytes()].concat(), &[input]);
    }
}

fn all_inputs() -> Vec<Input> {
    let mut inputs = recorded_inputs();
    inputs.extend(further_inputs().into_iter().map(|(_, input)| input));
    inputs
}

#[test]
fn inputs_of_format_1_4_are_read() {
    assert_steps(4, include_bytes!("../data/inputs-1.4.bin"), &all_inputs());
}

/// Those formats store a message as protocol 10 sends it, without the byte that names the version.
#[test]
fn messages_of_older_formats_are_read() {
    let now_tag_and_sender = b"\xfb\x88\x13\x01\x02n2\x07";
    for (_, bytes) in super::protocol_10::samples() {
        let from = Member { node: node("n2"), boot: Boot(7) };
        let input = [Input::Message { from, message: Packet::decode(&bytes).unwrap() }];
        for version in [3, 4] {
            assert_steps(version, &[now_tag_and_sender, &bytes[1..], &HASH.to_le_bytes()].concat(), &input);
        }
    }
}

/// A change of these bytes needs a higher version, a reader of the old one, and a new fixture.
#[test]
fn inputs_keep_their_bytes_in_format_1_5() {
    let mut inputs = all_inputs();
    inputs.push(Input::Message { from: Member { node: node("n2"), boot: Boot(7) }, message: Packet::KEEPALIVE });

    let mut written = Vec::new();
    for input in &inputs {
        RecordedStep::open(NOW, input, &mut written).unwrap();
        RecordedStep::close(HASH, &mut written);
    }

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/data/inputs-1.5.bin");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &written).unwrap();
    }

    let stored = std::fs::read(path).unwrap();
    assert_steps(5, &stored, &inputs);
    assert_eq!(written, stored);
}

#[test]
fn an_oversized_input_does_not_read_back() {
    let spec = spec("c").metadata(Metadata::new().with("tag", &"x".repeat(limits::METADATA)));
    let request = Request::GetOrStart { hub: hub_id(), spec, timeout: Duration::ZERO };
    let mut bytes = Vec::new();
    RecordedStep::open(Time::ZERO, &Input::Request { id: RequestId(1), request }, &mut bytes).unwrap();
    assert!(!RecordedStep::reads_back(&bytes));
}

/// The default options of the release that has written the files, with the oldest protocol that this build speaks.
fn recorded_options() -> HubOptions {
    let mut options = HubOptions::default();
    options.max_protocol = 10;
    options
}
