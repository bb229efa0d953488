//! The buffer from which all of this node's subscribers to one child read. It never waits for a reader. A reader that
//! falls behind by more than the capacity gets a gap (a notice that it has missed events).

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::follow::Cursor;
use super::lock;
use super::logs::{CAPACITY, CAPACITY_BYTES};
use super::pump::{Mail, PumpHandle};
use super::wire::{Position, SubscriberId};
use crate::child::codec::{self, CodecError};

/// A batch of events. A chunk without events stands for a gap: subscribers may have missed some events.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    pub(super) before: Position,
    pub(super) events: Vec<Event>,
    /// Whether the events are for one subscriber. They then take no numbers.
    pub(super) is_private: bool,
}

#[derive(Debug)]
pub(super) struct Event {
    pub(super) bytes: Bytes,
    /// The first reader decodes the event, and all readers share the result.
    decoded: OnceLock<Arc<dyn Any + Send + Sync>>,
}

impl Event {
    pub(super) fn decode<E: DeserializeOwned + Send + Sync + 'static>(&self) -> Result<Arc<E>, CodecError> {
        if let Some(decoded) = self.decoded.get().and_then(|decoded| decoded.clone().downcast().ok()) {
            return Ok(decoded);
        }

        let decoded = Arc::new(codec::decode::<E>(&self.bytes)?);
        self.decoded.get_or_init(|| decoded.clone());
        Ok(decoded)
    }
}

impl Chunk {
    pub(super) fn new(before: Position, events: Vec<Bytes>) -> Self {
        let events = events.into_iter().map(|bytes| Event { bytes, decoded: OnceLock::new() });
        Self { before, events: events.collect(), is_private: false }
    }

    /// The position after the event with this index.
    pub(super) fn position(&self, index: usize) -> Position {
        if self.is_private { self.before } else { self.before.plus(index + 1) }
    }

