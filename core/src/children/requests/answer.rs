//! Answers each start or stop request exactly once: when it completes, or at its deadline.

use core::time::Duration;

use crate::children::requests::{OpenRequest, RequestNumber, Requests, StopRequest};
use crate::config::HubConfig;
use crate::driver::Reply;
use crate::membership::peers::peer::Peer;
use crate::request::{OnFailure, StartError, StartOutcome, StopError};
use crate::site::Site;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::Phase;

/// The step by which the deadline of an expired request's remainder is extended.
const REMAINDER_EXTENSION: Duration = Duration::from_secs(1);

impl Requests {
    /// Answers the requests that have completed. Stops early to return a rollback that has starts to remove.
    pub(crate) fn answer_completed(&mut self, step: &mut Step<'_>, site: &Site) -> Option<RequestNumber> {
        while let Some(number) = self.touched.pop_first() {
            match self.open.get(&number) {
                Some(OpenRequest::Start(start))
                    if start.is_resolved() && start.uncertain_outcome_count > 0 && !site.is_acked_by_all(start.op) =>
                {
                    self.await_ack(number);
                }
                Some(OpenRequest::Start(start)) if start.is_resolved() => {
                    let rollback = start.on_failure == OnFailure::Rollback && start.has_failed();
                    let recorded = start.reply.is_none() || self.is_replicated(site, start.op);
                    if rollback {
                        if let Some(undo) = self.roll_back(step.now, site, number) {
                            return Some(undo);
                        }
                    } else if recorded {
                        self.answer_start(step, site.config(), number);
                    } else {
                        self.await_ack(number);
                    }
                }
                Some(OpenRequest::Stop(stop)) if stop.must_look_again() => match site.is_acked_by_all(stop.op) {
                    true => self.look_again(site, number),
                    false => self.await_ack(number),
                },
                Some(OpenRequest::Stop(stop)) if stop.is_resolved() => {
                    if !stop.is_confirmed(site) {
                        self.await_ack(number);
                    } else if !self.recheck_stop(site, number) {
                        self.answer_stop(step, number, true);
                    }
                }
                _ => {}
            }
        }

        None
    }

    /// Whether operation `op` would survive the loss of this node. Another member, if there is one, must have
    /// acknowledged it. With leases, a quorum must have it.
    pub(crate) fn is_replicated(&self, site: &Site, op: u64) -> bool {
        if sabotaged!(site.config(), AnswerAlone) {
            return true;
        }

        if let Some(needed) = site.quorum().votes_needed()
            && site.quorum().is_leased()
        {
            let others = site.view_peers();
            let have = others.filter(|peer| peer.acked_op() >= op).count();
            // This node has the operation too.
            return have + 1 >= needed as usize;
        }

        // Prefer ready members: a change that only leaving members hold may vanish with them.
        let stays = |peer: &&Peer| peer.phase() == Some(Phase::Ready);
        let some_stay = site.view_peers().any(|peer| stays(&peer));
        let mut others = site.view_peers().filter(|peer| !some_stay || stays(peer)).peekable();
        others.peek().is_none() || others.any(|peer| peer.acked_op() >= op)
    }

    fn answer_start(&mut self, step: &mut Step<'_>, config: &HubConfig, number: RequestNumber) {
        let Some(OpenRequest::Start(start)) = self.remove(number) else { return };
        if let Some(id) = start.reply {
            let result = start.result(false);
            if sabotaged!(config, AnswerTwice) {
                step.reply(id, Reply::Start(Ok(StartOutcome::Done(result.clone()))));
            }
            step.reply(id, Reply::Start(Ok(StartOutcome::Done(result))));
        }
    }

    /// Undoes a whole start request that has partly failed. The caller is answered once none of its children runs.
    /// Returns the number of the stop that does so, if it has starts to remove.
    fn roll_back(&mut self, now: Time, site: &Site, number: RequestNumber) -> Option<RequestNumber> {
        let Some(OpenRequest::Start(mut start)) = self.remove(number) else { return None };
        if !start.has_failed() && !self.is_replicated(site, start.op) {
            start.time_out_unreplicated();
        }

        // The rollback shares the request's deadline. Children that have not ended by then are still stopped.
        let deadline = start.deadline.max(now);
        let undo = self.insert_at_front(OpenRequest::Stop(StopRequest::rollback_of(start, deadline)));
        self.is_rolling_back(undo).then_some(undo)
    }

