//! One awake child. It runs callbacks one at a time, and answers a call once the store has confirmed everything that
//! the answer depends on. It has at most one request for its head under way, and beside it one for its rows.
//!
//! | file | job |
//! |---|---|
//! | `queue` | admits calls, expires them, and releases their answers |
//! | `calls` | runs calls and queries |
//! | `receiving` | applies the messages of other children |
//! | `inbox` | takes the messages of applications |
//! | `sending` | delivers and parks the child's own messages |
//! | `rejecting` | parks the messages whose handlers return an `Err`, within a bound |
//! | `slots` | which deliveries may begin |
//! | `asking` | takes the replies to its asks |
//! | `activities` | starts the attempts of its activities, and takes their results |
//! | `notices` | passes failed attempts to the child's code |
//! | `waking` | fires alarms, hands results to the child's code, and begins other scheduled work |
//! | `draft` | the record in memory, and the changes that turns make to it |
//! | `tracked` | counts those changes, so that each is written |
//! | `room` | whether the record has room for a turn |
//! | `spilling` | keeps long queues in rows |
//! | `refilling` | reads the items of those queues |
//! | `layers` | the rows in memory |
//! | `storing` | loads, checks and writes the record |
//! | `reading` | reads rows |
//! | `cleaning` | removes the rows that are no longer needed |
//! | `erasing` | erases messages, keys and replies for an operator |
//! | `audit` | checks the rules at each step, in tests and simulations |
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

mod activities;
mod asking;
mod audit;
mod calls;
mod cleaning;
mod draft;
mod erasing;
mod inbox;
mod layers;
mod notices;
mod queue;
mod reading;
mod receiving;
mod refilling;
mod rejecting;
mod room;
mod sending;
mod slots;
mod spilling;
mod step;
mod storing;
mod tracked;
mod waking;

use std::collections::VecDeque;
use std::time::Duration;

use process_hub_typed::core::Time;

use self::activities::Claims;
use self::audit::Audit;
use self::draft::Draft;
pub(super) use self::queue::Call;
use self::queue::Waiting;
use self::reading::Fetch;
use self::refilling::Held;
use self::slots::Deliveries;
pub(super) use self::step::{Shared, Step};
use self::storing::{Retry, Trip};
use self::waking::Wake;
use super::{Config, Delivery, Lookup, Permit, Ran};
use crate::record::Backlog;
use crate::store::{Loaded, RowPage, StoreError, Written};
use crate::wire::Receipt;

/// The memory of an awake child apart from its record and rows, in bytes. A quarter is for the gaps that the allocator
/// leaves.
const OVERHEAD: usize = 4_500;

#[derive(Debug)]
pub(super) enum Event {
    Call(Call),
    /// The child has scheduled work that is due, such as an alarm, according to a timer or a scan of the store. Or it
    /// has waited for this permit.
    Wake(Option<Permit>),
    /// The host has reserved this many bytes for the child's record, so that the child may load it.
    Room(usize),
    Lookup(Lookup),
    Ran(Ran),
    Loaded(Result<Loaded, StoreError>),
    Fetched(Result<RowPage, StoreError>),
    Written(Written),
    Delivered(Delivery, Receipt),
    Tick,
}

#[derive(Debug, Default)]
pub(super) struct Child {
    /// The in-memory copy of the record. `None` until the record is loaded, and again after a conflict.
    draft: Option<Draft>,
    /// Calls that have yet to run.
    queue: VecDeque<Call>,
    running: Option<Running>,
    /// Calls that have run, and whose answers wait for the store.
    waiting: Vec<Waiting>,
    /// The size of all unanswered calls.
    waiting_bytes: usize,
    /// No call expires before this.
    first_deadline: Option<Time>,
    /// How long recent callbacks have taken.
    pace: Duration,
    trip: Option<Trip>,
    /// How many requests for its head the child has sent to the store. A repeat of a request does not count.
    trips: u64,
    /// The number of the last such request that confirmed that `draft` is based on the current stored record.
    verified: u64,
    /// The conflicts since the last successful write.
    conflicts: u32,
    /// The bytes that are reserved for the record while it loads.
    reserved: usize,
    fetch: Option<Box<Fetch>>,
    /// How many calls at the end of the queue may need a row that the child has not asked for.
    lacking_keys: usize,
    wake: Option<Wake>,
    /// The time that the callbacks of this wake-up have taken.
    slice_used: Duration,
    /// The wall-clock time until which the last wake-up was put off, or 0.
    deferred_ms: u64,
    deliveries: Deliveries,
    claims: Claims,
    /// Whether `take_due` has yet to report when the stored record next needs a wake-up.
    has_new_due: bool,
    audit: Option<Box<Audit>>,
    /// The child's places in the host's queues.
    pub(super) ticks_at: Option<Time>,
    pub(super) sleeps_at: Option<Time>,
    /// Whether a brief request has woken the child, and no other sort has followed.
    pub(super) is_brief: bool,
}

