use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use process_hub_core::id::{Boot, NodeId, Pid};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::feed::{Feed, FeedInput, FeedOutput};
use super::follow::{Follower, Input, InstanceFollower, Output, StoredFollower};
use super::fuzz::{STREAM_EPOCH, fuzz_datagrams};
use super::logs::{CAPACITY, Logs, RETENTION};
use super::ring::{Chunk, Entry, Ring};
use super::wire::{Batch, Body, Datagram, Frame, LOGS_PORT, Part, Push, Request, Topic, join_private};
use super::*;

fn node() -> NodeId {
    NodeId::new("n1").unwrap()
}

fn pid(sequence: u64) -> Pid {
    Pid { node: node(), boot: Boot(1), sequence }
}

fn at(epoch: u64, number: u64) -> Position {
    Position { epoch, number }
}

fn events(count: usize) -> Vec<Bytes> {
    vec![Bytes::from("e"); count]
}

fn batch(before: Position, count: usize) -> Input {
    Input::Batch(Batch { before, events: events(count), ..Batch::default() })
}

fn first_frame<T>(session: u64, items: Vec<T>) -> Frame<T> {
    Frame { session, number: 0, received: 0, items }
}

fn room() -> Topic {
    Topic::Stored { kind: "room".into(), id: ChildId::new("r").unwrap() }
}

/// Runs one step of the follower, and returns only the outputs that subscribers see.
fn step(follower: &mut impl Follower, millis: u64, input: Input) -> Vec<Output> {
    let mut outputs = Vec::new();
    follower.step(Time::from_millis(millis), input, &mut outputs);
    let deadlines = [follower.deadline(), follower.refetch_at()];
    assert!(deadlines.iter().flatten().all(|at| *at > Time::from_millis(millis)), "no work is left over");
    outputs.retain(|output| matches!(output, Output::Gap | Output::Events(..)));
    outputs
}

fn stored_at(position: Position) -> StoredFollower {
    let mut follower = StoredFollower::new(room());
    assert_eq!(step(&mut follower, 0, Input::Located(Some(pid(1)))), []);
    assert_eq!(step(&mut follower, 1, Input::Checked(Some(position))), [Output::Gap]);
    follower
}

#[test]
fn repeats_are_dropped_and_holes_become_gaps() {
    let follower = &mut stored_at(at(7, 2));
    assert_eq!(step(follower, 2, batch(at(7, 0), 4)), [Output::Events(at(7, 2), events(2))]);
    assert_eq!(step(follower, 3, batch(at(7, 2), 2)), []);
    assert_eq!(step(follower, 4, batch(at(7, 5), 1)), [Output::Gap, Output::Events(at(7, 5), events(1))]);
    assert_eq!(step(follower, 5, batch(at(8, 6), 1)), [], "only the store changes the epoch");
}

#[test]
fn stored_events_that_never_arrive_become_a_gap() {
    let follower = &mut stored_at(at(7, 2));
    assert_eq!(step(follower, 10_000, Input::Tick), []);
    assert_eq!(step(follower, 10_001, Input::Checked(Some(at(7, 4)))), []);
    assert_eq!(step(follower, 11_000, batch(at(7, 2), 1)), [Output::Events(at(7, 2), events(1))]);
    assert_eq!(step(follower, 13_999, Input::Tick), []);
    assert_eq!(step(follower, 14_000, Input::Tick), [Output::Gap]);
}

#[test]
fn a_replaced_record_is_a_gap_but_the_first_events_are_not() {
    for (from, millis, stored, gaps) in [
        (at(0, 0), 10_000, at(7, 1), 0),
        (at(0, 0), 60_000, at(7, 1), 1),
        (at(7, 5), 10_000, at(7, 4), 1),
        (at(7, 5), 10_000, at(8, 9), 1),
        (at(7, 5), 10_000, at(0, 0), 1),
    ] {
        let follower = &mut stored_at(from);
        step(follower, millis, Input::Tick);
        assert_eq!(step(follower, millis + 1, Input::Checked(Some(stored))).len(), gaps, "{from:?} to {stored:?}");
    }
}