    /// Fails all requests of a node that leaves before it has joined. It lacks the hub's list of children, so it cannot
    /// carry them out.
    pub(crate) fn reject_all(&mut self, step: &mut Step<'_>, site: &Site) {
        while let Some(number) = self.next_unprocessed() {
            self.expire_untouched(step, site, number, self.len());
        }
    }

    /// Fails a request that was never begun, because this node is joining, locked, leaving or congested.
    fn expire_untouched(&mut self, step: &mut Step<'_>, site: &Site, number: RequestNumber, open: usize) {
        let hub = site.config().id.clone();
        let (id, reply) = match self.remove(number) {
            Some(OpenRequest::Start(start)) => {
                let error = match site.phase {
                    Phase::Joining => StartError::Joining(hub),
                    Phase::Ready if site.quorum().is_locked() => StartError::Locked(hub),
                    Phase::Leaving => StartError::Leaving,
                    Phase::Ready => StartError::Overloaded(open),
                };
                (start.reply, Reply::Start(Err(error)))
            }
            Some(OpenRequest::Stop(stop)) => {
                let error = match site.phase {
                    Phase::Joining => StopError::Joining(hub),
                    Phase::Ready if site.quorum().is_locked() => StopError::Locked(hub),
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

    /// Queues the unprocessed children of an expired request, unless this node is leaving or locked: after a lock, a
    /// late stop could remove a newer start. A rollback names the exact starts to remove, so it always continues.
    fn queue_remainder(&mut self, site: &Site, number: RequestNumber) {
        let continues = self.is_rolling_back(number) || (!site.refuses_requests() && !site.quorum().is_locked());
        if continues && let Some(rest) = self.open.get(&number).and_then(OpenRequest::remainder) {
            self.insert_at_front(rest);
        }
    }

    /// Extends the deadline of the rest of an expired request, whose caller already has its answer, until its children
    /// are processed. Returns false for any other request.
    pub(crate) fn extend_remainder(&mut self, now: Time, site: &Site, number: RequestNumber) -> bool {
        let Some(open) = self.open.get_mut(&number).filter(|open| open.has_work()) else { return false };
        let is_locked = site.quorum().is_locked();
        let deadline = match open {
            OpenRequest::Start(start)
                if start.reply.is_none() && start.on_failure == OnFailure::Continue && !is_locked =>
            {
                &mut start.deadline
            }
            OpenRequest::Stop(stop) if stop.reply.is_none() && (!is_locked || stop.is_rollback) => &mut stop.deadline,
            _ => return false,
        };

        self.deadlines.remove(&(*deadline, number));
        *deadline = now + REMAINDER_EXTENSION;
        self.deadlines.insert((*deadline, number));
        true
    }

    /// Answers a request with its current result, because its deadline has passed. Returns the rollback that
    /// this begins, if it has starts to remove.
    pub(crate) fn expire(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        number: RequestNumber,
        open_requests: usize,
    ) -> Option<RequestNumber> {
        match self.open.get(&number) {
            Some(open) if open.is_untouched() => self.expire_untouched(step, site, number, open_requests),
            Some(OpenRequest::Start(start))
                if start.existence_checked_count.is_none() && start.on_failure == OnFailure::Rollback =>
            {
                if start.is_resolved() && !start.has_failed() && self.is_replicated(site, start.op) {
                    // The request completed in the same step in which it expired.
                    self.answer_start(step, site.config(), number);
                } else {
                    return self.roll_back(step.now, site, number);
                }
            }
            Some(OpenRequest::Start(start)) => {
                let recorded = self.is_replicated(site, start.op);
                self.queue_remainder(site, number);
                if let Some(OpenRequest::Start(start)) = self.open.get_mut(&number)
                    && !recorded
                {
                    reached!(StartUnrecorded);
                    start.time_out_unreplicated();
                }
                self.answer_start(step, site.config(), number);
            }
            Some(OpenRequest::Stop(stop)) => {
                let confirmed = stop.is_confirmed(site);
                self.queue_remainder(site, number);
                // Check the stop again: a member may have reported a new instance after the last known one ended.
                self.recheck_stop(site, number);
                self.answer_stop(step, number, confirmed);
            }
            None => {}
        }

        None
    }
}
