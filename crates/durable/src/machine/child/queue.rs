//! The calls that wait for a child: before they run, and until the store has confirmed their answers.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::core::Time;
use smol_str::SmolStr;

use super::{Child, Retry, Step};
use crate::machine::CallId;
use crate::record::{Origin, Seen};
use crate::wire::{Answer, Batch, CallKey, Op, Post, Refusal, Request, Why};

/// One attempt of a call, a query or a delivery.
#[derive(Debug)]
pub(in crate::machine) struct Call {
    pub(super) id: CallId,
    pub(super) op: Op,
    pub(super) batch: Option<Box<Batch>>,
    pub(super) post: Option<Post>,
    pub(super) origin: Option<Box<Origin>>,
    pub(super) principal: Option<SmolStr>,
    pub(super) must_exist: bool,
    pub(super) size: usize,
    pub(super) deadline: Time,
    /// When the caller stops repeating the call.
    pub(super) last_deadline: Time,
    /// Whether other work was ahead of the call when it arrived.
    pub(super) has_queued: bool,
    /// How many requests the child had sent to the store when the call arrived.
    pub(super) arrived: u64,
    /// Whether the call has been applied to the in-memory record (the draft). If so, it may have been stored, even if
    /// the store reported a failure.
    pub(super) has_run: bool,
    /// How many messages of a delivery the draft holds.
    pub(super) applied: usize,
}

impl Call {
    pub(in crate::machine) fn new(id: CallId, request: Request, now: Time) -> Self {
        let size = request.size();
        let deadline = now + Duration::from_millis(request.wait_ms.into());
        let last_deadline = deadline + Duration::from_millis(request.spare_ms.into());
        let Request { op, batch, post, origin, principal, must_exist, .. } = request;
        Self {
            id,
            op,
            batch,
            post,
            origin,
            principal,
            must_exist,
            size,
            deadline,
            last_deadline,
            has_queued: false,
            arrived: 0,
            has_run: false,
            applied: 0,
        }
    }

    /// The sender's id, if this is a delivery from another child.
    pub(super) fn sender(&self) -> Option<u128> {
        match self.op {
            Op::Call { key: CallKey::Numbered { caller, is_send: true, .. }, .. } => Some(caller),
            _ => None,
        }
    }

    /// Whether the call comes from another child or the inbox.
    pub(super) fn is_message(&self) -> bool {
        self.sender().is_some() || self.post.is_some()
    }

    /// The message of a delivery that comes after the applied ones, if there are any and more follow.
    pub(super) fn later_message(&self) -> Option<&(u64, Bytes)> {
        self.batch.as_ref()?.more.get(self.applied.checked_sub(1)?)
    }

    /// Whether the message that is next is an ask.
    pub(super) fn is_ask(&self) -> bool {
        self.batch
            .as_ref()
            .is_some_and(|batch| batch.is_ask && self.applied == batch.more.len())
    }

    /// The key of the message that is next.
    pub(super) fn key(&self) -> Option<CallKey> {
        match (self.sender(), self.later_message()) {
            (Some(caller), Some(&(number, _))) => {
                Some(CallKey::Numbered { caller, number, floor: number, is_send: true })
            }
            _ => self.op.key().cloned(),
        }
    }

    /// The message that is next. Empty unless the call runs `handle`.
    pub(super) fn message(&self) -> Bytes {
        match (&self.op, self.later_message()) {
            (_, Some((_, message))) | (Op::Call { message, .. }, None) => message.clone(),
            _ => Bytes::new(),
        }
    }

    pub(super) fn refused(&self, refusal: Refusal) -> Answer {
        Answer::Refused { refusal, perhaps: self.has_run }
    }
}

/// An answer that waits for the store.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) call: Call,
    answer: Answer,
    /// The answer is held until this many changes of the in-memory record (the draft) are stored.
    changes: u64,
    /// The answer is also held until the child's store request with this number, or a later one, has succeeded.
    trip: u64,
}

/// The condition under which an answer may be sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs {
    /// The answer is part of the in-memory record (the draft), so it may be sent once the draft is stored (rules 1 and
    /// 4).
    Write,
    /// The answer depends on the state but is not stored. A store request that was sent after the call arrived must
    /// also confirm that the draft is current (rule 8).
    Proof,
}

fn overloaded(text: impl ToString) -> Refusal {
    Refusal::new(Why::Overloaded, text)
}

