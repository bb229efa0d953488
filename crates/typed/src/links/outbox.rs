//! The send queue of a link, shared between the driver, the link's shortcuts and its writer.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::driver::{Lane, Packet};
use process_hub_core::links::{Pushed, SendQueue};

use crate::links::writer::Writer;

/// Up to this many queued bytes, the driver writes to the link itself instead of waking the writer's task.
const MAX_INLINE_BYTES: usize = 48 << 10;
/// The writer is due when this many offered messages wait. Without the count, the two nodes would alternate instead of
/// working in parallel.
const FLUSH_COUNT: usize = 32;
/// The writer is also due when the first offered message has waited this long.
const FLUSH_DELAY: Duration = Duration::from_micros(250);

/// A link's send queue. The driver fills it and the link's writer empties it. The driver wakes the writer once per
/// batch of messages, not once per message.
#[derive(Debug)]
pub(crate) struct Outbox {
    state: Mutex<State>,
    writer: OnceLock<Weak<Writer>>,
}

#[derive(Debug)]
struct State {
    queue: SendQueue,
    is_closing: bool,
    /// How many messages were offered since the writer last took any, and when the first was.
    offered: Option<(usize, Time)>,
    /// The writer leaves its waker here when it finds no work, and a flush takes the waker.
    waker: Option<Waker>,
}

impl State {
    /// Whether the writer has found no work, and has not been woken since.
    fn is_writer_idle(&self) -> bool {
        self.waker.is_some()
    }
}

/// The outcome of [`Outbox::offer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Offered {
    /// The queue is closed or half full.
    Refused,
    /// The message is queued, and may wait for more messages.
    Queued,
    /// The message is queued, and the writer should be woken now.
    Due,
}

/// The next action of a link's writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriterAction {
    /// Write the dequeued messages. `drained` is true if a congested outbox has just fallen below its low-water mark.
    Write { drained: bool },
    /// Everything was written and the link is to be closed.
    Close,
}

impl Outbox {
    /// Creates the outbox of a link of this version. It is congested when a lane has more than `high` bytes.
    pub(crate) fn new(high: usize, version: u16) -> Self {
        let state = State {
            queue: SendQueue::new(high, version),
            is_closing: false,
            offered: None,
            waker: None,
        };
        Self { state: Mutex::new(state), writer: OnceLock::new() }
    }

    /// Appends a message to its lane. The writer is not woken until the next [`Outbox::flush`].
    pub(crate) fn push(&self, now: Time, lane: Lane, message: Packet) -> Pushed {
        let mut state = self.state();
        if state.is_closing {
            Pushed::Dropped
        } else {
            state.queue.enqueue(now, lane, message)
        }
    }

    /// Appends a shortcut's message. Does not wake the writer.
    pub(crate) fn offer(&self, now: Time, message: Packet) -> Offered {
        let mut state = self.state();
        if state.is_closing || !state.queue.offer(now, message) {
            return Offered::Refused;
        }

        let (count, since) = state.offered.get_or_insert((0, now));
        *count += 1;
        let is_due = *count >= FLUSH_COUNT || now.since(*since) >= FLUSH_DELAY;
        if is_due { Offered::Due } else { Offered::Queued }
    }

    /// Wakes the writer if it waits.
    pub(crate) fn flush(&self) {
        let waker = self.state().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Like [`Outbox::flush`], but if few bytes are queued, the calling task writes them itself. Never blocks.
    pub(crate) fn flush_inline(&self) {
        let mut state = self.state();
        let waker = state.waker.take();
        let few = state.queue.bytes() <= MAX_INLINE_BYTES;
        drop(state);

        let inline_writer = if few { self.writer.get().and_then(Weak::upgrade) } else { None };
        match (waker, inline_writer) {
            (Some(waker), Some(writer)) => writer.poll_inline(waker),
            (Some(waker), None) => waker.wake(),
            (None, _) => {}
        }
    }

    /// Writes in place of a writer that was woken and has not finished. Its task may wait behind a blocking callback.
    pub(super) fn help_writer(&self) {
        let is_idle = self.state().is_writer_idle();
        if !is_idle && let Some(writer) = self.writer.get().and_then(Weak::upgrade) {
            writer.stand_in();
        }
    }

    /// Registers the writer that empties this outbox.
    pub(super) fn attach(&self, writer: &Arc<Writer>) {
        self.writer.get_or_init(|| Arc::downgrade(writer));
    }

    /// The approximate number of queued bytes.
    #[cfg(feature = "metrics")]
    pub(crate) fn bytes(&self) -> usize {
        self.state().queue.bytes()
    }

    /// Makes the writer close the link after it has written the queue. Later messages are dropped.
    pub(crate) fn close(&self) {
        self.state().is_closing = true;
        self.flush();
    }

    /// Drops the queued messages, and makes the writer close the link now.
    pub(crate) fn abort(&self) {
        let mut state = self.state();
        state.queue.clear();
        state.is_closing = true;
        drop(state);
        self.flush();
    }

    /// Moves the next messages to `into`, as [`SendQueue::dequeue`] does. Returns `Pending` while there is nothing to do.
    pub(crate) fn poll_take(
        &self,
        cx: &mut Context<'_>,
        now: Time,
        room: usize,
        into: &mut Vec<Packet>,
    ) -> Poll<WriterAction> {
        let mut state = self.state();
        let drained = state.queue.dequeue(now, room, into);
        state.offered = None;

        if !into.is_empty() || (drained && !state.is_closing) {
            return Poll::Ready(WriterAction::Write { drained });
        }
        if state.is_closing {
            return Poll::Ready(WriterAction::Close);
        }

        match &mut state.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            empty => *empty = Some(cx.waker().clone()),
        }

        Poll::Pending
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Poisoning can be ignored: no code that can panic runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waking an outbox flushes it.
impl Wake for Outbox {
    fn wake(self: Arc<Self>) {
        self.flush();
    }
}

#[cfg(test)]
mod tests {
    use process_hub_core::wire::PROTOCOL;

    use super::*;

    fn take(outbox: &Outbox) -> (usize, Poll<WriterAction>) {
        let mut taken = Vec::new();
        let work = outbox.poll_take(&mut Context::from_waker(Waker::noop()), Time::ZERO, 1_024, &mut taken);
        (taken.len(), work)
    }

    #[test]
    fn writer_sees_the_end_of_congestion() {
        let outbox = Outbox::new(1_024, PROTOCOL);
        while outbox.push(Time::ZERO, Lane::Mail, Packet::KEEPALIVE) == Pushed::Queued {}
        assert_eq!(take(&outbox).1, Poll::Ready(WriterAction::Write { drained: true }));
        assert_eq!(take(&outbox), (0, Poll::Pending));
    }

    #[test]
    fn closing_writes_the_queue_and_aborting_does_not() {
        let outbox = Outbox::new(4_096, PROTOCOL);
        outbox.push(Time::ZERO, Lane::Mail, Packet::KEEPALIVE);
        outbox.close();
        assert_eq!(outbox.push(Time::ZERO, Lane::Mail, Packet::KEEPALIVE), Pushed::Dropped);
        assert_eq!(take(&outbox), (1, Poll::Ready(WriterAction::Write { drained: false })));
        assert_eq!(take(&outbox), (0, Poll::Ready(WriterAction::Close)));

        let outbox = Outbox::new(4_096, PROTOCOL);
        outbox.push(Time::ZERO, Lane::Mail, Packet::KEEPALIVE);
        outbox.abort();
        assert_eq!(take(&outbox), (0, Poll::Ready(WriterAction::Close)));
    }
}
