//! The subscribers of one feed that the child knows, as a state machine.
//!
//! Each of these *connections* claims a seat at the instance that the feed follows, and fetches a log of its own from
//! it. An event in that log names the published event that it follows, and is held until the feed has reached that one.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use process_hub_core::Time;

use super::follow::{Output, advance};
use super::logs::RETENTION;
use super::ring::{Admission, Chunk, Entry};
use super::wire::{Batch, Position, Request, SubscriberId, Topic, split_private};

#[derive(Debug)]
struct Connection {
    reader: u64,
    value: Bytes,
    /// How far the connection's log has been passed to the ring, and how far it has been received.
    released: Position,
    received: Position,
    /// The published event that the last received one follows.
    follows: u64,
    /// Whether the feed has had a gap since the connection's last fetch and its last event. A new arrival then needs no
    /// gap of its own.
    is_covered: bool,
}

#[derive(Debug)]
enum Held {
    Arrival,
    Gap,
    Event(Bytes),
    /// A gap of the feed stands for this entry.
    Skipped,
}

#[derive(Debug, Default)]
pub(super) struct Connections {
    /// The feed's port.
    port: u64,
    open: BTreeMap<SubscriberId, Connection>,
    /// The connections that have ended lately. A departure may have reached an instance after its snapshot, so each
    /// further instance gets it too.
    closed: VecDeque<(Time, SubscriberId)>,
    /// The epoch of the instance from which the connections fetch.
    source: Option<u64>,
    has_claimed: bool,
    /// By the number of the published event that each follows, and then in their order.
    held: BTreeMap<(u64, u64), (SubscriberId, Position, Held)>,
    held_so_far: u64,
}

impl Connections {
    pub(super) fn new(port: u64) -> Self {
        Self { port, ..Self::default() }
    }

