//! Runs a child's calls and queries in order, each once its key is known to be new.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::VecDeque;

use bytes::Bytes;

use super::draft::{Draft, Found, Turn};
use super::queue::Needs;
use super::room::{Claimant, TooLarge};
use super::{Call, Child, Running, Step};
use crate::machine::{Effect, Job, Note, Ran, Work};
use crate::record::rejection::{is_rejection, unlabelled};
use crate::record::{Identity, Order, Outcome, RequestId, Seen, digest, is_another_call};
use crate::wire::{Answer, CallKey, Op, Refusal, Stop, Why};

/// How far a call has come that has left the queue.
enum Progress {
    /// The call runs, or has its answer.
    Begun,
    LacksRow(Call),
}

impl Child {
    pub(super) fn run_calls(&mut self, step: &mut Step<'_>) {
        if !step.is_hosted {
            for call in self.queue.drain(..) {
                step.refuse(&call, Refusal::new(Why::Moved, "it has moved to another node"));
            }
        }

        while self.running.is_none() && self.draft.as_ref().is_some_and(|draft| draft.may_run(step)) {
            let Some(call) = self.queue.pop_front() else { return };
            if call.deadline <= step.now.time {
                step.refuse(&call, self.expiry());
            } else if self.is_out_of_turn(&call) {
                step.refuse(&call, Refusal::new(Why::Overloaded, "its node must read the inbox again"));
            } else if let Progress::LacksRow(call) = self.begin_call(call, step) {
                // The read under way is likely to bring the row. If not, the next step gets here again.
                if self.fetch.is_none() {
                    self.lacking_keys = usize::MAX;
                }
                return self.queue.push_front(call);
            }
        }
    }

    fn begin_call(&mut self, call: Call, step: &mut Step<'_>) -> Progress {
        let Some(draft) = &mut self.draft else { return Progress::LacksRow(call) };
        // Rule 5: when a call runs again after a write conflict, the call keys in the reloaded record show whether its
        // earlier write was stored after all.
        match call.key().map_or(Found::Known(Seen::New), |key| draft.find_key(&key, step)) {
            Found::Unread => return Progress::LacksRow(call),
            Found::Unreadable(refusal) => self.decline(call, refusal, step),
            Found::Known(Seen::Done(outcome, first)) => self.repeat(call, outcome, first, step),
            // The receiver has a later message from this sender, so it has applied this one.
            Found::Known(Seen::Abandoned) if call.sender().is_some() => self.message_applied(call, step),
            Found::Known(Seen::Abandoned) => {
                let refusal = Refusal::new(Why::Abandoned, "its caller has stopped waiting");
                step.answer(&call, Answer::Refused { refusal, perhaps: true });
            }
            Found::Known(Seen::Failing(failing)) if failing.retry.wait_ms(step.now.wall_ms) > 0 => {
                let wait = Stop::Failing(failing.retry.wait_ms(step.now.wall_ms));
                self.end_delivery(call, Some((wait, failing.error)), step);
            }
            Found::Known(Seen::New | Seen::Failing(_)) => return self.begin_turn(call, step),
        }

        Progress::Begun
    }

    /// Answers a call whose key has an outcome.
    pub(super) fn repeat(&mut self, call: Call, outcome: Outcome, first: Option<Identity>, step: &mut Step<'_>) {
        let owner = first.and_then(|it| it.1?.principal);
        let caller = call.origin.as_ref().and_then(|it| it.principal);
        if owner.zip(caller).is_some_and(|(owner, caller)| owner != caller) {
            let text = "its key was used for another principal: give each principal keys of its own";
            let answer = Answer::Refused { refusal: Refusal::new(Why::KeyReused, text), perhaps: false };
            return self.hold(call, answer, Needs::Write, step);
        }

        let identity = || (digest(&call.message()), call.origin.as_deref().copied());
        if first.is_some_and(|first| is_another_call(first, identity())) {
            step.note(Note::KeyReused);
            let text = "its key was used for another message, and that call has been handled: if this call repeats it, \
                        do not send it again; otherwise give each call a key of its own";
            let answer = Answer::Refused { refusal: Refusal::new(Why::KeyReused, text), perhaps: true };
            return self.hold(call, answer, Needs::Write, step);
        }

        self.conclude(call, outcome, step);
    }

