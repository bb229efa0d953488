//! Runs a child's calls and queries in order, and holds their answers until the store has confirmed them.

use bytes::Bytes;
use process_hub::core::Time;

use super::draft::{TooLarge, Turn};
use super::{Child, Running, Step};
use crate::machine::{CallId, Job, Ran, Work};
use crate::record::{Order, Outcome, Seen};
use crate::wire::{Answer, CallKey, Op, Refusal, Why};

/// How many calls may wait for one child.
const MAX_CALLS: usize = 1_024;

/// One attempt of a call or a query.
#[derive(Debug)]
pub(in crate::machine) struct Call {
    pub(super) id: CallId,
    pub(super) op: Op,
    deadline: Time,
    /// How many requests the child had sent to the store when the call arrived.
    pub(super) arrived: u64,
    /// Whether the call has been applied to the in-memory record (the draft). If so, it may have been stored, even if
    /// the store reported a failure.
    pub(super) has_run: bool,
}

impl Call {
    pub(in crate::machine) fn new(id: CallId, op: Op, deadline: Time) -> Self {
        Self { id, op, deadline, arrived: 0, has_run: false }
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
enum Needs {
    /// The answer is part of the in-memory record (the draft), so it may be sent once the draft is stored (rules 1 and
    /// 4).
    Write,
    /// The answer depends on the state but is not stored. A store request that was sent after the call arrived must
    /// also confirm that the draft is current (rule 8).
    Proof,
}

impl Child {
    pub(super) fn accept(&mut self, call: Call, step: &mut Step<'_>) {
        step.shared.waiting_bytes += call.op.size();
        if self.calls() >= MAX_CALLS {
            let text = format!("{MAX_CALLS} calls wait for it already: send fewer at once");
            return step.refuse(&call, Refusal::new(Why::Overloaded, text));
        }
        if self.calls() == 0 {
            self.first_deadline = None;
        }
        self.watch(call.deadline);
        self.queue.push_back(Call { arrived: self.trips, ..call });
    }

    fn watch(&mut self, deadline: Time) {
        self.first_deadline = Some(self.first_deadline.map_or(deadline, |first| first.min(deadline)));
    }

    /// Puts a call back at the head of the queue.
    pub(super) fn run_again(&mut self, call: Call) {
        self.watch(call.deadline);
        self.queue.push_front(call);
    }

    pub(super) fn run_calls(&mut self, step: &mut Step<'_>) {
        if !step.is_hosted {
            self.queue.drain(..).for_each(|call| step.refuse(&call, Refusal::new(Why::Moved, "its shard has moved")));
        }
        while self.running.is_none() && self.draft.is_some() {
            let Some(call) = self.queue.pop_front() else { return };
            if call.deadline <= step.now.time {
                step.refuse(&call, self.expiry());
            } else {
                self.begin_call(call, step);
            }
        }
    }

    fn begin_call(&mut self, call: Call, step: &mut Step<'_>) {
        let Some(draft) = &mut self.draft else { return };
        // Rule 5: when a call runs again after a write conflict, the call keys in the reloaded record show whether its
        // earlier write was stored after all.
        if let Some(key) = call.op.key().filter(|_| !(sabotaged!(step, RerunWithoutKeys) && call.has_run)) {
            match draft.record.keys.find(key) {
                Seen::New => draft.record.keys.raise_floor(key),
                Seen::Done(outcome) if sabotaged!(step, AnswerRepeatEarly) => {
                    return step.answer(&call, Answer::Done(outcome.clone()));
                }
                Seen::Done(outcome) => {
                    let answer = Answer::Done(outcome.clone());
                    return self.hold(Call { has_run: true, ..call }, answer, Needs::Write, step);
                }
                Seen::Abandoned => {
                    let refusal = Refusal::new(Why::Abandoned, "its caller has stopped waiting");
                    return step.answer(&call, Answer::Refused { refusal, perhaps: true });
                }
            }
        }
        let (state, work) = match &call.op {
            Op::Call { message, .. } => (&draft.record.state, Work::Handle(message.clone())),
            Op::Query { query, is_cached: false } => (&draft.record.state, Work::Query(query.clone())),
            Op::Query { query, is_cached: true } => (&draft.stored.state, Work::Query(query.clone())),
            Op::Delete { .. } => {
                let deleted = Ran::Done { state: None, orders: vec![Order::Delete], reply: Bytes::new() };
                return self.call_ran(call, deleted, step);
            }
        };
        step.run(Job { state: state.clone(), published: draft.record.position().number, work, call: Some(call.id) });
        self.running = Some(Running { call: Some(call), is_outdated: false });
    }

    pub(super) fn call_ran(&mut self, call: Call, ran: Ran, step: &mut Step<'_>) {
        let (turn, outcome) = match ran {
            Ran::Done { state, orders, reply } => (Turn { state, orders }, Outcome::Reply(reply)),
            Ran::Failed(text) => (Turn::default(), Outcome::Failed(text)),
            Ran::Refused(refusal) => {
                let answer = call.refused(refusal);
                return self.hold(call, answer, Needs::Proof, step);
            }
        };
        let (key, message) = match &call.op {
            Op::Query { is_cached: true, .. } => return step.answer(&call, Answer::Done(outcome)),
            Op::Query { .. } => return self.hold(call, Answer::Done(outcome), Needs::Proof, step),
            Op::Call { key, message } => (key, message.clone()),
            Op::Delete { key } => (key, Bytes::new()),
        };
        match self.take_turn(key, &message, turn, outcome, step) {
            Ok(outcome) => self.hold(Call { has_run: true, ..call }, Answer::Done(outcome), Needs::Write, step),
            Err(refusal) => self.call_ran(call, Ran::Refused(refusal), step),
        }
    }

    /// Applies a call to the in-memory record, and returns its outcome. The outcome is stored even if the call changes
    /// nothing (rule 7) or has failed (rule 11), because a repeat of the call could otherwise get a different outcome.
    fn take_turn(
        &mut self,
        key: &CallKey,
        message: &Bytes,
        turn: Turn,
        outcome: Outcome,
        step: &mut Step<'_>,
    ) -> Result<Outcome, Refusal> {
        let Some(draft) = &mut self.draft else { return Err(Refusal::new(Why::Moved, "its record is not loaded")) };
        let (outcome, key_size) = match (key, outcome) {
            (CallKey::Numbered { is_send: true, .. }, Outcome::Reply(_)) => (Outcome::Reply(Bytes::new()), 0),
            (CallKey::Numbered { .. }, outcome) => (outcome, 0),
            (CallKey::Named(name), outcome) => (outcome, name.len()),
        };
        let is_failure = matches!(outcome, Outcome::Failed(_));
        if sabotaged!(step, SkipUnchangedWrite) && turn.state == draft.record.state && turn.orders.is_empty()
            || sabotaged!(step, ForgetFailure) && is_failure
        {
            return Ok(outcome);
        }
        match draft.check_room(&turn, key_size + outcome.size(), step) {
            Ok(()) => {
                draft.apply_call(key, message, turn, &outcome, step);
                Ok(outcome)
            }
            Err(TooLarge::Turn(text)) if !is_failure => {
                self.take_turn(key, message, Turn::default(), Outcome::Failed(text), step)
            }
            Err(TooLarge::Turn(text)) => Err(Refusal::new(Why::Full, text)),
            Err(TooLarge::Record(refusal)) => Err(refusal),
        }
    }

    fn hold(&mut self, call: Call, answer: Answer, needs: Needs, step: &Step<'_>) {
        let changes =
            self.draft.as_ref().filter(|_| !sabotaged!(step, ReplyBeforeWrite)).map_or(0, |draft| draft.changes);
        let trip =
            if needs == Needs::Proof { call.arrived + u64::from(!sabotaged!(step, AnswerStaleQuery)) } else { 0 };
        self.watch(call.deadline);
        self.waiting.push(Waiting { call, answer, changes, trip });
    }

    /// Whether an answer still waits for a store request to confirm that the in-memory record is current.
    pub(super) fn needs_proof(&self) -> bool {
        self.waiting.iter().any(|waiting| waiting.trip > self.verified)
    }

    pub(super) fn release_answers(&mut self, step: &mut Step<'_>) {
        let Some(stored) = self.draft.as_ref().map(|draft| draft.stored.changes) else { return };
        let verified = self.verified;
        for waiting in self.waiting.extract_if(.., |waiting| waiting.changes <= stored && waiting.trip <= verified) {
            step.answer(&waiting.call, waiting.answer);
        }
    }

    /// Refuses the calls whose deadlines have passed. If such a call has already run, its effects stay in the in-memory
    /// record.
    pub(super) fn expire_calls(&mut self, step: &mut Step<'_>) {
        let (now, refusal) = (step.now.time, self.expiry());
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
    fn expiry(&self) -> Refusal {
        match self.trip.as_ref().filter(|_| self.running.is_none()).map(|trip| trip.failure()) {
            Some(Some(error)) => Refusal::new(Why::Store, error),
            Some(None) => {
                Refusal::new(Why::Store, "the store has not answered in time: check that it runs and is not overloaded")
            }
            None => Refusal::new(Why::Expired, "it was busy with other calls until the deadline: try again later"),
        }
    }
}
