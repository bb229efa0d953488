//! Answers each start or stop request exactly once: when it completes, or at its deadline.

use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::driver::Reply;
use crate::hub::{Hub, Step};
use crate::peers::peer::Peer;
use crate::protocol::Phase;
use crate::registry::{Dot, Key};
use crate::request::{OnFailure, StartError, StartOutcome, StartResult, StopError, StopOutcome};
use crate::requests::{Caller, Number, Open, StopRequest, StopSlot};

impl Hub {
    /// Answers every request that has completed.
    pub(crate) fn answer_requests(&mut self, step: &mut Step<'_>) {
        while let Some(number) = self.requests.next_touched() {
            match self.requests.get(number) {
                Some(Open::Start(start)) if start.is_resolved() && start.doubts > 0 && !self.is_confirmed(start.op) => {
                    self.requests.awaits_ack(number);
                }
                Some(Open::Start(start)) if start.is_resolved() => {
                    let rollback = start.on_failure == OnFailure::Rollback && start.has_failed();
                    let recorded = start.reply.is_none() || self.is_recorded(start.op);
                    match (rollback, recorded) {
                        (true, _) => self.roll_back(step, number),
                        (false, true) => self.answer_start(step, number),
                        (false, false) => self.requests.awaits_ack(number),
                    }
                }
                Some(Open::Stop(stop)) if stop.is_resolved() => {
                    if !self.is_confirmed(stop.op) {
                        self.requests.awaits_ack(number);
                    } else if !self.recheck_stop(number) {
                        self.answer_stop(step, number, true);
                    }
                }
                _ => {}
            }
        }
    }

    /// Whether operation `op` would survive the loss of this node. Another member, if there is one, must have
    /// acknowledged it. With leases, a quorum must have it.
    fn is_recorded(&self, op: u64) -> bool {
        if sabotaged!(self, AnswerAlone) {
            return true;
        }
        if let Some(needed) = self.quorum.needed().filter(|_| self.quorum.is_leased()) {
            let others = self.partners();
            let have = others.filter(|peer| peer.acked_op() >= op).count();
            return have + 1 >= needed as usize;
        }
        // Prefer ready members: a change that only leaving members hold may vanish with them.
        let stays = |peer: &&Peer| peer.phase == Some(Phase::Ready);
        let some_stay = self.partners().any(|peer| stays(&peer));
        let mut others = self.partners().filter(|peer| !some_stay || stays(peer)).peekable();
        others.peek().is_none() || others.any(|peer| peer.acked_op() >= op)
    }

    /// Whether every other member of the view has acknowledged operation `op`.
    pub(crate) fn is_confirmed(&self, op: u64) -> bool {
        self.partners().all(|peer| peer.acked_op() >= op)
    }

    /// The other members of the view, which excludes peers that were not admitted.
    pub(crate) fn partners(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(|peer| peer.takes_part() && self.view.has(&peer.member))
    }

    fn answer_start(&mut self, step: &mut Step<'_>, number: Number) {
        let Some(Open::Start(start)) = self.requests.remove(number) else { return };
        if let Some(id) = start.reply {
            let result = start.result(false);
            if sabotaged!(self, AnswerTwice) {
                answer(step, id, Ok(StartOutcome::Done(result.clone())));
            }
            step.reply(id, Reply::Start(Ok(StartOutcome::Done(result))));
        }
    }

    /// Undoes a whole start request that has partly failed. Like any stop, this handles a limited number of children
    /// per step. The caller is answered once none of the request's children runs.
    fn roll_back(&mut self, step: &mut Step<'_>, number: Number) {
        let Some(Open::Start(mut start)) = self.requests.remove(number) else { return };
        if !start.has_failed() && !self.is_recorded(start.op) {
            start.unrecorded();
        }
        // The rollback shares the request's deadline. Children that have not ended by then are still stopped.
        let deadline = start.deadline.max(step.now);
        let undo = self.requests.insert_first(Open::Stop(StopRequest::undoing(start, deadline)));
        if self.requests.is_undoing(undo) {
            self.stop_slice(step, undo, self.config.slice());
        }
    }

