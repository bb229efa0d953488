//! Compares the frozen interface (deprecated, but kept for compatibility) with the current one. `tests/promises` runs
//! whole programs that were written against the frozen one.

#![allow(deprecated, reason = "these tests are about the deprecated items")]

use std::time::Duration;

use process_hub_core::config::{HubConfig, HubOptions, NodeConfig, limits};
use process_hub_core::driver::{self, Packet};
use process_hub_core::id::{Boot, RequestId};
use process_hub_core::request::Request;
use process_hub_core::saved::SavedState;
use process_hub_core::spec::Metadata;
use process_hub_core::testing::{Draw, Host};
use process_hub_core::wire::record::{Entry, RecordedStep};
use process_hub_core::wire::{self, PROTOCOL, VERSIONS};
use process_hub_core::{Effects, Hub, Input, Message, Node, Time, internals};
use proptest::prelude::*;

use crate::messages::{member, one_of_each};
use crate::world::{hub_id, node, spec};

/// Checks that a packet, converted to the deprecated `Message`, encodes to the same bytes in each protocol version, and
/// converts back.
fn check_frozen_form(packet: &Packet) {
    let frozen = Message::from(packet);
    assert_eq!(Packet::try_from(&frozen).as_ref(), Ok(packet));

    // The frozen interface knows no urgent messages between hubs.
    let is_of_hub = matches!(frozen, Message::Hub { .. } | Message::Relay { .. } | Message::Relayed { .. });
    assert_eq!(frozen.is_urgent(), packet.is_urgent() && !is_of_hub);

    for version in VERSIONS {
        let mut old = Vec::new();
        let mut new = Vec::new();
        let written = packet.encode_frame(version, &mut new);
        assert_eq!((&wire::encode_frame(version, &frozen, &mut old), &old), (&written, &new));

        if version < frozen.since() {
            assert_eq!(written, Err(wire::EncodeError::Version(version)));
            continue;
        }

        let decoded = wire::decode(&new[wire::PREFIX..]).unwrap();
        assert_eq!(Packet::try_from(&decoded).ok(), Packet::decode(&new[wire::PREFIX..]).ok());
    }
}