/// The callback that is currently running.
#[derive(Debug)]
struct Running {
    /// `None` for scheduled work.
    call: Option<Call>,
    began: Time,
    /// Whether the in-memory record from which the callback got its state has been discarded since.
    is_outdated: bool,
    /// The callback's unanswered reads.
    lookups: VecDeque<Lookup>,
    held: Option<Box<Held>>,
}

impl Running {
    fn new(call: Option<Call>, step: &Step<'_>) -> Self {
        Self {
            call,
            began: step.now.time,
            is_outdated: false,
            lookups: VecDeque::new(),
            held: None,
        }
    }

    fn waits_for_rows(&self) -> bool {
        !self.lookups.is_empty() || self.held.is_some()
    }
}

impl Child {
    pub(super) fn new(config: &Config) -> Self {
        Self { audit: config.is_audited().then(Box::default), ..Self::default() }
    }

    pub(super) fn step(&mut self, event: Event, step: &mut Step<'_>) {
        let event = self.hold_back(event);
        self.handle_audited(event, step);
        if let Some(ran) = self.release(step) {
            step.turns.clear();
            self.handle_audited(Event::Ran(ran), step);
        }
    }

    fn handle_audited(&mut self, event: Event, step: &mut Step<'_>) {
        // With the constant in this place, a build without invariants compiles no code of the audit.
        if !process_hub_core::__private::CHECKS_INVARIANTS {
            return self.handle(event, step);
        }

        let Some(mut audit) = self.audit.take_if(|_| step.shared.config.is_audited()) else {
            return self.handle(event, step);
        };
        let begun = audit.begin(&event, self, step);
        self.handle(event, step);
        self.audit = audit.end(begun, self, step).then_some(audit);
    }

    fn handle(&mut self, event: Event, step: &mut Step<'_>) {
        if let Some(draft) = &mut self.draft {
            draft.rests_until.take_if(|until| *until <= step.now.time);
        }

        match event {
            Event::Call(call) => self.accept(call, step),
            Event::Wake(permit) => {
                self.claims.granted.extend(permit);
                self.begin_wake();
            }
            Event::Room(bytes) => self.begin_load(bytes, step),
            Event::Lookup(lookup) => self.look_up(lookup, step),
            Event::Ran(ran) => self.ran(ran, step),
            Event::Loaded(result) => self.loaded(result, step),
            Event::Fetched(result) => self.fetched(result, step),
            Event::Written(result) => self.written(result, step),
            Event::Delivered(delivery, receipt) => self.delivered(&delivery, receipt, step),
            Event::Tick => {
                self.expire_calls(step);
                self.repeat_trip(step);
                self.repeat_fetch(step);
            }
        }

        self.discard_stale_draft();
        // Handle a due alarm before the queued calls, so that a busy child cannot starve its alarms.
        self.advance_wake(step);
        self.run_calls(step);

        if !self.claims.is_empty() || self.draft.as_ref().is_some_and(|draft| !draft.record.pending.is_empty()) {
            self.advance_activities(step);
        }

        self.deliver(step);
        self.read_rows(step);
        self.begin_trip(step);
        self.waiting_bytes -= std::mem::take(&mut step.answered_bytes);
        invariant!(self.calls() > 0 || self.waiting_bytes == 0, "{} bytes wait without a call", self.waiting_bytes);
        invariant!(self.claims.is_empty() || !self.is_idle(), "a child could sleep with {:?}", self.claims);
    }