#[test]
fn the_first_events_arrive_even_if_the_store_reports_them_before_their_node() {
    let mut logs = Logs::default();
    let follower = &mut stored_at(at(0, 0));
    assert_eq!(logs.answer(&room(), Some(at(0, 0))), None);

    step(follower, 10_000, Input::Tick);
    logs.append(Time::ZERO, room(), at(7, 0), events(2));
    assert_eq!(step(follower, 10_001, Input::Checked(Some(at(7, 2)))), []);
    let answer = logs.answer(&room(), Some(at(0, 0))).unwrap();
    assert_eq!(step(follower, 10_002, Input::Batch(answer)), [Output::Events(at(7, 0), events(2))]);
}

#[test]
fn a_late_batch_repeats_nothing_after_a_return_to_an_instance() {
    let follower = &mut InstanceFollower::default();
    let start = Position::start_of(&pid(1));
    step(follower, 0, Input::Located(Some(pid(1))));
    assert_eq!(step(follower, 1, batch(start, 2)), [Output::Gap, Output::Events(start, events(2))]);

    step(follower, 2, Input::Located(Some(pid(2))));
    step(follower, 2_000, Input::Tick);
    assert_eq!(step(follower, 2_000, batch(Position::start_of(&pid(2)), 0)), [Output::Gap]);

    step(follower, 2_001, Input::Located(Some(pid(1))));
    step(follower, 4_000, Input::Tick);
    assert_eq!(step(follower, 4_001, batch(start, 2)), [Output::Gap]);
}

#[test]
fn a_return_to_an_instance_repeats_no_event_for_one_subscriber() {
    let mut feed = Feed::new(0, Box::new(InstanceFollower::default()));
    let mut output = FeedOutput::default();
    let mut feed_with = |seconds: u64, input| feed.step(Time::from_millis(seconds * 1_000), input, &mut output);
    let id = SubscriberId(0);
    let welcome = |instance: Position, arrival: u64| {
        let batch = Batch { before: at(arrival, 0), events: vec![join_private(0, b"e")], ..Batch::default() };
        FeedInput::Private { epoch: instance.epoch, id, batch }
    };

    feed_with(0, FeedInput::Connect { id, reader: 0, value: Bytes::new() });
    for (seconds, sequence, former_arrival, arrival) in [(0, 1, None, 10), (3, 2, None, 20), (6, 1, Some(10), 30)] {
        let start = Position::start_of(&pid(sequence));
        feed_with(seconds, FeedInput::Follower(Input::Located(Some(pid(sequence)))));
        feed_with(seconds + 2, FeedInput::Follower(Input::Tick));
        if let Some(former) = former_arrival {
            feed_with(seconds + 2, welcome(start, former));
        }
        feed_with(seconds + 2, FeedInput::Follower(batch(start, 0)));
        feed_with(seconds + 2, welcome(start, arrival));
    }

    let sizes = output.entries.iter().filter_map(|entry| match entry {
        Entry::Shared(chunk) | Entry::Private(_, chunk) => Some(chunk.events.len()),
        Entry::Admission(..) => None,
    });
    assert_eq!(Vec::from_iter(sizes), [0, 1, 0, 1, 0, 1], "each arrival brings one gap and one event");
}

#[test]
fn only_a_waiting_caller_makes_a_subscription_begin_before_its_child() {
    let start = Position::start_of(&pid(1));
    for (input, early) in [(Input::Tick, vec![]), (Input::Hurry, vec![Output::Gap])] {
        let follower = &mut InstanceFollower::default();
        assert_eq!(step(follower, 0, Input::Awaited), []);
        assert_eq!(step(follower, 1, input), early);

        step(follower, 2, Input::Located(Some(pid(1))));
        assert_eq!(step(follower, 3, batch(start, 0)), [Output::Gap]);
        assert_eq!(step(follower, 4, Input::Hurry), []);
        assert_eq!(step(follower, 5, Input::Awaited), [], "a late caller must not turn a move into a gap");
    }
}