    fn begin_turn(&mut self, call: Call, step: &mut Step<'_>) -> Progress {
        let Some(draft) = self.draft.as_mut().filter(|draft| !draft.lacks_items_for(&call.op)) else {
            return Progress::LacksRow(call);
        };
        let state = if is_cached(&call.op, step) {
            &draft.stored.state
        } else {
            &draft.record.state
        };

        let ran = match &call.op {
            // Rule 114: the refusal is not stored, so it waits for the store like a query's answer.
            _ if call.must_exist && state.is_none() => Some(Ran::Refused(Refusal::not_found())),
            Op::Call { .. } | Op::Query { .. } => {
                let job = Job { state: state.clone(), ..Job::new(&draft.record, work(&call)) };
                self.begin_callback(call, job, step);
                return Progress::Begun;
            }
            Op::Settle(attempted) => {
                let attempted = (**attempted).clone();
                self.settle(call, attempted, step);
                return Progress::Begun;
            }
            Op::Delete { .. } => Some(deleted(vec![Order::Delete])),
            Op::Erase { rows, .. } => draft.erasure(rows).map(deleted),
            &Op::Unpark { number, redeliver, .. } => unparked(draft.unpark(number, redeliver)),
            &Op::Dismiss { request, fails, .. } => Some(dismissed(draft, request, fails)),
            Op::Expedite { work, .. } => Some(acted(Vec::from_iter(draft.record.expedite(work, step.now.wall_ms)))),
        };

        let Some(ran) = ran else { return Progress::LacksRow(call) };
        self.call_ran(call, ran, step);
        Progress::Begun
    }

    fn begin_callback(&mut self, call: Call, job: Job, step: &mut Step<'_>) {
        if self.is_too_late(&call, step) {
            return step.refuse(&call, self.too_slow());
        }
        let job = Job { principal: call.principal.clone(), call: Some(call.id), ..job };
        step.effects.push(Effect::Run(step.address.clone(), job));
        self.running = Some(Running::new(Some(call), step));
    }

    pub(super) fn call_ran(&mut self, call: Call, ran: Ran, step: &mut Step<'_>) {
        let (turn, outcome) = match ran {
            Ran::Done { state, orders, reply } => (Turn { state, orders }, Outcome::Reply(reply)),
            Ran::Failed(text) if call.is_message() => (Turn::default(), Outcome::Failed(unlabelled(text))),
            Ran::Failed(text) => (Turn::default(), Outcome::Failed(text)),
            Ran::Rejected(reply) => return self.reject(call, &reply, step),
            Ran::Refused(refusal) => return self.decline(call, refusal, step),
            Ran::Dropped => return self.run_next(call),
        };

        match call.key() {
            Some(key) => self.take_turn(call, &key, turn, outcome, step),
            None if is_cached(&call.op, step) => step.answer(&call, Answer::Done(outcome)),
            None => self.hold(call, Answer::Done(outcome), Needs::Proof, step),
        }
    }

    /// Applies a call to the in-memory record. The outcome is stored even if the call changes nothing (rule 7), because
    /// a repeat of the call could otherwise get a different outcome. So is a failure, unless the key is named (rule 11).
    pub(super) fn take_turn(&mut self, call: Call, key: &CallKey, turn: Turn, outcome: Outcome, step: &mut Step<'_>) {
        let Some(draft) = &mut self.draft else { return self.run_again(call) };
        let (claimant, outcome) = match (&call.op, outcome) {
            // The inbox counts the failure. Stored under the message's key, it would rule out a retry.
            (_, Outcome::Failed(text)) if call.post.is_some() => {
                return step.refuse(&call, Refusal::new(Why::BadMessage, text));
            }
            (Op::Call { key: CallKey::Named(_), .. }, failure @ Outcome::Failed(_)) => {
                return self.fail_without_key(call, failure, step);
            }
            (_, reply @ Outcome::Reply(_)) if call.is_ask() => (Claimant::Inside, reply),
            (_, Outcome::Reply(_)) if call.sender().is_some() => (Claimant::Inside, Outcome::Reply(Bytes::new())),
            (_, failure) if call.sender().is_some() => (Claimant::Relief, failure),
            (Op::Delete { .. } | Op::Unpark { .. } | Op::Dismiss { .. }, outcome) => (Claimant::Relief, outcome),
            (Op::Expedite { .. } | Op::Erase { .. }, outcome) => (Claimant::Relief, outcome),
            (_, outcome) => (Claimant::Outside, outcome),
        };

        let is_failure = matches!(outcome, Outcome::Failed(_));
        match (draft.make_room(&turn, Some((key, &outcome)), claimant, step), outcome) {
            (Ok(()), Outcome::Failed(text)) if call.sender().is_some() && !is_rejection(&text) => {
                self.message_failed(call, key, &text, step);
            }
            (Ok(()), outcome) => {
                draft.apply_call(&call, key, turn, &outcome, step);
                self.conclude(call, outcome, step);
            }
            (Err(TooLarge::Turn(text)), _) if !is_failure => {
                self.take_turn(call, key, Turn::default(), Outcome::Failed(text), step);
            }
            (Err(TooLarge::Turn(text)), _) => self.decline(call, Refusal::new(Why::Full, text), step),
            (Err(TooLarge::Record(refusal)), _) => self.decline(call, refusal, step),
        }
    }