    /// When the next ended connection may be forgotten.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.closed.front().map(|(at, _)| *at + RETENTION)
    }

    pub(super) fn expire(&mut self, now: Time) {
        while self.closed.pop_front_if(|(at, _)| *at + RETENTION <= now).is_some() {}
    }

    pub(super) fn connect(&mut self, id: SubscriberId, reader: u64, value: Bytes, requests: &mut Vec<Request>) {
        let start = Position::default();
        if let Some(epoch) = self.source {
            requests.push(Request::Fetch {
                port: self.port,
                topic: Topic::Subscriber { epoch, id },
                after: Some(start),
            });
            if self.has_claimed {
                requests.push(Request::Arrive { port: self.port, epoch, id, value: value.clone() });
            }
        }

        let connection = Connection { reader, value, released: start, received: start, follows: 0, is_covered: false };
        self.open.insert(id, connection);
    }

    pub(super) fn disconnect(&mut self, now: Time, id: SubscriberId, requests: &mut Vec<Request>) {
        self.open.remove(&id);
        self.closed.push_back((now, id));
        if let Some(epoch) = self.source {
            requests.push(Request::Depart { epoch, id });
            requests.push(Request::Forget { port: self.port, topic: Topic::Subscriber { epoch, id } });
        }
    }

    /// Stops fetching from the source. The next source has inherited the held events, or causes a gap.
    pub(super) fn leave(&mut self, requests: &mut Vec<Request>) {
        let Some(epoch) = self.source.take() else { return };
        self.has_claimed = false;
        self.held.clear();

        let topics = self.open.keys().map(|id| Topic::Subscriber { epoch, id: *id });
        requests.extend(topics.map(|topic| Request::Forget { port: self.port, topic }));
    }

    /// Begins to fetch from an instance. These requests must precede the feed's own fetch, or published events could
    /// overtake the inherited events of a connection.
    pub(super) fn follow(&mut self, epoch: u64, requests: &mut Vec<Request>) {
        self.source = Some(epoch);
        requests.extend(self.closed.iter().map(|(_, id)| Request::Depart { epoch, id: *id }));

        for (id, connection) in &mut self.open {
            connection.received = connection.released;
            connection.follows = 0;
            connection.is_covered = false;

            let topic = Topic::Subscriber { epoch, id: *id };
            requests.push(Request::Fetch { port: self.port, topic, after: Some(connection.released) });
        }
    }

    /// Claims the seats, once the feed has a position among the source's events. Any sooner, a subscriber could miss the
    /// events that follow its own arrival.
    pub(super) fn claim(&mut self, position: Position, requests: &mut Vec<Request>) {
        if self.source != Some(position.epoch) || std::mem::replace(&mut self.has_claimed, true) {
            return;
        }

        for (id, Connection { value, .. }) in &self.open {
            requests.push(Request::Arrive { port: self.port, epoch: position.epoch, id: *id, value: value.clone() });
        }
    }

    pub(super) fn refusal(&self, epoch: u64, id: SubscriberId, reason: String) -> Option<Entry> {
        let connection = self.open.get(&id)?;
        let has_arrived = connection.released != Position::default();
        let matters = self.source == Some(epoch) && !has_arrived;
        matters.then_some(Entry::Admission(connection.reader, Admission::Refused { epoch, reason }))
    }

    pub(super) fn receive(&mut self, epoch: u64, id: SubscriberId, batch: Batch) {
        let Some(connection) = self.open.get_mut(&id) else { return };
        if self.source != Some(epoch) {
            return;
        }

        let mut hold = |follows, position, held| {
            self.held_so_far += 1;
            self.held.insert((follows, self.held_so_far), (id, position, held));
        };
        if batch.before.epoch != connection.received.epoch {
            connection.received = Position { number: 0, ..batch.before };
            hold(connection.follows, connection.received, Held::Arrival);
        }

        let start = batch.before;
        let mut outputs = Vec::new();
        advance(&mut connection.received, batch, &mut outputs);
        for output in outputs {
            let Output::Events(before, events) = output else {
                hold(connection.follows, start, Held::Gap);
                continue;
            };

            for (nth, event) in (1..).zip(events) {
                let (follows, event) = split_private(event);
                connection.follows = connection.follows.max(follows);
                hold(connection.follows, before.plus(nth), Held::Event(event));
            }
        }
    }

    /// Notes that the feed goes on at `position` after a gap. That gap stands for the held events up to there: they follow
    /// published events that are lost, or the feed has had them when it last followed this instance.
    pub(super) fn note_gap(&mut self, position: Option<Position>) {
        for connection in self.open.values_mut() {
            connection.is_covered = true;
        }

        let Some(position) = position else { return };
        for (_, (_, _, held)) in self.held.range_mut(..=(position.number, u64::MAX)) {
            if let Held::Event(_) | Held::Gap = held {
                *held = Held::Skipped;
            }
        }
    }

    /// The number of the published event after which the next held event belongs, if the source has this epoch.
    pub(super) fn next_held(&self, epoch: u64) -> Option<u64> {
        let ((follows, _), _) = self.held.first_key_value()?;
        (self.source == Some(epoch)).then_some(*follows)
    }

    /// Passes on the held events that belong at `position` or before it.
    pub(super) fn release(&mut self, position: Position, entries: &mut Vec<Entry>) {
        while self.next_held(position.epoch).is_some_and(|follows| follows <= position.number)
            && let Some(((follows, _), (id, released, held))) = self.held.pop_first()
        {
            let Some(connection) = self.open.get_mut(&id) else { continue };
            let reader = connection.reader;
            let is_first = std::mem::replace(&mut connection.released, released) == Position::default();
            match held {
                Held::Arrival if is_first => entries.push(Entry::Admission(reader, Admission::Arrived)),
                Held::Arrival if connection.is_covered => {}
                Held::Skipped => {}
                Held::Arrival | Held::Gap => entries.push(Entry::Private(reader, Chunk::default())),
                Held::Event(event) => {
                    connection.is_covered = false;
                    let chunk = Chunk::new(Position { number: follows, ..position }, vec![event]);
                    entries.push(Entry::Private(reader, Chunk { is_private: true, ..chunk }));
                }
            }
        }
    }
}
