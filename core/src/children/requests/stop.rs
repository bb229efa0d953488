//! Stop requests: this node removes the child's starts that it knows of, broadcasts the removal, and waits until no
//! copy of the child is left.

use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::children::requests::{Caller, OpenRequest, RequestNumber, Requests, StopRequest, StopSlot};
use crate::config::limits;
use crate::driver::{Effect, Reply};
use crate::id::{ChildId, NodeId, RequestId};
use crate::registry::{Dot, Key, Registry, Row};
use crate::request::{ChildFailure, StartOutcome, Status, StopError, StopOptions, StopOutcome, StopResult};
use crate::site::Site;
use crate::step::Step;

type Dots = SmallVec<Dot, 1>;

impl StopRequest {
    /// Only while the caller waits: after the answer, a second look could remove the caller's next start.
    pub(super) fn must_look_again(&self) -> bool {
        let is_awaited = self.awaits_outcome && self.reply.is_some();
        !self.unknown.is_empty() && self.todo.is_empty() && !self.has_looked_again && is_awaited
    }

    /// Whether every node that could start the stopped children knows of the stop. Under leases that takes a complete
    /// view: until then a lost node may still hold its lease.
    pub(super) fn is_confirmed(&self, site: &Site) -> bool {
        let may_miss = site.quorum().is_leased() && !site.view.is_complete() && !self.is_rollback;
        site.is_acked_by_all(self.op) && !(may_miss && self.slots.iter().any(|slot| slot.failure.is_none()))
    }
}

impl Requests {
    pub(crate) fn stop(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        id: RequestId,
        ids: Vec<ChildId>,
        options: StopOptions,
        open_requests: usize,
    ) {
        // An empty batch changes nothing, so it succeeds in any state of the hub.
        if ids.is_empty() {
            let result = StopResult { status: Status::Ok, stopped: Vec::new(), errors: Vec::new() };
            let outcome = if options.wait {
                StopOutcome::Done(result)
            } else {
                StopOutcome::Initiated
            };
            step.fx.push(Effect::Reply { id, reply: Reply::Stop(Ok(outcome)) });
            return;
        }

        let refused = match open_requests {
            _ if site.refuses_requests() => Some(StopError::Leaving),
            _ if site.quorum().is_locked() => Some(StopError::Locked(site.config().id.clone())),
            open if open >= limits::OPEN_REQUESTS => Some(StopError::Overloaded(open)),
            _ => None,
        };

        if let Some(error) = refused {
            step.fx.push(Effect::Reply { id, reply: Reply::Stop(Err(error)) });
            return;
        }

        let mut request = StopRequest::new(Some(Caller::Driver(id)), ids, step.now + options.timeout);
        request.awaits_outcome = options.wait;
        self.insert(OpenRequest::Stop(request));
    }

    /// Takes up to `most` children of a stop request. In a rollback, each comes with the one start to remove.
    pub(crate) fn take_stops(&mut self, number: RequestNumber, most: usize) -> Vec<(ChildId, Option<Dot>)> {
        let Some(OpenRequest::Stop(stop)) = self.open.get_mut(&number) else { return Vec::new() };
        stop.todo.drain(..most.min(stop.todo.len())).collect()
    }

    /// The starts of a child that a stop removes, and those whose copies it then waits for. If there are none, the
    /// request records the child as unknown.
    pub(crate) fn starts_removed_by_stop(
        &mut self,
        registry: &Registry,
        number: RequestNumber,
        key: &Key,
        only: Option<Dot>,
    ) -> Option<(Dots, Dots)> {
        if let Some(dot) = only {
            return Some((Dots::from([dot]), Dots::from([dot])));
        }

        let Some(record) = registry.record(key).filter(|record| !record.starts().is_empty()) else {
            if let Some(OpenRequest::Stop(stop)) = self.open.get_mut(&number) {
                stop.unknown.push(key.id.clone());
            }
            return None;
        };

        let dots: Dots = record.starts().iter().map(|start| start.dot).collect();
        // The caller expects no copy to run after the stop, so also wait for those of starts that were removed before.
        let removed = record
            .rows()
            .iter()
            .map(Row::dot)
            .filter(|dot| !dots.contains(dot) && registry.context().covers(*dot));
        let awaited = dots.iter().copied().chain(removed).collect();
        Some((dots, awaited))
    }

    /// Makes a stop request wait until no copy of these starts is left.
    pub(crate) fn await_stopped(&mut self, registry: &Registry, number: RequestNumber, key: &Key, dots: Dots) {
        let Some(OpenRequest::Stop(stop)) = self.open.get_mut(&number) else { return };
        let pending = is_claimed(registry, key, &dots);
        let at = stop.push(StopSlot { id: key.id.clone(), dots, nodes: Vec::new(), failure: None, pending });
        self.stop_waiters.entry(key.clone()).or_default().push((number, at));
    }

    /// Ends a slice of a stop request, whose removals the operations up to `op` broadcast. After the last one, answers
    /// a caller that does not wait for the children.
    pub(crate) fn finish_stop_slice(&mut self, step: &mut Step<'_>, number: RequestNumber, op: u64) {
        let Some(OpenRequest::Stop(stop)) = self.open.get_mut(&number) else { return };
        stop.op = op;
        if stop.todo.is_empty() {
            if let Some(id) = stop.reply.take_if(|_| !stop.awaits_outcome) {
                step.reply(id, Reply::Stop(Ok(StopOutcome::Initiated)));
            }
            self.finish_processing(number);
        }
    }

