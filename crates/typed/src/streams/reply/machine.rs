//! The logic of both ends of a streamed reply, as state machines.

use bytes::Bytes;
use process_hub_core::Time;

use super::{PEER_SILENCE_TIMEOUT, StreamError};
use crate::child::codec::CodecError;
use crate::streams::follow::REFETCH_PERIOD;
use crate::streams::wire::{Address, Body, Part};

/// The child's end of a streamed reply.
#[derive(Debug)]
pub(in crate::streams) struct Sender {
    /// The address of the first port that asked for a part of the reply (`Body::Pull`). Any other port is answered with
    /// `Gone`.
    pub(super) receiver: Option<Address>,
    /// The most recently sent part, kept until it is acknowledged.
    unacked_part: Option<Part>,
    next_part: u64,
    /// Whether the receiver waits for part `next_part`.
    pub(in crate::streams) is_requested: bool,
    /// When the sender gives up on a silent receiver; `None` once the receiver has cancelled.
    pub(super) deadline: Option<Time>,
}

impl Sender {
    pub(in crate::streams) fn new(now: Time) -> Self {
        Self {
            receiver: None,
            unacked_part: None,
            next_part: 0,
            is_requested: false,
            deadline: Some(now + PEER_SILENCE_TIMEOUT),
        }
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

        self.deadline = Some(now + PEER_SILENCE_TIMEOUT);
        self.unacked_part.take_if(|part| part.number < next);
        match &self.unacked_part {
            _ if !has_room => Some(Body::Pending),
            Some(part) => (part.number == next).then(|| Body::Part(part.clone())),
            None => {
                (next == self.next_part && std::mem::replace(&mut self.is_requested, true)).then_some(Body::Pending)
            }
        }
    }

    /// Makes the part that the receiver waits for.
    pub(in crate::streams) fn part(&mut self, items: Vec<Bytes>, end: Option<Result<(), String>>) -> Body {
        let part = Part { number: self.next_part, items, end };
        self.next_part += 1;
        self.is_requested = false;
        Body::Part(self.unacked_part.insert(part).clone())
    }
}

/// The caller's end of a streamed reply.
#[derive(Debug)]
pub(in crate::streams) struct Receiver {
    next_part: u64,
    has_room: bool,
    pull_at: Time,
    received_at: Time,
    /// How the stream ended; `None` while it is still open.
    pub(in crate::streams) end: Option<Result<(), StreamError>>,
}

impl Receiver {
    pub(in crate::streams) fn new(now: Time) -> Self {
        Self {
            next_part: 0,
            has_room: false,
            pull_at: now + REFETCH_PERIOD,
            received_at: now,
            end: None,
        }
    }

    /// Records that the caller has room for one more part.
    pub(in crate::streams) fn make_room(&mut self, now: Time) {
        self.has_room = true;
        self.pull_at = now;
    }

    /// Handles a datagram. If it is the awaited part, returns its items; no further part is then accepted until
    /// `make_room` is called.
    pub(in crate::streams) fn receive(&mut self, now: Time, body: Body) -> Option<Vec<Bytes>> {
        self.received_at = now;
        match body {
            Body::Part(Part { number, items, end }) if number == self.next_part && self.has_room => {
                self.next_part += 1;
                self.has_room = false;
                self.end = end.map(|end| end.map_err(|text| CodecError::Encode(text).into()));
                return Some(items);
            }
            Body::Gone => self.end = Some(Err(StreamError::Gone)),
            Body::Moved => self.end = Some(Err(StreamError::Moved)),
            _ => {}
        }

        None
    }

    /// Returns the request for the next part (`Body::Pull`), if one is due. It is sent even while the caller has no
    /// room for a part, to keep the stream alive.
    pub(in crate::streams) fn tick(&mut self, now: Time) -> Option<Body> {
        if now.since(self.received_at) >= PEER_SILENCE_TIMEOUT {
            self.end.get_or_insert(Err(StreamError::Timeout));
        }

        if self.end.is_some() || now < self.pull_at {
            return None;
        }

        self.pull_at = now + REFETCH_PERIOD;
        Some(Body::Pull { next: self.next_part, has_room: self.has_room })
    }

    pub(super) fn deadline(&self) -> Time {
        self.pull_at
    }
}