    /// How much of a capacity this chunk takes.
    fn size(&self) -> Size {
        Size {
            events: self.events.len().max(1),
            bytes: self.events.iter().map(|event| event.bytes.len()).sum(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Size {
    events: usize,
    bytes: usize,
}

impl Size {
    fn add(&mut self, chunk: &Chunk) {
        let Self { events, bytes } = chunk.size();
        self.events += events;
        self.bytes += bytes;
    }

    fn subtract(&mut self, chunk: &Chunk) {
        let Self { events, bytes } = chunk.size();
        self.events -= events;
        self.bytes -= bytes;
    }

    fn is_over_capacity(self) -> bool {
        self.events > CAPACITY || self.bytes > CAPACITY_BYTES
    }
}

/// An addition to a ring. A number names the reader of a connection.
#[derive(Debug)]
pub(super) enum Entry {
    /// The very first chunk of a new ring has no events, and only signals that the subscription has begun.
    Shared(Chunk),
    Private(u64, Chunk),
    Admission(u64, Admission),
}

/// How far the child has taken a subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Pending,
    /// By the instance with this epoch. The next instance may decide otherwise.
    Refused {
        epoch: u64,
        reason: String,
    },
    Arrived,
}

/// The part of a ring that belongs to the reader of a connection.
#[derive(Debug)]
struct PrivateQueue {
    id: SubscriberId,
    admission: Admission,
    /// Each chunk, with the index of the shared chunk that follows it.
    chunks: VecDeque<(u64, Chunk)>,
    size: Size,
}

impl PrivateQueue {
    /// A full queue replaces its contents with a gap.
    fn push(&mut self, place: u64, chunk: Chunk) {
        if self.size.is_over_capacity() {
            self.chunks.clear();
            self.size = Size::default();
            self.push(place, Chunk::default());
        }

        self.size.add(&chunk);
        self.chunks.push_back((place, chunk));
    }

    fn pop_before(&mut self, index: u64) -> Option<Chunk> {
        let (_, chunk) = self.chunks.pop_front_if(|(place, _)| *place <= index)?;
        self.size.subtract(&chunk);
        Some(chunk)
    }
}

#[derive(Debug)]
pub(super) struct Ring {
    /// The port of the feed that fills this ring.
    port: u64,
    pump: Arc<PumpHandle>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Each chunk, and how many readers have yet to take it.
    chunks: VecDeque<(Arc<Chunk>, usize)>,
    /// How many chunks have been dropped, and so the index of the first one in `chunks`.
    first_index: u64,
    size: Size,
    /// The feed's cursor after the last chunk.
    cursor: Option<Cursor>,
    readers: usize,
    last_reader: u64,
    waiting: BTreeMap<u64, Waker>,
    private: BTreeMap<u64, PrivateQueue>,
    has_begun: bool,
    is_closed: bool,
    /// Where the one reader of a closed ring goes on.
    sequel: Option<Reader>,
}

impl State {
    fn end_index(&self) -> u64 {
        self.first_index + self.chunks.len() as u64
    }

    fn push(&mut self, chunk: Chunk) {
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        let is_unread_gap = |(last, unread): &(Arc<Chunk>, usize)| last.events.is_empty() && *unread == self.readers;
        let repeats_gap =
            chunk.events.is_empty() && self.private.is_empty() && self.chunks.back().is_some_and(is_unread_gap);
        if is_first || repeats_gap {
            return;
        }

        self.size.add(&chunk);
        self.chunks.push_back((Arc::new(chunk), self.readers));
        self.trim();
    }

    fn trim(&mut self) {
        let is_full = |state: &Self| state.chunks.len() > 1 && state.size.is_over_capacity();
        while (is_full(self) || self.chunks.front().is_some_and(|(_, unread)| *unread == 0))
            && let Some((chunk, _)) = self.chunks.pop_front()
        {
            self.first_index += 1;
            self.size.subtract(&chunk);
        }
    }
}

impl Ring {
    pub(super) fn new(port: u64, pump: Arc<PumpHandle>) -> Arc<Self> {
        Arc::new(Self { port, pump, state: Mutex::default() })
    }

    pub(super) fn port(&self) -> u64 {
        self.port
    }

    /// A reader of the chunks that are added from now on.
    pub(super) fn reader(self: &Arc<Self>) -> Reader {
        self.pump.readers.fetch_add(1, Ordering::Relaxed);
        let mut state = lock(&self.state);
        state.readers += 1;
        state.last_reader += 1;
        Reader { ring: self.clone(), id: state.last_reader, next: state.end_index() }
    }

    pub(super) fn has_readers(&self) -> bool {
        lock(&self.state).readers > 0
    }

    /// One lock covers the entries and the cursor, so that a bookmark has each event exactly once.
    pub(super) fn add(&self, entries: impl IntoIterator<Item = Entry>, cursor: Option<&Cursor>) {
        let mut woken = Vec::new();
        let mut wakes_all = false;
        let mut state = lock(&self.state);
        state.cursor = cursor.cloned();

        for entry in entries {
            let place = state.end_index();
            let reader = match entry {
                Entry::Shared(chunk) => {
                    state.push(chunk);
                    wakes_all = true;
                    continue;
                }
                Entry::Private(reader, chunk) => {
                    let Some(queue) = state.private.get_mut(&reader) else { continue };
                    queue.push(place, chunk);
                    reader
                }
                Entry::Admission(reader, admission) => {
                    let Some(queue) = state.private.get_mut(&reader) else { continue };
                    queue.admission = admission;
                    reader
                }
            };
            woken.extend(state.waiting.remove(&reader));
        }

        let all = if wakes_all {
            std::mem::take(&mut state.waiting)
        } else {
            BTreeMap::new()
        };
        drop(state);
        woken.into_iter().chain(all.into_values()).for_each(Waker::wake);
    }

    /// Ends the ring. If `sequel` is given, the ring's only reader goes on with that one.
    pub(super) fn close(&self, sequel: Option<Reader>) {
        let mut state = lock(&self.state);
        if std::mem::replace(&mut state.is_closed, true) {
            return;
        }

        state.sequel = sequel;
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        waiting.into_values().for_each(Waker::wake);
    }
}

#[derive(Debug)]
pub(super) struct Reader {
    ring: Arc<Ring>,
    id: u64,
    next: u64,
}

impl Reader {
    /// Waits until the ring's first chunk is pushed. False if the ring was closed before that.
    pub(super) fn poll_begun(&self, cx: &Context<'_>) -> Poll<bool> {
        let mut state = lock(&self.ring.state);
        if state.has_begun || state.is_closed {
            return Poll::Ready(state.has_begun);
        }
        state.waiting.insert(self.id, cx.waker().clone());
        Poll::Pending
    }

    pub(super) fn has_begun(&self) -> bool {
        lock(&self.ring.state).has_begun
    }

    /// Makes the ring begin even if its child has no instance.
    pub(super) fn hurry(&self) {
        if !self.has_begun() {
            self.ring.pump.send(Mail::Hurry { port: self.ring.port });
        }
    }

    /// Makes this reader a subscriber that the child knows, until the reader is dropped.
    pub(super) fn connect(&self, id: SubscriberId, value: Bytes) {
        let queue = PrivateQueue {
            id,
            admission: Admission::Pending,
            chunks: VecDeque::new(),
            size: Size::default(),
        };
        lock(&self.ring.state).private.insert(self.id, queue);
        self.ring
            .pump
            .send(Mail::Connect { port: self.ring.port, id, reader: self.id, value });
    }

    /// Waits until the child has taken this subscriber. False if the ring was closed before that.
    pub(super) fn poll_arrived(&self, cx: &Context<'_>) -> Poll<bool> {
        let mut state = lock(&self.ring.state);
        let has_arrived = state.private.get(&self.id).is_some_and(|it| it.admission == Admission::Arrived);
        if has_arrived || state.is_closed {
            return Poll::Ready(has_arrived);
        }
        state.waiting.insert(self.id, cx.waker().clone());
        Poll::Pending
    }

    /// Why the instance with this epoch has refused this subscriber, if it has.
    pub(super) fn refusal_by(&self, instance: u64) -> Option<String> {
        match &lock(&self.ring.state).private.get(&self.id)?.admission {
            Admission::Refused { epoch, reason } if *epoch == instance => Some(reason.clone()),
            Admission::Refused { .. } | Admission::Pending | Admission::Arrived => None,
        }
    }

    /// The next chunk; `None` once the ring is closed and this reader has read all of its chunks.
    pub(super) fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<Arc<Chunk>>> {
        let chunk = std::task::ready!(self.poll_chunk(cx));
        if chunk.as_ref().is_some_and(|chunk| chunk.events.is_empty()) {
            self.ring.pump.gaps.fetch_add(1, Ordering::Relaxed);
        }
        Poll::Ready(chunk)
    }

    fn poll_chunk(&mut self, cx: &Context<'_>) -> Poll<Option<Arc<Chunk>>> {
        let mut guard = lock(&self.ring.state);
        let state = &mut *guard;
        let mut private = state.private.get_mut(&self.id);
        if let Some(chunk) = private.as_mut().and_then(|queue| queue.pop_before(self.next)) {
            return Poll::Ready(Some(Arc::new(chunk)));
        }

        let Some(index) = self.next.checked_sub(state.first_index) else {
            // After the gap, a private event from among the lost ones would look newer than it is.
            while private
                .as_mut()
                .and_then(|queue| queue.pop_before(state.first_index - 1))
                .is_some()
            {}
            self.next = state.first_index;
            return Poll::Ready(Some(Arc::default()));
        };
        if let Some((chunk, unread)) = state.chunks.get_mut(index as usize) {
            let chunk = chunk.clone();
            self.next += 1;
            *unread -= 1;
            state.trim();
            return Poll::Ready(Some(chunk));
        }

        if !state.is_closed {
            state.waiting.insert(self.id, cx.waker().clone());
            return Poll::Pending;
        }

        let Some(sequel) = state.sequel.take() else { return Poll::Ready(None) };
        drop(guard);
        *self = sequel;
        self.poll_chunk(cx)
    }

    /// Adds the chunks that this reader has yet to take to `unread`, and returns the cursor after them.
    pub(super) fn peek_all(&self, unread: &mut Vec<Arc<Chunk>>) -> Option<Cursor> {
        let state = lock(&self.ring.state);
        if self.next < state.first_index {
            unread.push(Arc::default());
        }

        let read = self.next.saturating_sub(state.first_index) as usize;
        unread.extend(state.chunks.iter().skip(read).map(|(chunk, _)| chunk.clone()));
        match &state.sequel {
            Some(sequel) => sequel.peek_all(unread),
            None => state.cursor.clone(),
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let Ring { port, pump, state } = &*self.ring;
        let mut state = lock(state);
        let read = self.next.saturating_sub(state.first_index) as usize;
        for (_, unread) in state.chunks.iter_mut().skip(read) {
            *unread -= 1;
        }

        state.trim();
        state.readers -= 1;
        state.waiting.remove(&self.id);
        pump.readers.fetch_sub(1, Ordering::Relaxed);

        if let Some(queue) = state.private.remove(&self.id) {
            pump.send(Mail::Disconnect { port: *port, id: queue.id });
        }
        if state.readers == 0 {
            pump.send(Mail::Unread { port: *port });
        }
    }
}
