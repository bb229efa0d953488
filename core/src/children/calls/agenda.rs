//! Works off the messages that an input has set in motion.
//!
//! Sending one message can release others: a backlog returns its calls, or frees the senders that it has held back.
//! Each of those messages is sent again, and can release more. The files below only report such consequences, and this
//! file keeps them on a stack. So the work goes depth first: all consequences of one message come before the next
//! message, which keeps each sender's messages in order.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::keep::Released;
use super::send::{LocalOutcome, LocalSend};
use super::waiting::Retry;
use super::{Calls, Routes};
use crate::driver::CallKey;
use crate::id::ChildId;
use crate::registry::Key;
use crate::request::CallError;
use crate::step::Step;

enum Task {
    /// Sends the open call with this number.
    Send(u64),
    /// Offers the waiting cast with this number to its keeper.
    Offer(u64),
    /// Acts on the outcome of a local delivery, after the messages that the delivery has released.
    Conclude(LocalOutcome),
    /// Returns an unhandled call to its caller's node.
    Return(ChildId, CallKey),
    /// Begins to send the messages that wait for this child.
    BeginRetry(Key),
    /// Continues with those messages, after one of them was sent.
    ContinueRetry(Retry),
}

/// The tasks that remain. The last one runs next. The usual call adds none, and so allocates nothing.
#[derive(Default)]
struct Agenda(Vec<Task>);

impl Agenda {
    /// Puts a task ahead of all others.
    fn push(&mut self, task: Task) {
        self.0.push(task);
    }

    /// Puts the consequences of a local delivery ahead of all others. The released messages are older, and go first.
    fn push_local(&mut self, sent: LocalSend) {
        self.push(Task::Conclude(sent.outcome));
        self.push_released(&sent.key, sent.released);
    }

    /// Puts the released messages ahead of all others: the returned calls from the oldest on, and then the held senders.
    fn push_released(&mut self, key: &Key, released: Released) {
        if released.frees_senders {
            self.push(Task::BeginRetry(key.clone()));
        }
        for call in released.returned.into_iter().rev() {
            self.push(Task::Return(key.id.clone(), call));
        }
    }
}

impl Calls {
    /// Sends an open call, and all messages that this releases.
    pub(super) fn send(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, number: u64) {
        let mut agenda = Agenda::default();
        self.send_one(step, routes, number, &mut agenda);
        self.work_off(step, routes, agenda);
    }

    /// Sends the messages that a child's backlog has released.
    pub(super) fn follow_up(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key, released: Released) {
        if released.is_empty() {
            return;
        }

        let mut agenda = Agenda::default();
        agenda.push_released(key, released);
        self.work_off(step, routes, agenda);
    }

    /// Sends a child's waiting messages in order, now that a copy is up.
    pub(crate) fn retry_waiting(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key) {
        let mut agenda = Agenda::default();
        self.begin_retry(step, routes, key, &mut agenda);
        self.work_off(step, routes, agenda);
    }

    /// Offers the casts that have waited long enough for an instance, for a slice of their children.
    pub(crate) fn offer_due_casts(&mut self, step: &mut Step<'_>, routes: &Routes<'_>) {
        for _ in 0..routes.site.config().rechecks_per_step() {
            let Some(key) = self.offers.pop_due(step.now) else { break };
            let casts = self.casts_to_offer(&key);
            self.work_off(step, routes, Agenda(casts.into_iter().rev().map(Task::Offer).collect()));

            if !self.casts_to_offer(&key).is_empty() {
                self.offers.casts_remain(step.now, &key);
            }
        }
    }

    fn work_off(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, mut agenda: Agenda) {
        while let Some(task) = agenda.0.pop() {
            match task {
                Task::Send(number) => self.send_one(step, routes, number, &mut agenda),
                Task::Offer(number) => self.offer_one(step, routes, number, &mut agenda),
                Task::Conclude(outcome) => self.conclude(step, outcome, &mut agenda),
                Task::Return(id, call) => self.return_call(step, routes, id, &call, &mut agenda),
                Task::BeginRetry(key) => self.begin_retry(step, routes, &key, &mut agenda),
                Task::ContinueRetry(retry) => self.continue_retry(retry, &mut agenda),
            }
        }
    }

    fn send_one(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, number: u64, agenda: &mut Agenda) {
        match self.dispatch(step, routes, number) {
            Some(sent) if sent.released.is_empty() => self.conclude(step, sent.outcome, agenda),
            Some(sent) => agenda.push_local(sent),
            None => {}
        }
    }

    fn offer_one(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, number: u64, agenda: &mut Agenda) {
        if let Some(sent) = self.offer(step, routes, number) {
            agenda.push_local(sent);
        }
    }

    fn conclude(&mut self, step: &mut Step<'_>, outcome: LocalOutcome, agenda: &mut Agenda) {
        let LocalOutcome { number, stays_open, admitted } = outcome;
        match admitted {
            Ok(()) if stays_open => {}
            Ok(()) => self.confirm_cast(step, number),
            // No other node has seen the number, so the message keeps it for the next copy. These repeats end, because
            // `Call::sent_to` excludes each copy that has refused.
            Err(CallError::NotFound(_)) => agenda.push(Task::Send(number)),
            Err(error) => self.answer(step, number, Err(error)),
        }
    }

    /// Returns an unhandled call to its caller's node, which sends the call to the child's next copy.
    fn return_call(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        id: ChildId,
        call: &CallKey,
        agenda: &mut Agenda,
    ) {
        let not_found = Err(CallError::NotFound(id));
        if call.caller.node != routes.site.me.node || self.pinned_casts.contains(call) {
            return self.reply(step, routes.site, call, not_found);
        }

        // This node sent the call to itself. Answer under the identity that it had then (`call.caller`), since it may
        // have raised its boot meanwhile.
        if let Some(renumbered) = self.reply_arrived(step, &call.caller, call.number, not_found) {
            agenda.push(Task::Send(renumbered));
        }
    }

    fn begin_retry(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key, agenda: &mut Agenda) {
        // A driver may send to a local instance without the core, so the next dispatch would come too late for this.
        self.await_own_casts_here(step, routes, key);
        if sabotaged!(self.defect, KeepWaiting) {
            return;
        }

        let waiting = self.take_waiting(key);
        self.retry_oldest(key, waiting, agenda);
    }

    fn continue_retry(&mut self, retry: Retry, agenda: &mut Agenda) {
        if self.is_held_back(&retry) {
            // The later messages would be held back too.
            self.abandon_retry(retry);
        } else {
            self.retry_oldest(&retry.key, retry.later, agenda);
        }
    }

    /// Plans to send the oldest message in `waiting` that is still open, and then to continue with the later ones.
    fn retry_oldest(&mut self, key: &Key, mut waiting: BTreeSet<u64>, agenda: &mut Agenda) {
        while let Some(number) = waiting.pop_first() {
            if let Some(renumbered) = self.renumber(number) {
                agenda.push(Task::ContinueRetry(Retry { key: key.clone(), number, renumbered, later: waiting }));
                agenda.push(Task::Send(renumbered));
                return;
            }
        }
    }
}