    /// Makes open stops also wait for a copy of an already removed start, whose row has arrived only now.
    /// A member reports such rows before it acknowledges the stop, so later starts of the child cannot prolong the wait
    /// without end.
    pub(crate) fn await_late_row(&mut self, site: &Site, from: &NodeId, key: &Key, dot: Dot) {
        for (number, at) in self.stops_of(key) {
            let is_declared = site.registry.record(key).is_some_and(|record| record.has(dot));
            if is_declared || !site.registry.context().covers(dot) {
                return;
            }

            let Some(OpenRequest::Stop(stop)) = self.open.get_mut(&number) else { continue };
            let is_unacked = site.peers.get(from).is_some_and(|peer| peer.acked_op() < stop.op);
            let dots = &mut stop.slots[at].dots;
            // A new stream repeats `dots` as one list.
            if is_unacked && !stop.is_rollback && dots.len() < limits::BATCH && !dots.contains(&dot) {
                dots.push(dot);
            }
        }
    }

    /// Whether a stop needs an acknowledgement from all members before it may answer `NotFound`. Each acknowledgement
    /// follows the starts that its sender has made.
    pub(crate) fn needs_probe(&self, number: RequestNumber) -> bool {
        matches!(self.open.get(&number), Some(OpenRequest::Stop(stop)) if stop.must_look_again())
    }

    /// Queues those unknown children of a stop whose starts have arrived since. A start of this node is later than the
    /// stop, and stays.
    pub(super) fn look_again(&mut self, site: &Site, number: RequestNumber) {
        let Some(OpenRequest::Stop(stop)) = self.open.get_mut(&number) else { return };
        let has_arrived = |id: &mut ChildId| {
            let starts = site.registry.record(&Key::new(id)).map_or(&[][..], |record| record.starts());
            !starts.is_empty() && !starts.iter().any(|start| site.is_own_start(start.dot))
        };
        stop.todo.extend(stop.unknown.extract_if(.., has_arrived).map(|id| (id, None)));
        stop.has_looked_again = true;
        self.unacked.remove(&(stop.op, number));

        if stop.todo.is_empty() {
            self.touched.insert(number);
        } else {
            self.unprocessed.push_front(number);
        }
    }

    /// Updates the stop requests that wait for an instance which is now gone.
    pub(crate) fn note_stopped(&mut self, site: &Site, key: &Key, row: &Row, confirmed: bool) {
        if sabotaged!(site.config(), KeepStopsOpen) {
            return;
        }

        for (number, at) in self.stops_of(key) {
            let node = site.registry.host(row.host).member.node.clone();
            let Some(OpenRequest::Stop(stop)) = self.open.get_mut(&number) else { continue };
            let Some(slot) = stop.slots.get_mut(at).filter(|slot| slot.dots.contains(&row.dot())) else { continue };
            if confirmed {
                slot.nodes
                    .extend((!row.awaits_restart() && !slot.nodes.contains(&node)).then_some(node));
            } else {
                reached!(StopUnconfirmed);
                slot.failure = Some((Some(node), ChildFailure::NodeDown));
            }

            // The slot stays indexed, and records any further instances that end before the request is answered.
            if !is_claimed(&site.registry, key, &slot.dots) && slot.pending {
                slot.pending = false;
                stop.pending_count -= 1;
                if stop.is_resolved() {
                    self.touched.insert(number);
                }
            }
        }
    }

    /// Makes the stops after operation `acked` report `NodeDown`, because the member `node` is gone and may have missed
    /// them. A member that could own children might start any of the stopped children, so then all of them report the
    /// failure, not only those that the member ran.
    pub(crate) fn fail_unacked_stops(&mut self, node: &NodeId, acked: u64, may_own: bool) {
        self.edit_all(|open| {
            let OpenRequest::Stop(stop) = open else { return };
            let unacked = stop.op > acked;
            let affected = stop
                .slots
                .iter_mut()
                .filter(|slot| unacked && (may_own || slot.nodes.contains(node)));
            for slot in affected {
                slot.failure.get_or_insert_with(|| (Some(node.clone()), ChildFailure::NodeDown));
            }
        });
    }

    /// Makes a stop request wait again for the children on which members have new claims, and returns whether there
    /// were any. New claims can appear until every member knows of the stop.
    pub(super) fn recheck_stop(&mut self, site: &Site, number: RequestNumber) -> bool {
        let Some(OpenRequest::Stop(stop)) = self.open.get_mut(&number) else { return false };
        let before = stop.pending_count;

        for slot in stop.slots.iter_mut().filter(|slot| !slot.pending && slot.failure.is_none()) {
            slot.pending = is_claimed(&site.registry, &Key::new(&slot.id), &slot.dots);
            stop.pending_count += usize::from(slot.pending);
        }
        reached!(StopReopened, if stop.pending_count > before);
        stop.pending_count > before
    }

    pub(super) fn answer_stop(&mut self, step: &mut Step<'_>, number: RequestNumber, confirmed: bool) {
        let Some(OpenRequest::Stop(mut stop)) = self.remove(number) else { return };
        let Some(id) = stop.reply else { return };
        match stop.rollback_result.take() {
            Some(result) => step.reply(id, Reply::Start(Ok(StartOutcome::Done(result)))),
            None => step.reply(id, Reply::Stop(Ok(StopOutcome::Done(stop.result(confirmed))))),
        }
    }
}

/// Whether any member has a row for one of the starts in `dots`. A lost member's rows count until they are cleaned up.
fn is_claimed(registry: &Registry, key: &Key, dots: &[Dot]) -> bool {
    let rows = registry.record(key).map_or(&[][..], |record| record.rows());
    rows.iter().any(|row| dots.contains(&row.dot()))
}
