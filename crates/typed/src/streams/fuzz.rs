//! The body of the fuzz target `datagrams`. It is in this crate because the state machines are private.

#![allow(unreachable_pub, clippy::unwrap_used, reason = "compiled only for tests and fuzzing")]

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::id::{Boot, NodeId, Pid};

use super::feed::{Feed, FeedInput, FeedOutput};
use super::follow::{Follower, Input, InstanceFollower, StoredFollower};
use super::outlet::Outlet;
use super::reply::machine::{Receiver, Sender};
use super::ring::Entry;
use super::wire::{Address, Batch, Body, Datagram, Position, Push, SubscriberId, Topic};
use crate::child::codec;

/// The epoch of the publisher, and of the stored record.
pub(super) const STREAM_EPOCH: u64 = 7;

/// Decodes `bytes` as a list of datagrams, and passes all of them to each state machine that receives any. A datagram's
/// `to` is not needed for routing, so it selects the delay and the local event before it. Returns the list's length.
pub fn fuzz_datagrams(bytes: &[u8]) -> usize {
    let mut now = Time::ZERO;
    let mut arrivals = Vec::new();
    for datagram in codec::decode::<Vec<Datagram>>(bytes).unwrap_or_default() {
        assert_eq!(codec::decode::<Datagram>(&codec::encode_named(&datagram, 1 << 30).unwrap()).unwrap(), datagram);
        let Datagram { from, to, body } = datagram;
        now += Duration::from_millis([0, 1, 1_000, 10_000][(to / 4 % 4) as usize]);
        arrivals.push(Arrival { now, event: to % 4, from: Address { node: pid(0).node, port: from }, body });
    }

    publish(&arrivals);
    follow(StoredFollower::new(Topic::Instance(STREAM_EPOCH)), STREAM_EPOCH, &arrivals);
    follow(InstanceFollower::default(), Position::start_of(&pid(0)).epoch, &arrivals);
    send_reply(&arrivals);
    receive_reply(&arrivals);
    arrivals.len()
}

struct Arrival {
    now: Time,
    /// Selects one of four local events.
    event: u64,
    from: Address,
    body: Body,
}

fn pid(sequence: u64) -> Pid {
    Pid { node: NodeId::new("n1").unwrap(), boot: Boot(1), sequence }
}

fn payload(number: u64) -> Bytes {
    number.to_string().into()
}

/// The outlet sends each event under its own number, and no peer occupies it for ever.
fn publish(arrivals: &[Arrival]) {
    let mut outlet = Outlet::default();
    let mut sent = Vec::new();
    let mut published = 0;
    outlet.seats.open(STREAM_EPOCH);
    for Arrival { now, event, from, body } in arrivals {
        if *event == 0 {
            outlet.tick(*now);
        }
        for _ in 0..*event {
            published = outlet.logs.publish(*now, STREAM_EPOCH, Some(payload(published + 1)));
        }

        if let Body::Requests(frame) = body {
            outlet.receive(*now, &from.node, frame.clone());
        }
        outlet.flush(&mut sent);
    }

    for Batch { before, events, .. } in sent.into_iter().flat_map(|(_, datagram)| batches(datagram.body)) {
        assert_eq!(events, Vec::from_iter((1..=events.len()).map(|at| payload(before.plus(at).number))));
    }

    let end = arrivals.last().map_or(Time::ZERO, |last| last.now) + super::logs::RETENTION;
    for _ in 0..3 * super::session::MAX_SILENT_TICKS {
        outlet.tick(end);
    }
    assert!(outlet.is_empty());
}

/// The batches of published events in a datagram.
fn batches(body: Body) -> Vec<Batch> {
    let published = |push| if let Push::Batch { batch, .. } = push { Some(batch) } else { None };
    match body {
        Body::Pushes(frame) => frame.items.into_iter().filter_map(published).collect(),
        _ => Vec::new(),
    }
}

/// Subscribers get consecutive events or a gap, and the feed never spins. `epoch` replaces [`STREAM_EPOCH`] in batches,
/// because a fuzzer would not guess the epoch of an instance.
fn follow(follower: impl Follower, stream_epoch: u64, arrivals: &[Arrival]) {
    let mut feed = Feed::new(0, Box::new(follower));
    let mut output = FeedOutput::default();
    let connect = FeedInput::Connect { id: SubscriberId(0), reader: 0, value: Bytes::new() };
    feed.step(Time::ZERO, connect, &mut output);

    for Arrival { now, event, from, body } in arrivals {
        let mut inputs = vec![FeedInput::Follower(match event {
            0 => Input::Located(Some(pid(0))),
            1 => Input::Located((from.port > 0).then(|| pid(from.port))),
            2 => Input::Checked(Some(Position { epoch: stream_epoch, number: from.port })),
            _ => Input::Tick,
        })];

        for mut batch in batches(body.clone()) {
            batch.before.epoch ^= STREAM_EPOCH ^ stream_epoch;
            inputs.push(FeedInput::Follower(Input::Batch(batch)));
        }
        match body.clone() {
            Body::Reset { .. } => inputs.push(FeedInput::Reset),
            Body::Pushes(frame) => inputs.extend(frame.items.into_iter().filter_map(|push| match push {
                Push::Private { id, batch, .. } => Some(FeedInput::Private { epoch: stream_epoch, id, batch }),
                _ => None,
            })),
            _ => {}
        }

        for input in inputs {
            feed.step(*now, input, &mut output);
            assert!(feed.deadline().is_none_or(|at| at > *now));
        }
    }

    let mut next = None;
    for entry in output.entries {
        let Entry::Shared(chunk) = entry else { continue };
        if chunk.events.is_empty() {
            next = None;
        } else {
            assert_eq!(next.replace(chunk.before.plus(chunk.events.len())).unwrap_or(chunk.before), chunk.before);
        }
    }
}

/// Only the first caller gets parts, and only the part that it asks for.
fn send_reply(arrivals: &[Arrival]) {
    let mut sender = Sender::new(Time::ZERO);
    let mut made = 0;
    for Arrival { now, from, body, .. } in arrivals {
        let mut answer = sender.receive(*now, from, body);
        if sender.is_requested {
            answer = Some(sender.part(vec![payload(made)], None));
            made += 1;
        }

        if let Some(Body::Part(part)) = answer {
            assert_eq!((from, body), (&arrivals[0].from, &Body::Pull { next: part.number, has_room: true }));
            assert_eq!(part.items, [payload(part.number)]);
        }
    }
}

/// The caller gets each part once, in order, and only when it has room.
fn receive_reply(arrivals: &[Arrival]) {
    let mut receiver = Receiver::new(Time::ZERO);
    let mut next = 0;
    let mut has_room = false;
    for Arrival { now, event, body, .. } in arrivals {
        if *event == 0 {
            receiver.make_room(*now);
            has_room = true;
        }
        assert!(receiver.tick(*now).is_none_or(|pull| pull == Body::Pull { next, has_room }));

        if receiver.end.is_none()
            && let Some(items) = receiver.receive(*now, body.clone())
        {
            assert!(has_room && matches!(body, Body::Part(part) if part.number == next && part.items == items));
            next += 1;
            has_room = false;
        }
    }
}
