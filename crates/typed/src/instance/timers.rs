//! The timers of one instance: messages to itself, kept in its own task.

pub(crate) mod awaited;
pub(crate) mod moving;
mod named;

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use process_hub_core::__private::compact::CompactMap;
use process_hub_core::Time;
use sync_wrapper::SyncWrapper;

use self::awaited::Awaited;
use self::named::Named;
use crate::instance::awake::Awake;
use crate::observe::witness::{Narrator, Topic};
use crate::runtime::{AnyRuntime, BoxFuture};

/// Identifies a child's timer, to cancel it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerKey {
    number: u64,
}

pub(crate) type MakeMessage<M> = Box<dyn FnMut() -> M + Send>;

enum TimerKind<M> {
    Once(SyncWrapper<M>),
    Every(Duration, SyncWrapper<MakeMessage<M>>),
    Named(Box<str>),
}

impl<M> TimerKind<M> {
    /// No key cancels a named timer, although the key of another instance may have its number.
    fn is_named(&self) -> bool {
        matches!(self, Self::Named(_))
    }
}

pub(crate) const MIN_PERIOD: Duration = Duration::from_millis(1);

/// The most timers that a cancellation scans.
const MAX_SCANNED: usize = 16;

/// The number of the timer that counts the idle time.
const IDLE_TIMER: u64 = u64::MAX;

/// The due time of each timer, by its number.
struct DueTimeIndex(BTreeMap<u64, Time>);

/// An instance's timers, ordered by due time, then by the order in which they were set.
pub(crate) struct Timers<M> {
    due: CompactMap<(Time, u64), TimerKind<M>>,
    /// Built when one of more than [`MAX_SCANNED`] timers is cancelled, so that other children need no memory for an
    /// index.
    index: Option<Box<DueTimeIndex>>,
    next: u64,
    /// The first number after `start`. A successor sets the earlier timers again.
    first_late: u64,
    awaited: Awaited,
    named: Option<Box<Named<M>>>,
    sleep: Option<(Time, SyncWrapper<BoxFuture<()>>)>,
    pub(crate) narrator: Narrator,
}

impl<M> Default for Timers<M> {
    fn default() -> Self {
        Self {
            due: CompactMap::default(),
            index: None,
            next: 0,
            first_late: 0,
            awaited: Awaited::ALL,
            named: None,
            sleep: None,
            narrator: Narrator::default(),
        }
    }
}

impl<M> Timers<M> {
    pub(crate) fn once(&mut self, now: Time, span: Duration, message: M) -> TimerKey {
        self.narrator
            .note_on(Topic::Timer(span), format_args!("sets timer {} for {span:?}", self.next));
        self.awaited.note_set(now + span, self.next);
        self.insert(now + span, TimerKind::Once(SyncWrapper::new(message)))
    }

    pub(crate) fn every(&mut self, now: Time, period: Duration, make: MakeMessage<M>) -> TimerKey {
        self.narrator
            .note_on(Topic::Timer(period), format_args!("sets timer {} for every {period:?}", self.next));
        self.insert(now + period, TimerKind::Every(period, SyncWrapper::new(make)))
    }

    pub(super) fn set_idle(&mut self, at: Time, message: M) {
        self.schedule(at, IDLE_TIMER, TimerKind::Once(SyncWrapper::new(message)));
    }

    pub(super) fn mark_started(&mut self) {
        self.first_late = self.next;
        self.awaited = Awaited::ALL;
    }

    /// The due times and numbers of the pending timers of `run_after` that a successor's `start` does not set again.
    pub(super) fn late_one_shots(&self) -> impl Iterator<Item = (Time, u64)> {
        let late = self
            .due
            .iter()
            .filter(|((_, number), kind)| self.is_late_one_shot(*number, kind));
        late.map(|(key, _)| *key)
    }

    fn is_late_one_shot(&self, number: u64, kind: &TimerKind<M>) -> bool {
        (self.first_late..IDLE_TIMER).contains(&number) && matches!(kind, TimerKind::Once(_))
    }

