//! Operator requests: move a child, remove its pin, or drain this node.

use alloc::vec::Vec;

use crate::config::{Distribution, limits};
use crate::hashing::Subject;
use crate::id::{ChildId, NodeId, RequestId};
use crate::membership::view::ViewMember;
use crate::placement::Placement;
use crate::placement::moves::{PendingMove, Stage};
use crate::registry::{Dot, Key, Record, Row, Start};
use crate::site::Site;
use crate::steering::{SteerError, Steered};
use crate::step::Step;
use crate::step::outbox::Outbox;
use crate::time::Time;
use crate::wire::protocol::{Assignment, RowState};

impl PendingMove {
    /// The nodes to pin the child to; `None` before the probe is answered, and after the pin is written.
    pub(crate) fn nodes_to_pin(&self, now: Time, site: &Site) -> Result<Option<Vec<NodeId>>, SteerError> {
        let Stage::Probing(probe) = self.stage else { return Ok(None) };
        let superseded = || SteerError::Superseded(self.key.id.clone());
        let record = site.registry.record(&self.key);
        let record = record.filter(|record| record.winner().is_some_and(|start| start.dot == self.dot));
        let subject = record
            .and_then(|record| record.placement_subject(&self.key))
            .ok_or_else(superseded)?;
        match &self.to {
            Some(to) if !site.view.can_own(to, &subject) => return Err(SteerError::NotAMember(to.clone())),
            Some(_) => {}
            // The distribution may have changed since the request.
            None => site.check_can_unpin(&self.key.id)?,
        }

        // A stale node may lack a later pin, which would outrank the new one.
        if !site.is_acked_by_all(probe) || site.is_stale(&self.key) {
            return if now < self.deadline {
                Ok(None)
            } else {
                Err(SteerError::Unanswered(self.key.id.clone()))
            };
        }

        let Some(to) = &self.to else { return Ok(Some(Vec::new())) };

        // Keep absent nodes in the child's pin as far as there is room: under the guided distribution no other node
        // replaces them.
        let pinned = subject.assigned.map_or(&[][..], |assigned| &assigned.nodes);
        let mut nodes = Vec::from([to.clone()]);
        for node in site.view.owners(&subject).into_iter().chain(pinned) {
            if nodes.len() < site.view.wanted_copy_count().max(pinned.len()) && !nodes.contains(node) {
                nodes.push(node.clone());
            }
        }

        Ok(Some(nodes))
    }

    /// The answer to a move whose pin is written, once there is one.
    pub(crate) fn outcome(&self, now: Time, site: &Site) -> Option<Result<Steered, SteerError>> {
        let registry = &site.registry;
        let Stage::Pinned(wrote) = &self.stage else { return None };
        let id = self.key.id.clone();
        let record = registry.record(&self.key);
        let start = record.and_then(|record| record.starts().iter().find(|start| start.dot == self.dot));
        if start.and_then(Start::pin) != Some(wrote) {
            return Some(Err(SteerError::Superseded(id)));
        }

        let Some(to) = &self.to else { return Some(Ok(Steered::Done)) };
        let serves =
            |row: &&Row| row.state == RowState::Running && registry.is_visible(row.host) && registry.node_of(row) == to;
        let record = record?;
        if let Some(row) = record.rows().iter().find(serves) {
            return Some(Ok(Steered::Migrated(registry.pid(row))));
        }

        // The target has begun to leave or to drain, or is lost.
        if !site.view.can_own(to, &record.placement_subject(&self.key)?) {
            return Some(Err(SteerError::NotAMember(to.clone())));
        }
        (self.deadline <= now).then_some(Err(SteerError::Timeout(id)))
    }
}

impl Site {
    /// Checks that this node does not drain yet, and that another member would take its children.
    pub(crate) fn check_can_drain(&self) -> Result<(), SteerError> {
        if self.attributes.draining {
            return Err(SteerError::Draining);
        }

        if self.has_taker() { Ok(()) } else { Err(SteerError::NoTargetNodes) }
    }

    /// Checks that the distribution has owners for a child without a pin.
    fn check_can_unpin(&self, child: &ChildId) -> Result<(), SteerError> {
        match self.config().distribution {
            Distribution::ConsistentHashing | Distribution::Custom(_) => Ok(()),
            Distribution::Guided | Distribution::CentralizedLoadBalancer(_) => {
                Err(SteerError::PinNeeded(child.clone()))
            }
        }
    }

    /// Whether another member takes children.
    pub(crate) fn has_taker(&self) -> bool {
        // A mapping may name a node of weight 0.
        let by_weight = self.config().distribution != Distribution::Guided;
        let takes = |(node, seat): (&NodeId, &ViewMember)| {
            let share = !by_weight || seat.attributes.weight > 0;
            *node != self.me.node && seat.can_own() && !seat.attributes.cordoned && share
        };
        self.view.members().iter().any(takes)
    }
}

impl Placement {
    /// Pins a child to a node once all members have acknowledged a probe, which shows that they are reachable. The
    /// child's home then moves it, and the caller is answered when the child serves on that node. Without a target, the
    /// pin is removed in the same way, and the caller is answered at once.
    #[expect(clippy::too_many_arguments, reason = "the fields of one request")]
    pub(crate) fn migrate(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        outbox: &mut Outbox,
        caller: RequestId,
        child: &ChildId,
        to: Option<NodeId>,
        deadline: Time,
        open_requests: usize,
    ) -> Result<(), SteerError> {
        let key = Key::new(child);
        let not_found = || SteerError::NotFound(child.clone());
        let record = site.registry.record(&key).ok_or_else(not_found)?;
        let start = record.winner().ok_or_else(not_found)?;
        let subject = record.placement_subject(&key).ok_or_else(not_found)?;

        match &to {
            Some(to) => self.check_target(site, &key, record, &subject, to)?,
            None => site.check_can_unpin(child)?,
        }
        if open_requests >= limits::OPEN_REQUESTS {
            return Err(SteerError::Overloaded(open_requests));
        }

        let probe = outbox.probe(site.phase);
        let moving = PendingMove { caller, key, dot: start.dot, to, stage: Stage::Probing(probe), deadline };
        if let Some(former) = self.moves.pending.insert(moving) {
            step.answer_operator(former.caller, Err(SteerError::Superseded(child.clone())));
        }

        Ok(())
    }

