//! The logic of both ends of a streamed reply, as state machines.

use bytes::Bytes;
use process_hub_core::Time;

use super::{SILENCE, StreamError};
use crate::codec::CodecError;
use crate::streams::follow::REPEAT;
use crate::streams::wire::{Address, Body, Part};

/// The child's end of a streamed reply.
#[derive(Debug)]
pub(in crate::streams) struct Sender {
    /// The address of the first port that asked for a part of the reply (`Body::Pull`). Any other port is answered with
    /// `Gone`.
    pub(super) receiver: Option<Address>,
    /// The most recently sent part, kept until it is acknowledged.
    sent: Option<Part>,
    next: u64,
    /// Whether the receiver waits for part `next`.
    pub(in crate::streams) is_wanted: bool,
    /// When the sender gives up on a silent receiver; `None` once the receiver has cancelled.
    pub(super) deadline: Option<Time>,
}

impl Sender {
    pub(in crate::streams) fn new(now: Time) -> Self {
        Self { receiver: None, sent: None, next: 0, is_wanted: false, deadline: Some(now + SILENCE) }
    }

    /// Handles a datagram, and returns the answer.
    pub(in crate::streams) fn receive(&mut self, now: Time, from: &Address, body: &Body) -> Option<Body> {
        if self.receiver.get_or_insert_with(|| from.clone()) != from {
            return Some(Body::Gone);
        }
        let Body::Pull { next, has_room } = *body else {
            self.deadline = None;
            return None;
        };
        self.deadline = Some(now + SILENCE);
        self.sent.take_if(|part| part.number < next);
        match &self.sent {
            _ if !has_room => Some(Body::Pending),
            Some(part) => (part.number == next).then(|| Body::Part(part.clone())),
            None => (next == self.next && std::mem::replace(&mut self.is_wanted, true)).then_some(Body::Pending),
        }
    }

    /// Makes the part that the receiver waits for.
    pub(in crate::streams) fn part(&mut self, items: Vec<Bytes>, end: Option<Result<(), String>>) -> Body {
        let part = Part { number: self.next, items, end };
        (self.next, self.is_wanted) = (self.next + 1, false);
        Body::Part(self.sent.insert(part).clone())
    }
}

/// The caller's end of a streamed reply.
#[derive(Debug)]
pub(in crate::streams) struct Receiver {
    next: u64,
    has_room: bool,
    pull_at: Time,
    heard_at: Time,
    /// How the stream ended; `None` while it is still open.
    pub(in crate::streams) end: Option<Result<(), StreamError>>,
}

impl Receiver {
    pub(in crate::streams) fn new(now: Time) -> Self {
        Self { next: 0, has_room: false, pull_at: now + REPEAT, heard_at: now, end: None }
    }

    /// Records that the caller has room for one more part.
    pub(in crate::streams) fn make_room(&mut self, now: Time) {
        (self.has_room, self.pull_at) = (true, now);
    }

    /// Handles a datagram. If it is the awaited part, returns its items; no further part is then accepted until
    /// `make_room` is called.
    pub(in crate::streams) fn receive(&mut self, now: Time, body: Body) -> Option<Vec<Bytes>> {
        self.heard_at = now;
        match body {
            Body::Part(Part { number, items, end }) if number == self.next && self.has_room => {
                (self.next, self.has_room) = (self.next + 1, false);
                self.end = end.map(|end| end.map_err(|text| CodecError::Encode(text).into()));
                return Some(items);
            }
            Body::Gone => self.end = Some(Err(StreamError::Gone)),
            _ => {}
        }
        None
    }

    /// Returns the request for the next part (`Body::Pull`), if one is due. It is sent even while the caller has no
    /// room for a part, to keep the stream alive.
    pub(in crate::streams) fn tick(&mut self, now: Time) -> Option<Body> {
        if now.since(self.heard_at) >= SILENCE {
            self.end.get_or_insert(Err(StreamError::Timeout));
        }
        (self.end.is_none() && self.pull_at <= now).then(|| {
            self.pull_at = now + REPEAT;
            Body::Pull { next: self.next, has_room: self.has_room }
        })
    }

    pub(super) fn deadline(&self) -> Time {
        self.pull_at
    }
}