impl Child {
    pub(super) fn accept(&mut self, call: Call, step: &mut Step<'_>) {
        self.waiting_bytes += call.size;
        let most = step.sizes().calls;
        if self.calls() >= most {
            reached!(Calls);
            return step.refuse(&call, overloaded(format!("{most} calls wait for it already: send fewer at once")));
        }

        if self.calls() == 0 {
            self.first_deadline = None;
        }

        let call = Call {
            arrived: self.trips,
            has_queued: self.running.is_some() || !self.queue.is_empty(),
            ..call
        };

        // A repeat must not queue again: under overload it would miss its deadline, although the call has taken effect.
        let may_pass = call.has_queued && !call.is_message();
        let keys = self.draft.as_ref().filter(|_| may_pass).map(|it| &it.record.keys);
        if let Some(Seen::Done(outcome, first)) = keys.zip(call.op.key()).and_then(|(keys, key)| keys.find(key)) {
            return self.repeat(call, outcome, first, step);
        }

        // Deliveries may queue for longer than outside calls, so that an overloaded child still takes some.
        let allowed = call.deadline.since(step.now.time) / 4 * if call.sender().is_some() { 4 } else { 3 };
        if !self.queue.is_empty() && self.pace.saturating_mul(self.queue.len() as u32 + 2) > allowed {
            reached!(Pace);
            return step.refuse(&call, self.too_slow());
        }

        self.lacking_keys = self.lacking_keys.saturating_add(1);
        self.watch(call.deadline);
        self.queue.push_back(call);
    }

    /// Updates the pace. It falls quickly, so that one slow callback does not make the child refuse a burst of calls.
    pub(super) fn measure(&mut self, took: Duration) {
        self.pace = if self.pace.is_zero() {
            took
        } else {
            ((self.pace * 3 + took) / 4).min(took * 2)
        };
    }

    /// Whether a call that has queued would end after its caller has given up. A call that finds the child free always
    /// runs, and so corrects the pace.
    pub(super) fn is_too_late(&self, call: &Call, step: &Step<'_>) -> bool {
        call.has_queued && call.last_deadline < step.now.time + self.pace + self.pace / 4
    }

    pub(super) fn too_slow(&self) -> Refusal {
        let calls = self.queue.len();
        let pace = self.pace;
        overloaded(format!("{calls} calls wait for it, and each takes {pace:.0?}: send fewer, or use more children"))
    }

    fn watch(&mut self, deadline: Time) {
        self.first_deadline = Some(self.first_deadline.map_or(deadline, |first| first.min(deadline)));
    }

    /// Puts a call back at the head of the queue.
    pub(super) fn run_next(&mut self, call: Call) {
        self.watch(call.deadline);
        self.queue.push_front(call);
    }

    /// Puts a call back whose effects are discarded. Rule 36: a delivery starts again from its first message.
    pub(super) fn run_again(&mut self, call: Call) {
        self.run_next(Call { applied: 0, ..call });
    }

    pub(super) fn hold(&mut self, call: Call, answer: Answer, needs: Needs, step: &mut Step<'_>) {
        let changes = self.draft.as_ref().map_or(0, |draft| draft.record.changes());
        let trip = if needs == Needs::Proof { call.arrived + 1 } else { 0 };
        if self.draft.as_ref().is_some_and(|draft| changes <= draft.stored.changes) && trip <= self.verified {
            return step.answer(&call, answer);
        }

        self.watch(call.deadline);
        self.waiting.push(Waiting { call, answer, changes, trip });
    }

    /// Whether an answer still waits for a store request to confirm that the in-memory record is current.
    pub(super) fn needs_proof(&self) -> bool {
        self.waiting.iter().any(|waiting| waiting.trip > self.verified)
    }

    /// Sends the answers that the store has just confirmed.
    pub(super) fn release_answers(&mut self, step: &mut Step<'_>) {
        let Some(stored) = self.draft.as_ref().map(|draft| draft.stored.changes) else { return };
        let verified = self.verified;
        let answerable = self
            .waiting
            .extract_if(.., |waiting| waiting.changes <= stored && waiting.trip <= verified);
        for waiting in answerable {
            step.answer(&waiting.call, waiting.answer);
        }
    }

    /// Refuses the calls whose deadlines have passed. If such a call has already run, its effects stay in the in-memory
    /// record.
    pub(super) fn expire_calls(&mut self, step: &mut Step<'_>) {
        let now = step.now.time;
        let refusal = self.expiry();
        self.queue.retain(|call| {
            let is_alive = call.deadline > now;
            if !is_alive {
                step.refuse(call, refusal.clone());
            }
            is_alive
        });

        for waiting in self.waiting.extract_if(.., |waiting| waiting.call.deadline <= now) {
            step.refuse(&waiting.call, refusal.clone());
        }

        let calls = self.queue.iter().chain(self.waiting.iter().map(|waiting| &waiting.call));
        self.first_deadline = calls.map(|call| call.deadline).min();
    }

    /// The reason why a call has not been answered in time.
    pub(super) fn expiry(&self) -> Refusal {
        let is_busy = self.running.as_ref().is_some_and(|running| !running.waits_for_rows());
        let retry_failure = self
            .retries()
            .filter(|_| !is_busy)
            .map(Retry::failure)
            .max_by_key(Option::is_some);
        match retry_failure {
            Some(Some(error)) => Refusal::new(Why::Store, error),
            Some(None) => {
                Refusal::new(Why::Store, "the store has not answered in time: check that it runs and is not overloaded")
            }
            None if self.draft.is_none() && !is_busy => overloaded(
                "its node has had no memory to load it: send fewer calls at once, or raise the node's budget",
            ),
            None => Refusal::new(Why::Expired, "it was busy with other calls until the deadline: try again later"),
        }
    }
}