    pub(crate) fn await_stopped(&mut self, number: Number, key: &Key, dots: SmallVec<[Dot; 1]>) {
        let pending = self.is_claimed(key, &dots);
        let slot = StopSlot { id: key.id.clone(), dots, nodes: Vec::new(), failure: None, pending };
        let Some(Open::Stop(stop)) = self.requests.get_mut(number) else { return };
        let at = stop.push(slot);
        self.requests.await_key(key, number, at);
    }

    /// Fails a request that was never begun, because this node is joining, locked, leaving or congested.
    pub(crate) fn expire_untouched(&mut self, step: &mut Step<'_>, number: Number) {
        let (hub, open) = (self.config.id.clone(), self.open_requests());
        let (id, reply) = match self.requests.remove(number) {
            Some(Open::Start(start)) => {
                let error = match self.phase {
                    Phase::Joining => StartError::Joining(hub),
                    Phase::Ready if self.quorum.is_locked() => StartError::Locked(hub),
                    Phase::Leaving => StartError::Leaving,
                    Phase::Ready => StartError::Overloaded(open),
                };
                (start.reply, Reply::Start(Err(error)))
            }
            Some(Open::Stop(stop)) => {
                let error = match self.phase {
                    Phase::Joining => StopError::Joining(hub),
                    Phase::Ready if self.quorum.is_locked() => StopError::Locked(hub),
                    Phase::Leaving => StopError::Leaving,
                    Phase::Ready => StopError::Overloaded(open),
                };
                (stop.reply, Reply::Stop(Err(error)))
            }
            None => return,
        };
        if let Some(id) = id {
            step.reply(id, reply);
        }
    }

    /// Queues the unprocessed children of an expired request, unless this node is leaving or locked (has no quorum):
    /// after a lock, a late stop could remove a newer start. A rollback names the exact starts to remove, so it always
    /// continues.
    fn queue_rest(&mut self, number: Number) {
        if self.requests.is_undoing(number) || (self.phase != Phase::Leaving && !self.quorum.is_locked()) {
            self.requests.queue_rest(number);
        }
    }

    pub(crate) fn expire_requests(&mut self, step: &mut Step<'_>) {
        for _ in 0..self.config.slice() {
            let Some(number) = self.requests.next_expired(step.now) else { break };
            if self.requests.is_rest(number) && (!self.quorum.is_locked() || self.requests.is_undoing(number)) {
                // The caller already has its answer, so keep extending the deadline until the remaining children are
                // processed.
                self.requests.put_off(number, step.now + core::time::Duration::from_secs(1));
            } else {
                self.expire_request(step, number);
            }
        }
    }

    /// Answers a request with its current result, because its deadline has passed.
    pub(crate) fn expire_request(&mut self, step: &mut Step<'_>, number: Number) {
        match self.requests.get(number) {
            Some(open) if open.is_untouched() => self.expire_untouched(step, number),
            Some(Open::Start(start)) if start.checked.is_none() && start.on_failure == OnFailure::Rollback => {
                if start.is_resolved() && !start.has_failed() && self.is_recorded(start.op) {
                    // The request completed in the same step in which it expired.
                    self.answer_start(step, number);
                } else {
                    self.roll_back(step, number);
                }
            }
            Some(Open::Start(start)) => {
                let recorded = self.is_recorded(start.op);
                self.queue_rest(number);
                if let Some(Open::Start(start)) = self.requests.get_mut(number)
                    && !recorded
                {
                    reached!(StartUnrecorded);
                    start.unrecorded();
                }
                self.answer_start(step, number);
            }
            Some(Open::Stop(stop)) => {
                let confirmed = self.is_confirmed(stop.op);
                self.queue_rest(number);
                // Check the stop again: a member may have reported a new instance after the last known one ended.
                self.recheck_stop(number);
                self.answer_stop(step, number, confirmed);
            }
            None => {}
        }
    }
}

pub(super) fn answer(step: &mut Step<'_>, id: Caller, outcome: Result<StartOutcome, StartError>) {
    step.reply(id, Reply::Start(outcome));
}

/// Answers the caller whose start was undone.
pub(crate) fn answer_rolled_back(step: &mut Step<'_>, id: Caller, result: StartResult) {
    answer(step, id, Ok(StartOutcome::Done(result)));
}

/// Answers the caller of a stop.
pub(crate) fn answer_stopped(step: &mut Step<'_>, id: Caller, outcome: StopOutcome) {
    step.reply(id, Reply::Stop(Ok(outcome)));
}