#[test]
fn a_slow_answer_to_the_first_fetch_causes_no_second_gap() {
    let follower = &mut InstanceFollower::default();
    let start = Position::start_of(&pid(1));
    step(follower, 0, Input::Located(Some(pid(1))));
    step(follower, 2_000, Input::Tick);

    assert_eq!(step(follower, 2_100, batch(start, 0)), [Output::Gap]);
    assert_eq!(step(follower, 2_101, batch(start.plus(2), 0)), [], "this batch answers the repeated fetch");
    assert_eq!(step(follower, 2_200, batch(start, 2)), [Output::Events(start, events(2))]);
    assert_eq!(step(follower, 20_000, batch(start.plus(3), 0)), [Output::Gap], "an event has expired");
}

#[test]
fn a_later_instance_continues_only_the_events_that_it_has_inherited() {
    let mut logs = Logs::default();
    let [first, lost, second, third] = [1, 2, 3, 4].map(|sequence| Position::start_of(&pid(sequence)).epoch);
    for (old, new) in [(first, lost), (first, second), (second, third)] {
        logs.publish(Time::ZERO, old, Some("e".into()));
        let history = logs.hand_over(old);
        logs.inherit(Time::ZERO, new, history);
    }

    for (sequence, position, expected) in [
        (1, at(first, 0), vec![Output::Events(at(third, 0), events(3))]),
        (3, at(second, 3), vec![]),
        (1, at(first, 3), vec![Output::Gap]),
        (2, at(lost, 2), vec![Output::Gap]),
    ] {
        // The node of the earlier instance has left, and never answers.
        let follower = &mut InstanceFollower::resume(Some((pid(sequence), position)));
        assert_eq!(step(follower, 0, Input::Awaited), []);
        assert_eq!(step(follower, 20_000, Input::Tick), []);
        assert_eq!(step(follower, 20_001, Input::Located(Some(pid(4)))), []);

        let answer = logs.answer(&Topic::Instance(third), Some(position)).unwrap();
        assert_eq!(step(follower, 20_002, Input::Batch(answer.clone())), expected);
        assert_eq!(step(follower, 20_003, Input::Batch(answer)), []);
    }
}

#[test]
fn withheld_events_are_bounded_and_go_out_only_on_release() {
    for (count, before, sent) in [(2, 1, 2), (CAPACITY + 5, 6, 1_024)] {
        let mut logs = Logs::default();
        logs.publish(Time::ZERO, 7, Some("e".into()));

        logs.withhold(7);
        for number in 2..2 + count as u64 {
            assert_eq!(logs.publish(Time::ZERO, 7, Some("e".into())), number);
        }
        assert_eq!(logs.answer(&Topic::Instance(7), Some(at(7, 1))), None);

        logs.release(Time::ZERO, 7);
        let batch = logs.answer(&Topic::Instance(7), Some(at(7, 1))).unwrap();
        assert_eq!((batch.before, batch.events.len()), (at(7, before), sent));
    }
}

#[test]
fn a_follower_waits_longer_for_an_instance_if_it_has_the_last_events() {
    for (is_last, gap_at) in [(false, 30_000), (true, 900_000)] {
        let start = Position::start_of(&pid(1));
        let follower = &mut InstanceFollower::resume(Some((pid(1), start)));
        step(follower, 0, Input::Awaited);
        step(follower, 1, Input::Batch(Batch { before: start, is_last, ..Batch::default() }));

        assert_eq!(step(follower, gap_at - 1, Input::Tick), []);
        assert_eq!(step(follower, gap_at, Input::Tick), [Output::Gap]);
    }
}

