//! A feed gets one child's events to the subscribers on this node, as a state machine. It turns the wishes of its
//! follower into the requests of a session, and the answers into entries for its ring.

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::id::{NodeId, Pid};

use super::connections::Connections;
use super::follow::{Cursor, Follower, Input, Output};
use super::ring::{Chunk, Entry};
use super::wire::{Batch, Position, Request, SubscriberId, Topic};

#[derive(Debug)]
pub(super) enum FeedInput {
    Follower(Input),
    /// The session with the source's node has ended, and that node has forgotten the feed.
    Reset,
    Private {
        epoch: u64,
        id: SubscriberId,
        batch: Batch,
    },
    Refusal {
        epoch: u64,
        id: SubscriberId,
        reason: String,
    },
    Connect {
        id: SubscriberId,
        reader: u64,
        value: Bytes,
    },
    Disconnect(SubscriberId),
}

#[derive(Debug, Default)]
pub(super) struct FeedOutput {
    pub(super) requests: Vec<(NodeId, Request)>,
    pub(super) entries: Vec<Entry>,
    /// Whether to read the child's position from the store.
    pub(super) wants_check: bool,
}

/// The log that a feed fetches.
#[derive(Debug)]
struct Source {
    pid: Pid,
    topic: Topic,
    fetch: Fetch,
}

/// What the source's node does for the feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fetch {
    /// Nothing certain. The follower repeats its fetch.
    Lapsed,
    /// It sends the events after this position as soon as it has any.
    Open(Option<Position>),
}

pub(super) struct Feed {
    port: u64,
    follower: Box<dyn Follower>,
    source: Option<Source>,
    connections: Connections,
}

impl Feed {
    pub(super) fn new(port: u64, follower: Box<dyn Follower>) -> Self {
        Self { port, follower, source: None, connections: Connections::new(port) }
    }

    pub(super) fn cursor(&self) -> Option<&Cursor> {
        self.follower.cursor()
    }

    pub(super) fn source(&self) -> Option<&Pid> {
        self.follower.source()
    }

    /// The feed's cursor, if it reads the child's current instance. Two feeds that agree in it are interchangeable.
    pub(super) fn settled_cursor(&self) -> Option<&Cursor> {
        self.cursor().filter(|_| self.follower.is_settled())
    }

    /// Whether a further instance may need to learn of a departure.
    pub(super) fn owes_departures(&self) -> bool {
        self.connections.deadline().is_some()
    }

    /// When the feed next needs an `Input::Tick`. A feed at rest needs none.
    pub(super) fn deadline(&self) -> Option<Time> {
        let has_lapsed = self.source.as_ref().is_some_and(|source| source.fetch == Fetch::Lapsed);
        let refetch_at = has_lapsed.then(|| self.follower.refetch_at()).flatten();
        [self.follower.deadline(), refetch_at, self.connections.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn step(&mut self, now: Time, input: FeedInput, output: &mut FeedOutput) {
        let mut requests = Vec::new();
        let input = self.apply(now, input, &mut requests, output);
        self.send(requests, output);
        self.connections.expire(now);

        let mut wishes = Vec::new();
        self.follower.step(now, input, &mut wishes);

        let mut has_gap = false;
        let mut fetch = None;
        for wish in wishes {
            match wish {
                Output::Fetch(pid, topic, after) => fetch = Some((pid, topic, after)),
                Output::Check => output.wants_check = true,
                // The first of two gaps may be the ring's beginning, which no reader gets.
                Output::Gap if has_gap => output.entries.push(Entry::Shared(Chunk::default())),
                Output::Gap => has_gap = true,
                Output::Events(before, events) => {
                    self.reach(Some(before), std::mem::take(&mut has_gap), &mut output.entries);
                    self.pass_events(before, events, &mut output.entries);
                }
            }
        }
        let position = self.cursor().map(|(_, position)| *position);
        self.reach(position, has_gap, &mut output.entries);

        if self.source.as_ref().map(|source| &source.pid) != self.follower.source() {
            self.leave(output);
        }
        if let Some((pid, topic, after)) = fetch {
            self.fetch(pid, topic, after, output);
        }
        if let Some(position) = position {
            let mut requests = Vec::new();
            self.connections.claim(position, &mut requests);
            self.send(requests, output);
        }
    }

    /// Returns the follower's share of the input.
    fn apply(&mut self, now: Time, input: FeedInput, requests: &mut Vec<Request>, output: &mut FeedOutput) -> Input {
        match input {
            FeedInput::Follower(input) => {
                if let (Input::Batch(batch), Some(source)) = (&input, &mut self.source) {
                    source.fetch = match source.fetch {
                        Fetch::Open(after) if batch.keeps_standing(after) => Fetch::Open(Some(batch.after())),
                        _ => Fetch::Lapsed,
                    };
                }
                return input;
            }
            FeedInput::Reset => {
                // Nothing needs to be taken back.
                self.leave(&mut FeedOutput::default());
                return Input::Refetch;
            }
            FeedInput::Private { epoch, id, batch } => self.connections.receive(epoch, id, batch),
            FeedInput::Refusal { epoch, id, reason } => {
                output.entries.extend(self.connections.refusal(epoch, id, reason));
            }
            FeedInput::Connect { id, reader, value } => self.connections.connect(id, reader, value, requests),
            FeedInput::Disconnect(id) => self.connections.disconnect(now, id, requests),
        }

        Input::Tick
    }

    /// Adds all that lies before the event after `position`: a gap, or the held events.
    fn reach(&mut self, position: Option<Position>, has_gap: bool, entries: &mut Vec<Entry>) {
        if has_gap {
            self.connections.note_gap(position);
            entries.push(Entry::Shared(Chunk::default()));
        }

        if let Some(position) = position {
            self.connections.release(position, entries);
        }
    }

    /// Adds published events, and the held events that belong between them.
    fn pass_events(&mut self, mut before: Position, events: Vec<Bytes>, entries: &mut Vec<Entry>) {
        let mut events = events.into_iter();
        while events.len() > 0 {
            let until_held = self.connections.next_held(before.epoch).map(|follows| follows - before.number);
            let count = until_held.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
            let chunk = Chunk::new(before, events.by_ref().take(count).collect());

            before = before.plus(chunk.events.len());
            entries.push(Entry::Shared(chunk));
            self.connections.release(before, entries);
        }
    }

    fn fetch(&mut self, pid: Pid, topic: Topic, after: Option<Position>, output: &mut FeedOutput) {
        let fetch = Fetch::Open(after);
        if self.source.as_ref().is_some_and(|source| source.fetch == fetch) {
            return;
        }

        let mut requests = Vec::new();
        if let (None, Topic::Instance(epoch)) = (&self.source, &topic) {
            self.connections.follow(*epoch, &mut requests);
        }
        requests.push(Request::Fetch { port: self.port, topic: topic.clone(), after });

        self.source = Some(Source { pid, topic, fetch });
        self.send(requests, output);
    }

    /// Takes back all that the feed has asked of its source.
    pub(super) fn leave(&mut self, output: &mut FeedOutput) {
        let Some(source) = &self.source else { return };
        let mut requests = vec![Request::Forget { port: self.port, topic: source.topic.clone() }];
        self.connections.leave(&mut requests);

        self.send(requests, output);
        self.source = None;
    }

    fn send(&self, requests: Vec<Request>, output: &mut FeedOutput) {
        let Some(source) = &self.source else { return };
        for request in requests {
            output.requests.push((source.pid.node.clone(), request));
        }
    }
}
