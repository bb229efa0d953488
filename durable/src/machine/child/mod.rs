//! One awake child. It runs callbacks one at a time, has at most one request to the store under way, and answers a call
//! once the store has confirmed everything that the answer depends on.
//!
//! | file | job |
//! |---|---|
//! | `calls` | runs calls and queries, and releases their answers |
//! | `draft` | the record in memory, and the changes that turns make to it |
//! | `storing` | loads, checks and writes the record |
//! | `waking` | fires alarms, and delivers the messages that the child has sent |

mod calls;
mod draft;
mod storing;
mod waking;

use std::collections::VecDeque;

use process_hub::core::Time;
use rand::RngExt;
use rand_chacha::ChaCha12Rng;

pub(super) use self::calls::Call;
use self::calls::Waiting;
use self::draft::Draft;
use self::storing::Trip;
use self::waking::{Deliveries, Wake};
use super::batcher::Batcher;
use super::{Address, Config, Delivery, Effect, Job, Note, Now, Ran};
use crate::sabotage::Sabotage;
use crate::store::{Loaded, Read, StoreError, Write, Written};
use crate::wire::{Answer, Refusal};

/// The memory of an awake child apart from its record, in bytes, as measured by the benchmark `scale`.
const OVERHEAD: usize = 2_800;

#[derive(Debug)]
pub(super) enum Event {
    Call(Call),
    /// The child has scheduled work that is due, such as an alarm, according to a timer or a scan of the store.
    Wake,
    Ran(Ran),
    Loaded(Result<Loaded, StoreError>),
    Written(Written),
    Delivered(Delivery, bool),
    Tick,
}

/// The state that all children of a node share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) config: Config,
    pub(super) random: ChaCha12Rng,
    pub(super) reads: Batcher<Read>,
    pub(super) writes: Batcher<Write>,
    /// The size of all unanswered calls.
    pub(super) waiting_bytes: usize,
}

/// The context of one step of a child.
pub(super) struct Step<'a> {
    pub(super) now: Now,
    pub(super) address: &'a Address,
    /// Whether the child's shard is on this node. If not, the child only finishes the work that it has begun.
    pub(super) is_hosted: bool,
    pub(super) shared: &'a mut Shared,
    pub(super) effects: &'a mut Vec<Effect>,
}

impl Step<'_> {
    fn is_sabotaged(&self, by: Sabotage) -> bool {
        self.shared.config.is_sabotaged(by)
    }

    fn random(&mut self) -> u128 {
        self.shared.random.random()
    }

    fn note(&mut self, note: Note) {
        self.effects.push(Effect::Note(self.address.clone(), note));
    }

    fn run(&mut self, job: Job) {
        self.effects.push(Effect::Run(self.address.clone(), job));
    }

    fn answer(&mut self, call: &Call, answer: Answer) {
        self.shared.waiting_bytes -= call.op.size();
        self.effects.push(Effect::Answer(call.id, answer));
    }

    fn refuse(&mut self, call: &Call, refusal: Refusal) {
        self.answer(call, call.refused(refusal));
    }
}

#[derive(Debug, Default)]
pub(super) struct Child {
    /// The in-memory copy of the record. `None` until the record is loaded, and again after a write conflict.
    draft: Option<Draft>,
    /// Calls that have yet to run.
    queue: VecDeque<Call>,
    running: Option<Running>,
    /// Calls that have run, and whose answers wait for the store.
    waiting: Vec<Waiting>,
    /// No call expires before this.
    first_deadline: Option<Time>,
    trip: Option<Trip>,
    /// How many requests the child has sent to the store. A repeat of a request does not count.
    trips: u64,
    /// The number of the last store request that confirmed that `draft` is based on the current stored record.
    verified: u64,
    wake: Option<Wake>,
    deliveries: Deliveries,
    /// Whether `take_due` has yet to report when the stored record next needs a wake-up.
    has_new_due: bool,
}

/// The callback that is currently running.
#[derive(Debug)]
struct Running {
    /// `None` for an alarm.
    call: Option<Call>,
    /// Whether the in-memory record from which the callback got its state has been discarded since.
    is_outdated: bool,
}

impl Child {
    pub(super) fn step(&mut self, event: Event, step: &mut Step<'_>) {
        match event {
            Event::Call(call) => self.accept(call, step),
            Event::Wake => self.begin_wake(step),
            Event::Ran(ran) => match self.running.take() {
                Some(Running { call: Some(call), is_outdated: true }) => self.run_again(call),
                Some(Running { call: Some(call), .. }) => self.call_ran(call, ran, step),
                Some(Running { call: None, is_outdated }) => self.alarm_ran(ran, is_outdated, step),
                None => {}
            },
            Event::Loaded(result) => self.loaded(result, step),
            Event::Written(result) => self.written(result, step),
            Event::Delivered(delivery, is_answered) => self.delivered(&delivery, is_answered),
            Event::Tick => {
                self.expire_calls(step);
                self.repeat_trip(step);
            }
        }
        // Handle a due alarm before the queued calls, so that a busy child cannot starve its alarms.
        self.advance_wake(step);
        self.run_calls(step);
        self.begin_trip(step);
        self.release_answers(step);
        self.deliver(step);
    }

    /// When the child next needs `Event::Tick`: to expire a call, or to retry a store request.
    pub(super) fn deadline(&self) -> Option<Time> {
        let calls = self.first_deadline.filter(|_| self.calls() > 0);
        calls.into_iter().chain(self.trip.as_ref().and_then(Trip::repeats_at)).min()
    }

    /// How many calls are unanswered.
    pub(super) fn calls(&self) -> usize {
        let running = self.running.as_ref().is_some_and(|running| running.call.is_some());
        self.queue.len() + usize::from(running) + self.waiting.len()
    }

    /// Whether the child has nothing queued, running or unwritten.
    pub(super) fn is_settled(&self) -> bool {
        self.calls() == 0 && self.running.is_none() && self.trip.is_none() && self.wake.is_none()
    }

    /// Whether the child may sleep (rule 12).
    pub(super) fn is_idle(&self) -> bool {
        self.is_settled() && self.deliveries.is_idle()
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.draft.is_some()
    }

    pub(super) fn is_waking(&self) -> bool {
        self.wake.is_some()
    }

    pub(super) fn bytes(&self) -> usize {
        OVERHEAD + self.draft.as_ref().map_or(0, |draft| draft.bytes)
    }

    /// When the child must next wake, according to its stored record; `Some(None)` if nothing is scheduled. Returns
    /// `None` if that time has not changed since it was last returned, or while a wake-up is in progress.
    pub(super) fn take_due(&mut self) -> Option<Option<u64>> {
        let is_new = self.wake.is_none() && std::mem::take(&mut self.has_new_due);
        is_new.then(|| self.draft.as_ref().and_then(|draft| draft.stored.due_ms))
    }

    /// Frees the buffers that a burst of calls has left.
    pub(super) fn shrink(&mut self) {
        (self.queue, self.waiting) = Default::default();
    }
}