    /// Checks that `to` can take the child, and does not have it yet.
    fn check_target(
        &self,
        site: &Site,
        key: &Key,
        record: &Record,
        subject: &Subject<'_>,
        to: &NodeId,
    ) -> Result<(), SteerError> {
        if !site.view.can_own(to, subject) {
            return Err(SteerError::NotAMember(to.clone()));
        }
        if let Some(reason) = self.fitness(site, to, key).why_not_taken() {
            return Err(SteerError::Unreadable { id: key.id.clone(), node: to.clone(), reason });
        }

        // A cordoned node starts a copy only if the child is pinned to it, even if it is already the owner.
        let needs_pin =
            site.view.is_cordoned_for(to, subject) && site.claims(record).iter().all(|claim| claim.node != to);
        if site.view.owner(subject) == Some(to) && !needs_pin {
            return Err(SteerError::SameNode { id: key.id.clone(), node: to.clone() });
        }

        Ok(())
    }

    /// The child of a move, and the nodes to pin it to, once all members have answered the probe. Answers a move that
    /// cannot go on, or that has nothing to change.
    pub(crate) fn pin_when_probed(&mut self, step: &mut Step<'_>, site: &Site, dot: Dot) -> Option<(Key, Vec<NodeId>)> {
        let moving = self.moves.pending.get_mut(dot)?;
        let is_pinned = || {
            site.registry
                .assignment(&moving.key, dot)
                .is_some_and(|pin| !pin.nodes.is_empty())
        };
        let answer = match moving.nodes_to_pin(step.now, site) {
            // An empty pin would only burden the registry.
            Ok(Some(nodes)) if nodes.is_empty() && !is_pinned() => Ok(Steered::Done),
            Ok(nodes) => return nodes.map(|nodes| (moving.key.clone(), nodes)),
            Err(error) => Err(error),
        };

        let ended = self.moves.pending.remove(dot)?;
        step.answer_operator(ended.caller, answer);
        None
    }

    /// Answers an operator's move if it has ended.
    pub(crate) fn answer_move(&mut self, step: &mut Step<'_>, site: &Site, dot: Dot) {
        let Some(moving) = self
            .moves
            .pending
            .get_mut(dot)
            .filter(|it| matches!(it.stage, Stage::Pinned(_)))
        else {
            return;
        };
        let outcome = moving.outcome(step.now, site);
        let key = moving.key.clone();
        let to = moving.to.clone();
        let is_late = matches!(outcome, Some(Err(SteerError::Timeout(_))));
        let refusal = || {
            // A node on which the move has failed tries again, so its refusal only explains a timeout.
            let node = to.filter(|node| {
                is_late
                    || outcome.is_none()
                        && !self.fitness(site, node, &key).is_skipped_for_now(site.view.wanted_copy_count())
            })?;
            let reason = if is_late {
                self.lasting_refusal(site, &node, &key)
            } else {
                self.fitness(site, &node, &key).why_refused()
            }?;
            Some(Err(SteerError::Unreadable { id: key.id.clone(), node, reason }))
        };

        let Some(end) = refusal().or(outcome) else { return };
        if let Some(moving) = self.moves.pending.remove(dot) {
            step.answer_operator(moving.caller, end);
        }
    }

    /// Fails the waiting callers as the hub closes. A move whose new assignment was already broadcast continues without
    /// this node.
    pub(crate) fn abandon_moves(&mut self, step: &mut Step<'_>) {
        let moving = core::mem::take(&mut self.moves.pending).into_callers();
        let draining = core::mem::take(&mut self.moves.drain_callers)
            .into_iter()
            .map(|(caller, _)| caller);
        for caller in moving.chain(draining) {
            step.answer_operator(caller, Err(SteerError::Leaving));
        }
    }

    /// The next few moves to check. Any input may unblock any move, so each schedules all moves for another check. A
    /// tick only continues a round of checks.
    pub(crate) fn moves_to_check(&mut self, is_only_a_tick: bool, most: usize) -> Vec<Dot> {
        if !is_only_a_tick || !self.moves.pending.has_unchecked_moves() {
            self.moves.pending.recheck_all();
        }
        self.moves.pending.next_to_check(most)
    }

    pub(crate) fn record_move_pinned(&mut self, dot: Dot, pin: Assignment) {
        if let Some(moving) = self.moves.pending.get_mut(dot) {
            moving.stage = Stage::Pinned(pin);
        }
    }

    pub(crate) fn await_drain(&mut self, caller: RequestId, deadline: Time) {
        self.moves.drain_callers.push((caller, deadline));
    }

    /// Takes the callers that wait for the drain: all if it `is_over`, and otherwise those whose deadlines have passed.
    pub(crate) fn take_drain_callers(&mut self, now: Time, is_over: bool) -> Vec<RequestId> {
        if self.moves.drain_callers.is_empty() {
            return Vec::new();
        }

        self.moves
            .drain_callers
            .extract_if(.., |(_, deadline)| is_over || *deadline <= now)
            .map(|(caller, _)| caller)
            .collect()
    }
}
