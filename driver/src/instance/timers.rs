//! The timers of one instance: messages to itself, kept in its own task.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use process_hub_core::Time;

use crate::runtime::{AnyRuntime, BoxFuture};
use crate::witness::Narrator;

/// Identifies a child's timer, to cancel it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerKey {
    number: u64,
}

pub(crate) type MakeMessage<M> = Box<dyn FnMut() -> M + Send>;

enum TimerKind<M> {
    Once(M),
    Every(Duration, MakeMessage<M>),
}

/// The most timers that a cancellation scans.
const MAX_SCANNED: usize = 16;

/// The due time of each timer, by its number.
struct DueTimeIndex(BTreeMap<u64, Time>);

/// An instance's timers, ordered by due time, then by the order in which they were set.
pub(crate) struct Timers<M> {
    due: BTreeMap<(Time, u64), TimerKind<M>>,
    /// Built when one of more than [`MAX_SCANNED`] timers is cancelled, so that other children need no memory for an
    /// index.
    index: Option<Box<DueTimeIndex>>,
    next: u64,
    sleep: Option<(Time, BoxFuture<()>)>,
    pub(crate) narrator: Narrator,
}

impl<M> Default for Timers<M> {
    fn default() -> Self {
        Self { due: BTreeMap::new(), index: None, next: 0, sleep: None, narrator: Narrator::default() }
    }
}

impl<M> Timers<M> {
    pub(crate) fn once(&mut self, now: Time, span: Duration, message: M) -> TimerKey {
        self.narrator.note(format_args!("sets timer {} for {span:?}", self.next));
        self.insert(now + span, TimerKind::Once(message))
    }

    pub(crate) fn every(&mut self, now: Time, period: Duration, make: MakeMessage<M>) -> TimerKey {
        self.narrator.note(format_args!("sets timer {} for every {period:?}", self.next));
        self.insert(now + period, TimerKind::Every(period, make))
    }

    fn insert(&mut self, at: Time, due: TimerKind<M>) -> TimerKey {
        let number = self.next;
        self.next += 1;
        self.schedule(at, number, due);
        TimerKey { number }
    }

    fn schedule(&mut self, at: Time, number: u64, due: TimerKind<M>) {
        self.due.insert((at, number), due);
        if let Some(index) = &mut self.index {
            index.0.insert(number, at);
        }
    }

    pub(crate) fn cancel(&mut self, timer: TimerKey) {
        self.narrator.note(format_args!("cancels timer {}", timer.number));
        if self.index.is_none() && self.due.len() <= MAX_SCANNED {
            return self.due.retain(|(_, number), _| *number != timer.number);
        }
        let build = || Box::new(DueTimeIndex(self.due.keys().map(|(at, number)| (*number, *at)).collect()));
        if let Some(at) = self.index.get_or_insert_with(build).0.remove(&timer.number) {
            self.due.remove(&(at, timer.number));
        }
    }

    /// Returns the message of the first due timer. If none is due, wakes the task when the next one is.
    pub(crate) fn poll_due(&mut self, runtime: &AnyRuntime, cx: &mut Context<'_>) -> Poll<M> {
        loop {
            let Some((&(at, _), _)) = self.due.first_key_value() else {
                self.sleep = None;
                return Poll::Pending;
            };
            let now = runtime.now();
            if at <= now {
                return Poll::Ready(self.fire(now));
            }
            if self.sleep.as_ref().is_none_or(|(until, _)| *until != at) {
                self.sleep = Some((at, runtime.sleep_until(at)));
            }
            let Some((_, sleep)) = &mut self.sleep else { return Poll::Pending };
            if Pin::new(sleep).poll(cx).is_pending() {
                return Poll::Pending;
            }
            self.sleep = None;
        }
    }

    #[expect(clippy::expect_used, reason = "the caller has just seen a first entry")]
    fn fire(&mut self, now: Time) -> M {
        let ((at, number), due) = self.due.pop_first().expect("a timer is due");
        self.narrator.note(format_args!("handles timer {number}"));
        if let Some(index) = &mut self.index {
            index.0.remove(&number);
        }
        match due {
            TimerKind::Once(message) => message,
            TimerKind::Every(period, mut make) => {
                let message = make();
                // Schedule the timer for the next multiple of its period that lies in the future. Missed ticks are
                // skipped.
                let missed = now.since(at).as_micros() / period.as_micros();
                let ahead = u32::try_from(missed + 1).unwrap_or(u32::MAX);
                self.schedule(at + period.saturating_mul(ahead), number, TimerKind::Every(period, make));
                message
            }
        }
    }
}

impl<M> fmt::Debug for Timers<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Timers").field("pending", &self.due.len()).finish_non_exhaustive()
    }
}