    /// Rule 11: a failure leaves a named key unused, so that the caller's repeat succeeds once the cause is gone. Like a
    /// refusal, it waits until the store has confirmed that the key is unused.
    fn fail_without_key(&mut self, call: Call, failure: Outcome, step: &mut Step<'_>) {
        // The attempts that have queued behind a callback that hung would each hang again.
        let is_repeat = |other: &Call| other.op == call.op && other.principal == call.principal && other.post.is_none();
        let (repeats, others): (VecDeque<_>, _) = self.queue.drain(..).partition(is_repeat);
        self.queue = others;

        for call in std::iter::once(call).chain(repeats) {
            self.hold(call, Answer::Done(failure.clone()), Needs::Proof, step);
        }
    }

    /// Goes on with a call whose outcome is in the draft.
    pub(super) fn conclude(&mut self, call: Call, outcome: Outcome, step: &mut Step<'_>) {
        let call = Call { has_run: true, ..call };
        if let Some(post) = call.post {
            return self.take_post(call, post, outcome, step);
        }

        match (call.sender(), outcome) {
            (Some(_), Outcome::Reply(reply)) if call.is_ask() => self.ask_applied(call, reply, step),
            (Some(_), Outcome::Reply(_)) => self.message_applied(call, step),
            (Some(_), Outcome::Failed(text)) => self.end_delivery(call, Some((Stop::Failed, text)), step),
            (None, outcome) => self.hold(call, Answer::Done(outcome), Needs::Write, step),
        }
    }

    /// Refuses a call because of something in the draft.
    pub(super) fn decline(&mut self, call: Call, refusal: Refusal, step: &mut Step<'_>) {
        if call.sender().is_some() && (refusal.why.is_lasting() || call.applied > 0) {
            let stop = if refusal.why.is_lasting() { Stop::Refused } else { Stop::Unanswered };
            return self.end_delivery(call, Some((stop, refusal.text)), step);
        }
        let answer = call.refused(refusal);
        self.hold(call, answer, Needs::Proof, step);
    }
}

/// Whether a query is answered from the last stored state. Rows in memory are ahead of that state, so a kind with rows
/// answers every query like an ordinary one.
fn is_cached(op: &Op, step: &Step<'_>) -> bool {
    matches!(op, Op::Query { is_cached: true, .. }) && !step.kind().uses_rows
}

fn work(call: &Call) -> Work {
    if let Op::Query { query, .. } = &call.op {
        Work::Query(query.clone())
    } else if call.is_message() {
        let from = call.batch.as_ref().and_then(|batch| batch.from.clone()).map(Box::new);
        Work::Receive { message: call.message(), from, is_ask: call.is_ask() }
    } else {
        Work::Handle(call.message())
    }
}

fn deleted(orders: Vec<Order>) -> Ran {
    Ran::Done { state: None, orders, reply: Bytes::new() }
}

/// The result of an operator's act on one item. There are no orders if the item is absent.
fn acted(orders: Vec<Order>) -> Ran {
    Ran::Done {
        state: None,
        reply: Bytes::from_static(if orders.is_empty() { b"" } else { b"found" }),
        orders,
    }
}

fn unparked(orders: Found<Vec<Order>>) -> Option<Ran> {
    match orders {
        Found::Known(orders) => Some(acted(orders)),
        Found::Unreadable(refusal) => Some(Ran::Refused(refusal)),
        Found::Unread => None,
    }
}

fn dismissed(draft: &Draft, request: RequestId, fails: bool) -> Ran {
    match draft.record.pending.get(&request) {
        // Rule 89: the child could undo the activity before a running attempt lands.
        Some(pending) if pending.is_running() => {
            Ran::Refused(Refusal::new(Why::Overloaded, "an attempt of the activity is running: try again later"))
        }
        Some(_) => acted(vec![Order::Dismiss { request, fails }]),
        None => acted(Vec::new()),
    }
}