#[test]
fn logs_are_bounded_and_forget_idle_children() {
    let mut logs = Logs::default();
    for _ in 0..2 * CAPACITY {
        _ = logs.publish(Time::ZERO, 7, Some("e".into()));
    }

    let oldest = logs.answer(&Topic::Instance(7), Some(at(7, 0))).unwrap();
    assert_eq!((oldest.before, oldest.events.len()), (at(7, CAPACITY as u64), 1_024));
    assert_eq!(logs.answer(&room(), Some(at(0, 0))), None);

    logs.sweep(Time::ZERO + RETENTION);
    assert!(logs.is_empty());
    let late = logs.answer(&Topic::Instance(7), Some(at(7, 0))).unwrap();
    assert_eq!((late.before, late.events.len()), (at(7, 2 * CAPACITY as u64), 0));
}

#[test]
fn large_logs_make_room_for_a_small_one() {
    let mut logs = Logs::default();
    let large = Bytes::from(vec![0; 240_000]);
    for round in 0..50 {
        for epoch in 100..400 {
            _ = logs.publish(Time::ZERO, epoch, Some(large.clone()));
        }
        assert_eq!(logs.publish(Time::ZERO, 7, Some("e".into())), round + 1);
    }

    let batch = logs.answer(&Topic::Instance(7), Some(at(7, 0))).unwrap();
    assert_eq!((batch.before, batch.events.len()), (at(7, 0), 50));
}

#[test]
fn the_ring_frees_a_chunk_when_its_last_reader_has_read_it_or_gone() {
    let ring = Ring::new(1, PumpHandle::new());
    let cx = Context::from_waker(Waker::noop());
    let mut first = ring.reader();
    let second = ring.reader();

    ring.add([Chunk::default(), Chunk::new(at(7, 0), events(1))].map(Entry::Shared), None);
    let Poll::Ready(Some(chunk)) = first.poll_next(&cx) else { panic!("no chunk") };
    assert_eq!((chunk.events.len(), Arc::strong_count(&chunk)), (1, 2));

    drop(second);
    assert_eq!(Arc::strong_count(&chunk), 1);
}

#[test]
fn datagrams_keep_their_bytes() {
    let fetches = vec![
        Request::Fetch { port: 9, topic: room(), after: Some(at(7, 2)) },
        Request::Fetch { port: 9, topic: Topic::Instance(Position::start_of(&pid(1)).epoch), after: None },
    ];
    let last = Batch { before: at(7, 2), events: events(2), is_last: true, ..Batch::default() };
    let bodies = [
        Body::Requests(first_frame(1, fetches)),
        Body::Pushes(first_frame(1, vec![Push::Batch { port: 9, batch: last }])),
        Body::Pull { next: 3, has_room: true },
        Body::Part(Part { number: 3, items: events(1), end: Some(Err("why".to_owned())) }),
        Body::Pending,
        Body::Cancel,
        Body::Gone,
    ];

    let datagrams = bodies.map(|body| Datagram { from: u64::MAX, to: LOGS_PORT, body });
    let path = "tests/fixtures/datagrams.bin";
    let bytes = crate::layer::encode(&datagrams, MAX_EVENT).unwrap();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &bytes).unwrap();
    }
    assert_eq!(std::fs::read(path).unwrap(), bytes);
    assert_eq!(crate::layer::decode::<[Datagram; 7]>(&bytes).unwrap(), datagrams);
}

