//! The buffer from which all of this node's subscribers to one child read. It never waits for a reader. A reader that
//! falls behind by more than the capacity gets a gap (a notice that it has missed events).

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

use super::lock;
use super::logs::{CAPACITY, CAPACITY_BYTES};
use super::wire::Position;

/// A batch of events. A chunk without events stands for a gap: subscribers may have missed some events.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    pub(super) before: Position,
    pub(super) events: Vec<Event>,
}

#[derive(Debug)]
pub(super) struct Event {
    pub(super) bytes: Bytes,
    /// The decoded event. The first reader decodes it, and all readers share the result.
    pub(super) decoded: OnceLock<Arc<dyn Any + Send + Sync>>,
}

impl Chunk {
    pub(super) fn new(before: Position, events: Vec<Bytes>) -> Self {
        Self {
            before,
            events: events
                .into_iter()
                .map(|bytes| Event { bytes, decoded: OnceLock::new() })
                .collect(),
        }
    }

    /// How much of the ring's capacity this chunk takes, in events and in bytes.
    fn size(&self) -> (usize, usize) {
        (self.events.len().max(1), self.events.iter().map(|event| event.bytes.len()).sum())
    }
}

#[derive(Debug, Default)]
pub(super) struct Ring(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Each chunk, and how many readers have yet to take it.
    chunks: VecDeque<(Arc<Chunk>, usize)>,
    /// How many chunks have been dropped, and so the index of the first one in `chunks`.
    first_index: u64,
    events: usize,
    bytes: usize,
    readers: usize,
    last_reader: u64,
    waiting: BTreeMap<u64, Waker>,
    has_begun: bool,
    is_closed: bool,
}

impl State {
    fn trim(&mut self) {
        let is_full =
            |state: &Self| state.chunks.len() > 1 && (state.events > CAPACITY || state.bytes > CAPACITY_BYTES);
        while (is_full(self) || self.chunks.front().is_some_and(|(_, unread)| *unread == 0))
            && let Some((chunk, _)) = self.chunks.pop_front()
        {
            let (events, bytes) = chunk.size();
            self.first_index += 1;
            self.events -= events;
            self.bytes -= bytes;
        }
    }
}

impl Ring {
    /// A reader of the chunks that are added from now on.
    pub(super) fn reader(self: &Arc<Self>) -> Reader {
        let mut state = lock(&self.0);
        state.readers += 1;
        state.last_reader += 1;
        Reader {
            ring: self.clone(),
            id: state.last_reader,
            next: state.first_index + state.chunks.len() as u64,
        }
    }

    pub(super) fn has_readers(&self) -> bool {
        lock(&self.0).readers > 0
    }

    /// Adds a chunk. The very first chunk has no events and only signals that the subscription has begun, so it is not
    /// passed to readers.
    pub(super) fn push(&self, chunk: Chunk) {
        self.change(|state| {
            if std::mem::replace(&mut state.has_begun, true) {
                let (events, bytes) = chunk.size();
                state.events += events;
                state.bytes += bytes;
                state.chunks.push_back((Arc::new(chunk), state.readers));
                state.trim();
            }
        });
    }

    pub(super) fn close(&self) {
        self.change(|state| state.is_closed = true);
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = lock(&self.0);
        change(&mut state);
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
        let mut state = lock(&self.ring.0);
        if state.has_begun || state.is_closed {
            return Poll::Ready(state.has_begun);
        }
        state.waiting.insert(self.id, cx.waker().clone());
        Poll::Pending
    }

    /// The next chunk; `None` once the ring is closed and this reader has read all of its chunks.
    pub(super) fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<Arc<Chunk>>> {
        let mut state = lock(&self.ring.0);
        let Some(index) = self.next.checked_sub(state.first_index) else {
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

        if state.is_closed {
            return Poll::Ready(None);
        }

        state.waiting.insert(self.id, cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut state = lock(&self.ring.0);
        let read = self.next.saturating_sub(state.first_index) as usize;
        for (_, unread) in state.chunks.iter_mut().skip(read) {
            *unread -= 1;
        }

        state.trim();
        state.readers -= 1;
        state.waiting.remove(&self.id);
    }
}