#[test]
fn frozen_messages_have_the_same_bytes() {
    for (_, message) in one_of_each() {
        check_frozen_form(&Packet(message));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn drawn_messages_have_the_same_bytes(bytes in proptest::collection::vec(any::<u8>(), 200)) {
        check_frozen_form(&Draw::new(&bytes).packet(&HubConfig::new(hub_id()), &member("n1")));
    }
}

#[test]
fn a_newer_message_travels_in_an_envelope() {
    let body = internals::HubMessage::StartOnce { number: 1, spec: spec("c").into(), timeout: Duration::from_secs(1) };
    let packet = Packet(internals::Message::Hub { hub: hub_id(), body });
    let envelope = Message::from(&packet);
    assert!(matches!(envelope, Message::Swim(_)) && !envelope.is_urgent());
    check_frozen_form(&packet);

    // A peer's datagram must stay a datagram, even if it looks like an envelope (the wrapper for newer messages in the
    // deprecated interface).
    let Message::Swim(bytes) = envelope else { unreachable!() };
    check_frozen_form(&Packet(internals::Message::Swim(bytes)));
}

/// `tests/data/inputs.bin` has a recorded step for each input that the frozen (deprecated) interface lacks. To add an
/// input, append it here and rewrite the file with `UPDATE_GOLDEN=1`. The bytes of the existing inputs must
/// not change.
#[test]
fn newer_inputs_keep_their_recorded_bytes() {
    let hub = hub_id;
    let id = RequestId(4);
    let second = Duration::from_secs(1);
    let mut options = HubOptions::default();
    options.max_protocol = 2;
    let mut moving = HubOptions::default();
    moving.max_protocol = 5;
    moving.move_after_failures.insert(spec("c").kind, 3);
    let child = |event| driver::Input::Child { hub: hub(), sequence: 3, event };
    let steer = |act| driver::Input::Request { id, request: driver::Request::Steer { hub: hub(), act } };
    let request = |request| driver::Input::Request { id, request };
    let to = || process_hub_core::request::Target::Child(spec("c").id);
    let trace = || driver::Trace::new(driver::TraceContext::new([1; 16], [2; 8], 1, "a=b"), "not recorded");
    let traced = || vec![driver::QueuedMessage::new(None, "hi".into(), Some(trace()))];
    let member =
        || process_hub_core::id::Member { node: crate::world::node("n2"), boot: process_hub_core::id::Boot(7) };
    let mut sending = driver::SendOptions::call(second);
    sending.waits_for_room = true;
    sending.kind = Some(spec("c").kind);
    sending.trace = Some(trace());
    let mut belongings = Box::<driver::Belongings>::default();
    belongings.timers = "t".into();
    belongings.watches = "w".into();
    belongings.events = "e".into();

    let mut accounting = process_hub_core::config::HubOptions::default();
    accounting.max_protocol = 9;
    accounting.accounting.stored_kinds.insert(spec("c").kind);
    accounting.accounting.kinds_without_handover.insert(spec("c").kind);
    accounting.accounting.saves_children = true;
    accounting.accounting.answers_abandon = true;

    let mut from_callback = driver::SendOptions::cast();
    from_callback.mark_from_callback();

    let mut trying = process_hub_core::config::HubOptions::default();
    trying.reports_trials = true;
    trying.kinds = Some([spec("c").kind].into());
    let tried = |trial| child(driver::ChildEvent::StateTried { trial });

    let inputs = [
        driver::Input::Request { id, request: driver::Request::OpenHub(HubConfig::new(hub()).into(), options) },
        driver::Input::Request {
            id,
            request: driver::Request::GetOrStart { hub: hub(), spec: spec("c"), timeout: second },
        },
        driver::Input::Unreadable { hub: hub(), id: spec("c").id, reason: "no such kind".into() },
        driver::Input::DeferMove { hub: hub(), sequence: 3, limit: second },
        driver::Input::Cancel { hub: hub(), id },
        // The bytes below are the saved state of hub `h`, written by `n1` in incarnation 7, with the section
        // `draining`.
        driver::Input::Disk {
            hub: hub(),
            last: Some(SavedState::decode(b"\x01h\x02n1\x07\x01\x08draining\x01\x01").unwrap().into()),
        },
        driver::Input::Persisted { hub: hub(), number: 2 },
        child(driver::ChildEvent::Unhandled { queued: vec![driver::Queued { call: None, payload: "hi".into() }] }),
        child(driver::ChildEvent::Ending { reason: driver::ExitReason::Normal }),
        driver::Input::Request {
            id,
            request: driver::Request::TryLeave { hub: Some(hub()), deadline: second, guards_last_copies: true },
        },
        driver::Input::Search(driver::SearchEvent::LookingUp { seed: "all:1".into() }),
        driver::Input::Search(driver::SearchEvent::LookUpFailed { seed: "all:1".into() }),
        driver::Input::Search(driver::SearchEvent::Resolved { seed: "all:1".into() }),
        driver::Input::Search(driver::SearchEvent::Rejected { seed: "all:1".into(), at: "n2:1".into() }),
        driver::Input::Search(driver::SearchEvent::RejectedIncoming { from: "n2".into() }),
        steer(process_hub_core::steering::Steer::Unset { name: "migration".into() }),
        steer(process_hub_core::steering::Steer::Offer { labels: ["db"].into_iter().collect(), on: true }),
        request(driver::Request::TracedCall {
            hub: hub(),
            to: to(),
            payload: "hi".into(),
            timeout: second,
            trace: trace(),
        }),
        request(driver::Request::TracedCast { hub: hub(), to: to(), payload: "hi".into(), trace: trace() }),
        child(driver::ChildEvent::state(1, Ok("state".into()), traced())),
        child(driver::ChildEvent::unhandled(traced())),
        driver::Input::Datagram {
            hub: hub(),
            to: process_hub_core::id::NodeId::new("n2").unwrap(),
            payload: "hi".into(),
        },
        driver::Input::CannotRun { hub: hub(), id: spec("c").id, reason: "no file".into() },
        request(driver::Request::OpenHub(HubConfig::new(hub()).into(), moving)),
        driver::Input::Search(driver::SearchEvent::Unfinished),
        driver::Input::Search(driver::SearchEvent::Silent { at: "n2:1".into() }),
        driver::Input::Search(driver::SearchEvent::BrokeOff { at: "n2:1".into() }),
        driver::Input::Search(driver::SearchEvent::Refused { at: "n2:1".into() }),
        driver::Input::Search(driver::SearchEvent::Answered { at: "n2:1".into(), is_direct: true }),
        driver::Input::Search(driver::SearchEvent::Survey { is_running: true }),
        driver::Input::Search(driver::SearchEvent::Stalled),
        driver::Input::Search(driver::SearchEvent::NameTaken { holder: member(), addr: "n2:1".into(), by: member() }),
        driver::Input::Link(driver::LinkEvent::Unanswered { addr: "n2:1".into() }),
        request(driver::Request::Send { hub: hub(), to: to(), payload: "hi".into(), options: sending }),
        child(driver::ChildEvent::Room { free: 300 }),
        child(driver::ChildEvent::Belongings { attempt: 1, belongings }),
        driver::Input::Dropped { hub: hub(), id: spec("c").id, cause: driver::DropCause::Encoding, count: 300 },
        driver::Input::Dropped { hub: hub(), id: spec("c").id, cause: driver::DropCause::Watch, count: 1 },
        driver::Input::CutOff { hub: hub(), id: spec("c").id, callbacks: 1, tasks: 300 },
        driver::Input::Abandoned { hub: hub() },
        driver::Input::Account { hub: hub(), is_open: true },
        child(driver::ChildEvent::SnapshotPending { attempt: 1, is_busy: true }),
        request(driver::Request::Watch {
            hub: hub(),
            id: spec("c").id,
            from: process_hub_core::monitor::WatchFrom::Again(id),
        }),
        request(driver::Request::OpenHub(HubConfig::new(hub()).into(), accounting)),
        request(driver::Request::OpenHub(HubConfig::new(hub()).into(), trying)),
        tried(driver::Trial::Passed),
        tried(driver::Trial::Inconclusive),
        tried(driver::Trial::Undecodable { reason: "no field".into() }),
        tried(driver::Trial::Pending),
        tried(driver::Trial::CannotServe { reason: "panic".into(), state: "state".into(), belongings: None }),
        request(driver::Request::Send { hub: hub(), to: to(), payload: "hi".into(), options: from_callback }),
    ];
    let mut written = Vec::new();
    for input in &inputs {
        RecordedStep::open(Time::from_millis(5), input, &mut written).unwrap();
        RecordedStep::close(9, &mut written);
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/data/inputs.bin");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &written).unwrap();
    }
    assert_eq!(written, std::fs::read(path).unwrap());

    let mut rest = &written[..];
    for input in inputs {
        let (step, used) = RecordedStep::decode(rest).unwrap();
        assert_eq!((step.now, &step.input, step.effects), (Time::from_millis(5), &input, 9));
        // The deprecated interface decodes the input as an envelope (a wrapper for newer inputs), which converts back
        // to the original input.
        assert_eq!(driver::Input::from(Entry::decode(rest).unwrap().0.input), input);
        rest = &rest[used..];
    }
}

#[test]
fn an_oversized_newer_input_does_not_read_back() {
    let spec = spec("c").metadata(Metadata::new().with("tag", &"x".repeat(limits::METADATA)));
    let request = driver::Request::GetOrStart { hub: hub_id(), spec, timeout: Duration::ZERO };
    let mut bytes = Vec::new();
    RecordedStep::open(Time::ZERO, &driver::Input::Request { id: RequestId(1), request }, &mut bytes).unwrap();
    assert!(!RecordedStep::reads_back(&bytes));
}

#[test]
fn an_old_driver_limits_the_protocol() {
    let mut held = Node::new(NodeConfig::new(node("n1"), "n1:1"), Boot(1), 7).unwrap();
    assert!(Input::max_protocol(held.member().clone(), PROTOCOL + 1).is_err());

    let open = Input::Request { id: RequestId(1), request: Request::OpenHub(HubConfig::new(hub_id())) };
    for input in [Input::max_protocol(held.member().clone(), PROTOCOL - 1).unwrap(), open] {
        held.handle(Time::ZERO, input, &mut Effects::new());
    }
    assert_eq!(held.hub(&hub_id()).map(Hub::max_protocol), Some(PROTOCOL - 1));
}

#[test]
fn the_frozen_host_runs_like_the_current_one() {
    let bytes: Vec<u8> = (0..=255).cycle().step_by(7).take(2_000).collect();
    let mut old_draw = Draw::new(&bytes);
    let mut new_draw = Draw::new(&bytes);
    let mut old = Host::in_hub(old_draw.config(), &mut old_draw);
    let mut new = driver::testing::Host::in_hub(new_draw.config(), &mut new_draw);
    while old_draw.act(&mut old) {
        assert!(new_draw.act(&mut new));
        assert_eq!((old.fingerprint(), old.traffic.len()), (new.fingerprint(), new.traffic.len()));
    }
    assert!(!old.replies.is_empty());
}
