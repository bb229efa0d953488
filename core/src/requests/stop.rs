//! Stop requests: this node removes the child's starts that it knows of, broadcasts the removal, and waits until no
//! copy of the child is left.

use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::config::limits;
use crate::driver::{Effect, Reply};
use crate::hub::{Hub, Step};
use crate::id::{ChildId, NodeId, RequestId};
use crate::protocol::Phase;
use crate::registry::{Dot, Key, Row};
use crate::request::{ChildFailure, StopError, StopOptions, StopOutcome};
use crate::requests::answer::{answer_rolled_back, answer_stopped};
use crate::requests::{Caller, Number, Open, Outcome, StopRequest, StopSlot};

impl Hub {
    pub(crate) fn stop(&mut self, step: &mut Step<'_>, id: RequestId, ids: Vec<ChildId>, options: StopOptions) {
        let refused = match (ids.is_empty(), self.phase, self.open_requests()) {
            (true, _, _) => Some(StopError::NoChildren),
            (_, Phase::Leaving, _) => Some(StopError::Leaving),
            _ if self.quorum.is_locked() => Some(StopError::Locked(self.config.id.clone())),
            (_, _, open) if open >= limits::OPEN_REQUESTS => Some(StopError::Overloaded(open)),
            _ => None,
        };
        if let Some(error) = refused {
            step.fx.push(Effect::Reply { id, reply: Reply::Stop(Err(error)) });
            return;
        }
        let mut request = StopRequest::new(Some(Caller::Driver(id)), ids, step.now + options.timeout);
        request.wait = options.wait;
        self.requests.insert(Open::Stop(request));
    }

    pub(crate) fn stop_slice(&mut self, step: &mut Step<'_>, number: Number, most: usize) -> usize {
        let Some(Open::Stop(stop)) = self.requests.get_mut(number) else { return 0 };
        let count = most.min(stop.todo.len());
        let some: Vec<(ChildId, Option<Dot>)> = stop.todo.drain(..count).collect();
        let more = !stop.todo.is_empty();
        for (id, only) in some {
            let key = Key::new(&id);
            let starts = self.registry.record(&key).map_or(&[][..], |record| record.starts());
            let dots: SmallVec<[Dot; 1]> = match only {
                Some(dot) => SmallVec::from([dot]),
                None => starts.iter().map(|start| start.dot).collect(),
            };
            if dots.is_empty() {
                self.not_found(number, id);
            } else {
                let awaited = if only.is_none() { self.with_removed(&key, &dots) } else { dots.clone() };
                self.retract(step, &key, &dots);
                self.await_stopped(number, &key, awaited);
            }
        }
        if let Some(Open::Stop(stop)) = self.requests.get_mut(number) {
            stop.op = self.replication.op();
            if let Some(id) = stop.reply.take_if(|_| !stop.wait && !more) {
                answer_stopped(step, id, StopOutcome::Initiated);
            }
        }
        if !more {
            self.requests.mark_processed(number);
        }
        count
    }

    /// Returns the start ids in `dots`, plus those of already removed starts that still have copies, because the caller
    /// expects no copy to run after the stop.
    fn with_removed(&self, key: &Key, dots: &[Dot]) -> SmallVec<[Dot; 1]> {
        let rows = self.registry.record(key).map_or(&[][..], |record| record.rows()).iter().map(Row::dot);
        let removed = rows.filter(|dot| !dots.contains(dot) && self.registry.context().covers(*dot));
        dots.iter().copied().chain(removed).collect()
    }

    /// Makes open stops also wait for a copy of an already removed start, whose row has arrived only now.
    /// A member reports such rows before it acknowledges the stop, so later starts of the child cannot prolong the wait
    /// without end.
    pub(crate) fn await_late_row(&mut self, from: &NodeId, key: &Key, dot: Dot) {
        for (number, at) in self.requests.stops_of(key) {
            let is_declared = self.registry.record(key).is_some_and(|record| record.has(dot));
            if is_declared || !self.registry.context().covers(dot) {
                return;
            }
            let Some(Open::Stop(stop)) = self.requests.get_mut(number) else { continue };
            let is_unacked = self.peers.get(from).is_some_and(|peer| peer.acked_op() < stop.op);
            let dots = &mut stop.slots[at].dots;
            // A new stream repeats `dots` as one list.
            if is_unacked && !stop.undoes && dots.len() < limits::BATCH && !dots.contains(&dot) {
                dots.push(dot);
            }
        }
    }