    fn ran(&mut self, ran: Ran, step: &mut Step<'_>) {
        self.drop_lookups(step);
        match self.running.take() {
            Some(Running { call: Some(call), is_outdated: true, .. }) => self.run_again(call),
            Some(Running { call: Some(call), began, .. }) => {
                self.measure(step.now.time.since(began));
                self.call_ran(call, ran, step);
            }
            Some(Running { call: None, is_outdated, began, .. }) => {
                self.task_ran(ran, step.now.time.since(began), is_outdated, step);
            }
            None => {}
        }
    }

    /// When the child next needs `Event::Tick`: to expire a call, retry a store request, deliver messages, or end a rest.
    pub(super) fn deadline(&self) -> Option<Time> {
        let calls = self.first_deadline.filter(|_| self.calls() > 0);
        let retries = self.retries().filter_map(Retry::repeats_at);
        let has_work = !self.queue.is_empty() || self.is_waking();
        let rest = self.draft.as_ref().and_then(|draft| draft.rests_until).filter(|_| has_work);
        calls
            .into_iter()
            .chain(retries)
            .chain(rest)
            .chain(self.lookup_deadline())
            .chain(self.deliveries.deadline())
            .min()
    }

    fn retries(&self) -> impl Iterator<Item = &Retry> {
        self.trip
            .iter()
            .map(|trip| &trip.retry)
            .chain(self.fetch.iter().map(|fetch| &fetch.retry))
    }

    /// How many calls are unanswered.
    pub(super) fn calls(&self) -> usize {
        let running = self.running.as_ref().is_some_and(|running| running.call.is_some());
        self.queue.len() + usize::from(running) + self.waiting.len()
    }

    /// Whether the child has nothing queued, running or unwritten.
    pub(super) fn is_settled(&self) -> bool {
        self.calls() == 0 && self.running.is_none() && self.retries().next().is_none() && self.wake.is_none()
    }

    /// Whether the child may sleep (rule 12).
    pub(super) fn is_idle(&self) -> bool {
        self.is_settled() && self.deliveries.is_idle()
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.draft.is_some()
    }

    /// Whether the child waits for [`Event::Room`].
    pub(super) fn wants_room(&self) -> bool {
        self.draft.is_none() && self.trip.is_none() && (!self.queue.is_empty() || self.is_waking())
    }

    pub(super) fn is_waking(&self) -> bool {
        self.wake.is_some()
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    pub(super) fn reserved(&self) -> usize {
        self.reserved
    }

    pub(super) fn bytes(&self) -> usize {
        let fetch = self.fetch.as_ref().map_or(0, |fetch| fetch.bytes());
        OVERHEAD + self.reserved + fetch + self.deliveries.bytes() + self.draft.as_ref().map_or(0, Draft::bytes)
    }

    /// When the child must next wake according to its stored record, and that record's messages in trouble. `None` if
    /// they have not changed since they were last returned, or while a wake-up is in progress.
    pub(super) fn take_due(&mut self) -> Option<(Option<u64>, Option<Backlog>)> {
        let is_new = self.wake.is_none() && std::mem::take(&mut self.has_new_due);
        let stored = self.draft.as_ref().map(|draft| &draft.stored);
        is_new.then(|| {
            (
                stored.and_then(|stored| Some(stored.due_ms?.max(std::mem::take(&mut self.deferred_ms)))),
                stored.map(|stored| stored.backlog),
            )
        })
    }

    /// Frees the buffers that a burst of calls has left.
    pub(super) fn shrink(&mut self) {
        self.queue = VecDeque::new();
        self.waiting = Vec::new();
        self.claims = Claims::default();
        self.deliveries.shrink();
        if let Some(draft) = &mut self.draft {
            draft.record.upkeep().outbox.shrink();
        }

        self.draft
            .iter_mut()
            .map(|it| &mut it.record.upkeep().pending)
            .filter(|it| it.is_empty())
            .for_each(|it| it.clear());
    }
}