    /// Call this for each timer that has fired or was cancelled.
    fn note_end(&mut self, at: Time, number: u64, kind: &TimerKind<M>) {
        if self.is_late_one_shot(number, kind) {
            self.awaited.note_end(at, number);
        }
    }

    /// Tells a simulation of the timers that a move drops, and that the successor's `start` does not set again.
    pub(super) fn narrate_unnamed(&self) {
        let late = self.first_late..IDLE_TIMER;
        for ((_, number), kind) in &self.due {
            if late.contains(number) && !kind.is_named() {
                let act = format_args!("loses timer {number} in its move: only `set_timer` and `set_interval` follow");
                self.narrator.note_on(Topic::Loss, act);
            }
        }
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
        let due = if self.index.is_none() && self.due.len() <= MAX_SCANNED {
            self.due.keys().find(|(_, number)| *number == timer.number).map(|(at, _)| *at)
        } else {
            let build = || Box::new(DueTimeIndex(self.due.keys().map(|(at, number)| (*number, *at)).collect()));
            self.index.get_or_insert_with(build).0.remove(&timer.number)
        };

        if let Some(at) = due
            && !self.due.get(&(at, timer.number)).is_some_and(TimerKind::is_named)
            && let Some(kind) = self.due.remove(&(at, timer.number))
        {
            self.note_end(at, timer.number, &kind);
        }
    }

    /// Returns the message of the first due timer. If none is due, wakes the task when the next one is.
    pub(crate) fn poll_due(&mut self, runtime: &AnyRuntime, awake: &Awake, cx: &mut Context<'_>) -> Poll<M> {
        loop {
            let Some(&(at, _)) = self.due.keys().next() else {
                self.sleep = None;
                return Poll::Pending;
            };
            let now = runtime.now();
            if at <= now {
                return if awake.poll(now, cx) {
                    Poll::Ready(self.fire(now))
                } else {
                    Poll::Pending
                };
            }

            if self.sleep.as_ref().is_none_or(|(until, _)| *until != at) {
                self.sleep = Some((at, SyncWrapper::new(runtime.sleep_until(at))));
            }

            let Some((_, sleep)) = &mut self.sleep else { return Poll::Pending };
            if Pin::new(sleep.get_mut()).poll(cx).is_pending() {
                return Poll::Pending;
            }

            self.sleep = None;
        }
    }

    #[expect(
        clippy::expect_used,
        reason = "the caller has just seen a first entry, and a name is scheduled only while it is pending"
    )]
    fn fire(&mut self, now: Time) -> M {
        let ((at, number), due) = self.due.pop_first().expect("a timer is due");
        match &due {
            TimerKind::Named(name) => self.narrator.note_on(Topic::Expiry, format_args!("handles timer {name:?}")),
            _ if number == IDLE_TIMER => {}
            _ => self.narrator.note_on(Topic::Expiry, format_args!("handles timer {number}")),
        }

        if let Some(index) = &mut self.index {
            index.0.remove(&number);
        }

        self.note_end(at, number, &due);
        match due {
            TimerKind::Once(message) => message.into_inner(),
            TimerKind::Named(name) => self.fire_named(name, now).expect("the timer is pending"),
            TimerKind::Every(period, mut make) => {
                let message = make.get_mut()();
                self.schedule(at + to_next_tick(at, period, now), number, TimerKind::Every(period, make));
                message
            }
        }
    }
}

/// The span from the tick `at` to the first tick after `now`. Missed ticks are skipped.
fn to_next_tick(at: Time, period: Duration, now: Time) -> Duration {
    let missed = now.since(at).as_micros() / period.as_micros();
    period.saturating_mul(u32::try_from(missed + 1).unwrap_or(u32::MAX))
}

impl<M> fmt::Debug for Timers<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Timers")
            .field("pending", &self.due.len())
            .finish_non_exhaustive()
    }
}