#[test]
fn the_frames_of_a_session_keep_their_bytes() {
    let id = SubscriberId(5);
    let batch = Batch { before: at(7, 2), events: events(2), ..Batch::default() };
    let requests = vec![
        Request::Fetch { port: 9, topic: Topic::Subscriber { epoch: 7, id }, after: Some(at(7, 2)) },
        Request::Forget { port: 9, topic: Topic::Instance(7) },
        Request::Arrive { port: 9, epoch: 7, id, value: "v".into() },
        Request::Depart { epoch: 7, id },
    ];
    let pushes = vec![
        Push::Batch { port: 9, batch: batch.clone() },
        Push::Private {
            port: 9,
            epoch: 7,
            id,
            batch: Batch { events: vec![join_private(3, b"e")], ..batch },
        },
        Push::Refusal { port: 9, epoch: 7, id, reason: "why".to_owned() },
    ];
    let bodies = [
        Body::Requests(Frame { session: 1, number: 2, received: 3, items: requests }),
        Body::Pushes(Frame { session: 1, number: 3, received: 3, items: pushes }),
        Body::Reset { session: 1 },
    ];

    let datagrams = bodies.map(|body| Datagram { from: LOGS_PORT, to: LOGS_PORT, body });
    let path = "tests/fixtures/frames.bin";
    let bytes = crate::layer::encode(&datagrams, MAX_EVENT).unwrap();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &bytes).unwrap();
    }
    assert_eq!(std::fs::read(path).unwrap(), bytes);
    assert_eq!(crate::layer::decode::<[Datagram; 3]>(&bytes).unwrap(), datagrams);
}

fn datagram() -> impl Strategy<Value = Datagram> {
    let epoch = select(&[STREAM_EPOCH, STREAM_EPOCH, 0]);
    let number = select(&[0, 0, 1, 1, 2, 3, 5, u64::MAX - 1, u64::MAX]);
    let body = (0..48, epoch, number, 0..4_usize, prop::bool::weighted(0.2));
    let body = body.prop_map(|(kind, epoch, number, count, rare)| match kind {
        0..6 => {
            let after = (!rare).then_some(at(epoch, number));
            Body::Requests(first_frame(epoch, vec![Request::Fetch { port: 0, topic: Topic::Instance(epoch), after }]))
        }
        6..16 => {
            let batch = Batch {
                before: at(epoch, number),
                events: events(count),
                is_last: rare,
                ..Batch::default()
            };
            Body::Pushes(first_frame(epoch, vec![Push::Batch { port: 0, batch }]))
        }
        16..22 => Body::Pull { next: number, has_room: !rare },
        22..28 => Body::Part(Part { number, items: events(count), end: rare.then_some(Ok(())) }),
        28 => Body::Requests(first_frame(epoch, vec![Request::Fetch { port: 0, topic: room(), after: None }])),
        29 => Body::Pending,
        30 => Body::Cancel,
        31 => Body::Gone,
        32 => Body::Reset { session: epoch },
        33..40 => {
            let id = SubscriberId(0);
            let requests = [
                Request::Fetch { port: 0, topic: Topic::Instance(epoch), after: Some(at(epoch, number)) },
                Request::Arrive { port: 0, epoch, id, value: Bytes::new() },
                Request::Fetch { port: 0, topic: Topic::Subscriber { epoch, id }, after: None },
            ];
            Body::Requests(Frame {
                session: epoch,
                number: rare.into(),
                received: 0,
                items: requests[..count].into(),
            })
        }
        _ => {
            let events = (0..count as u64).map(|follows| join_private(follows ^ number, b"e")).collect();
            let batch = Batch { before: at(epoch, number), events, ..Batch::default() };
            let push = Push::Private { port: 0, epoch, id: SubscriberId(0), batch };
            Body::Pushes(first_frame(epoch, vec![push]))
        }
    });

    (0..2_u64, 0..16_u64, body).prop_map(|(from, to, body)| Datagram { from, to, body })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn any_datagrams_keep_streams_in_order(datagrams in prop::collection::vec(datagram(), 0..40), at: Index, byte: u8) {
        let mut bytes = crate::layer::encode(&datagrams, MAX_EVENT).unwrap().to_vec();
        prop_assert_eq!(fuzz_datagrams(&bytes), datagrams.len());
        *at.get_mut(&mut bytes) = byte;
        fuzz_datagrams(&bytes);
    }
}