    fn not_found(&mut self, number: Number, id: ChildId) {
        let failure = Some((None, ChildFailure::NotFound));
        let slot = StopSlot { id, dots: SmallVec::new(), nodes: Vec::new(), failure, pending: false };
        if let Some(Open::Stop(stop)) = self.requests.get_mut(number) {
            stop.push(slot);
        }
    }

    /// Removes starts of a child and broadcasts the removal, on a user's request or because the child has finished.
    pub(crate) fn retract(&mut self, step: &mut Step<'_>, key: &Key, dots: &[Dot]) {
        self.replication.count_op();
        self.outbox.stop(&self.registry, &key.id, dots);
        for dot in dots {
            self.resolve(*dot, || Outcome::Failed(None, ChildFailure::Stopped));
        }
        self.undeclare(step, key, dots);
    }

    /// Whether any member has a row (a record of an instance) for one of the starts in `dots`. A lost member's rows
    /// count until they are cleaned up.
    pub(crate) fn is_claimed(&self, key: &Key, dots: &[Dot]) -> bool {
        let rows = self.registry.record(key).map_or(&[][..], |record| record.rows());
        rows.iter().any(|row| dots.contains(&row.dot()))
    }

    /// Updates the stop requests that wait for an instance which is now gone.
    pub(crate) fn note_stopped(&mut self, key: &Key, row: &Row, confirmed: bool) {
        if sabotaged!(self, KeepStopsOpen) {
            return;
        }
        for (number, at) in self.requests.stops_of(key) {
            let node = self.registry.host(row.host).member.node.clone();
            let Some(slot) = self.requests.stop_slot(number, at).filter(|slot| slot.dots.contains(&row.dot())) else {
                continue;
            };
            if confirmed {
                slot.nodes.extend((!row.is_waiting() && !slot.nodes.contains(&node)).then_some(node));
            } else {
                reached!(StopUnconfirmed);
                slot.failure = Some((Some(node), ChildFailure::NodeDown));
            }
            let dots = slot.dots.clone();
            if !self.is_claimed(key, &dots) {
                self.requests.resolve_stop(number, at);
            }
        }
    }

    /// Makes the stops that member `node` has not acknowledged report `NodeDown`, because the member is about to be
    /// dropped and may have missed them. A member that can own children might start any of the stopped children, so
    /// then all of them report it, not only those that it ran. Call this while the installed view still contains the
    /// member.
    pub(crate) fn doubt_stops(&mut self, node: &NodeId) {
        let Some(peer) = self.peers.get(node) else { return };
        let (acked, may_own) = (peer.acked_op(), peer.phase == Some(Phase::Ready) && self.view.has(&peer.member));
        self.requests.restate(|open| {
            let Open::Stop(stop) = open else { return };
            let unacked = stop.op > acked;
            for slot in stop.slots.iter_mut().filter(|slot| unacked && (may_own || slot.nodes.contains(node))) {
                slot.failure.get_or_insert_with(|| (Some(node.clone()), ChildFailure::NodeDown));
            }
        });
    }

    /// Makes a stop request wait again for the children on which members have new claims (records of instances), and
    /// returns whether there were any. New claims can appear until every member knows of the stop.
    pub(crate) fn recheck_stop(&mut self, number: Number) -> bool {
        let Some(Open::Stop(stop)) = self.requests.get(number) else { return false };
        let ended = |slot: &StopSlot| !slot.pending && slot.failure.is_none();
        let is_claimed = |slot: &StopSlot| self.is_claimed(&Key::new(&slot.id), &slot.dots);
        let slots = stop.slots.iter().enumerate();
        let claimed: Vec<usize> = slots.filter(|(_, slot)| ended(slot) && is_claimed(slot)).map(|(at, _)| at).collect();
        if let Some(Open::Stop(stop)) = self.requests.get_mut(number) {
            for at in &claimed {
                stop.slots[*at].pending = true;
                stop.pending += 1;
            }
        }
        reached!(StopReopened, if !claimed.is_empty());
        !claimed.is_empty()
    }

    pub(crate) fn answer_stop(&mut self, step: &mut Step<'_>, number: Number, confirmed: bool) {
        let Some(Open::Stop(mut stop)) = self.requests.remove(number) else { return };
        let Some(id) = stop.reply else { return };
        match stop.rollback.take() {
            Some(result) => answer_rolled_back(step, id, result),
            None => answer_stopped(step, id, StopOutcome::Done(stop.result(confirmed))),
        }
    }
}
