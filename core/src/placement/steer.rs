//! Operator requests: move a child, cordon or drain this node, pause rebalancing.

use alloc::vec::Vec;

use crate::config::{Distribution, limits};
use crate::driver::{Effect, Reply};
use crate::hashing::MAX_WEIGHT;
use crate::hub::{Hub, Step};
use crate::id::{ChildId, NodeId, RequestId};
use crate::placement::moves::{Moving, Stage};
use crate::protocol::{Pause, Phase, RowState};
use crate::registry::{Key, Row};
use crate::spec::Labels;
use crate::steering::{Steer, SteerError, Steered};
use crate::time::Time;

impl Hub {
    pub(crate) fn steer(&mut self, step: &mut Step<'_>, id: RequestId, act: Steer) {
        let lasts =
            matches!(act, Steer::Cordon | Steer::Uncordon | Steer::Undrain | Steer::Weight(_) | Steer::Labels(_))
                || matches!(act, Steer::Pause | Steer::Resume | Steer::Set { .. } | Steer::Unset { .. });
        let done = match act {
            #[expect(deprecated, reason = "drivers of the frozen interface send it")]
            Steer::DeferMove { sequence, limit } => {
                self.set_deferral(step, sequence, limit);
                Ok(())
            }
            _ if self.phase == Phase::Leaving => Err(SteerError::Leaving),
            Steer::Migrate { .. } | Steer::Drain { .. } if self.quorum.is_locked() => {
                Err(SteerError::Locked(self.config.id.clone()))
            }
            // Reject these requests while joining. The node does not know the hub's current state yet, such as the
            // latest pause, so its change could lose to an earlier change with a higher version.
            Steer::Migrate { .. } | Steer::Pause | Steer::Resume | Steer::Set { .. } | Steer::Unset { .. }
                if self.phase == Phase::Joining =>
            {
                Err(SteerError::Joining(self.config.id.clone()))
            }
            Steer::Migrate { id: child, to, timeout } => {
                let deadline = step.now + timeout;
                match self.migrate(step, id, &child, to, deadline) {
                    Ok(()) => return,
                    Err(error) => Err(error),
                }
            }
            Steer::Drain { deadline } => match self.drain(step) {
                Ok(()) => return self.placement.moves.draining.push((id, step.now + deadline)),
                Err(error) => Err(error),
            },
            Steer::Cordon => {
                self.describe(step, |attributes| attributes.cordoned = true);
                Ok(())
            }
            Steer::Uncordon => {
                self.describe(step, |attributes| attributes.cordoned = false);
                Ok(())
            }
            Steer::Undrain => {
                self.describe(step, |attributes| attributes.draining = false);
                Ok(())
            }
            Steer::Weight(weight) => self.set_weight(step, weight),
            Steer::Labels(labels) => self.replace_labels(step, &labels, self.disk.offered().clone()),
            Steer::Offer { labels, on } => self.offer_labels(step, &labels, on),
            Steer::Set { name, value } => self
                .settings
                .order_setting(&self.config, topology!(self), &self.quorum, &name, &value)
                .map(|switch| self.switch(step, switch, None)),
            Steer::Unset { name } => self
                .settings
                .withdraw_order(&self.config, topology!(self), &self.quorum, &name)
                .map(|switch| self.switch(step, switch, None)),
            Steer::Forget { node } => {
                let forgotten = self.presence.forget_name(topology!(self), &node);
                if forgotten.is_ok() {
                    self.compact();
                }
                // Succeed if the name could be removed from the quorum, even if `forget_name` failed: a name may count
                // in the quorum although it was forgotten before, or never took part in the hub.
                if self.retire_forgotten(step, &node) { Ok(()) } else { forgotten }
            }
            #[expect(deprecated, reason = "drivers of the frozen interface send it")]
            Steer::Unreadable { id: child, reason } => self.cannot_read(step, &child, reason),
            Steer::Pause => {
                self.set_pause(step, true);
                Ok(())
            }
            Steer::Resume => {
                self.set_pause(step, false);
                Ok(())
            }
        };
        match done {
            Ok(()) if lasts => {
                let write = self.persist(step);
                self.disk.answer_when_saved(step, id, Steered::Done, write);
            }
            done => answer(step, id, done.map(|()| Steered::Done)),
        }
    }

    fn set_weight(&mut self, step: &mut Step<'_>, weight: u32) -> Result<(), SteerError> {
        if weight > MAX_WEIGHT {
            return Err(SteerError::TooHeavy(weight));
        }
        self.describe(step, |attributes| attributes.weight = weight);
        Ok(())
    }

    fn offer_labels(&mut self, step: &mut Step<'_>, labels: &Labels, on: bool) -> Result<(), SteerError> {
        let lasting = self.attributes.labels.without(self.disk.offered());
        let offered = if on { self.disk.offered().with(labels) } else { self.disk.offered().without(labels) };
        self.replace_labels(step, &lasting, offered)
    }

    fn replace_labels(&mut self, step: &mut Step<'_>, lasting: &Labels, offered: Labels) -> Result<(), SteerError> {
        let labels = lasting.with(&offered);
        if !labels.are_within_limits() {
            return Err(SteerError::BadLabels);
        }
        self.disk.set_offered(offered);
        self.describe(step, |attributes| attributes.labels = labels);
        Ok(())
    }

    fn drain(&mut self, step: &mut Step<'_>) -> Result<(), SteerError> {
        if self.attributes.draining {
            return Err(SteerError::Draining);
        }
        let by_weight = self.config.distribution == Distribution::ConsistentHashing;
        let takes = |(node, seat): (&NodeId, &crate::view::Seat)| {
            let share = !by_weight || seat.attributes.weight > 0;
            *node != self.me.node && seat.owns() && !seat.attributes.cordoned && share
        };
        if !self.view.members().iter().any(takes) {
            return Err(SteerError::NoTargetNodes);
        }
        self.describe(step, |attributes| attributes.draining = true);
        self.persist(step);
        Ok(())
    }

    // ---- moving a child to a node

    /// Assigns (pins) a child to a node once all members have acknowledged a probe, which shows that they are
    /// reachable. The child's deciding member (home) then moves it, and the caller is answered when the child serves on
    /// that node.
    fn migrate(
        &mut self,
        step: &mut Step<'_>,
        caller: RequestId,
        child: &ChildId,
        to: NodeId,
        deadline: Time,
    ) -> Result<(), SteerError> {
        let key = Key::new(child);
        let not_found = || SteerError::NotFound(child.clone());
        let record = self.registry.record(&key).ok_or_else(not_found)?;
        let (start, subject) = record.winner().zip(record.subject(&key)).ok_or_else(not_found)?;
        if !self.view.can_own(&to, &subject) {
            return Err(SteerError::NotAMember(to));
        }
        if let Some(reason) = self.unreadable_on(&to, &key) {
            return Err(SteerError::Unreadable { id: child.clone(), node: to, reason: reason.clone() });
        }
        // A cordoned node starts a copy only if the child is explicitly assigned (pinned) to it, even if it is already
        // the owner.
        let needs_pin = self.view.is_barred(&to, &subject) && self.claims(record).iter().all(|claim| *claim.node != to);
        if self.view.owner(&subject) == Some(&to) && !needs_pin {
            return Err(SteerError::SameNode { id: child.clone(), node: to });
        }
        if self.open_requests() >= limits::OPEN_REQUESTS {
            return Err(SteerError::Overloaded(self.open_requests()));
        }
        self.outbox.count_op();
        self.outbox.phase(self.phase);
        let (dot, stage) = (start.dot, Stage::Probing(self.outbox.op()));
        if let Some(former) = self.placement.moves.on_the_way.insert(Moving { caller, key, dot, to, stage, deadline }) {
            answer(step, former.caller, Err(SteerError::Superseded(child.clone())));
        }
        Ok(())
    }

    /// Advances a few operator moves, and answers those that have finished. Any input may unblock any move, so each
    /// input schedules all moves for another check. A tick only continues a round of checks that is under way.
    pub(crate) fn advance_moves(&mut self, step: &mut Step<'_>, is_only_a_tick: bool) {
        if !is_only_a_tick || !self.placement.moves.on_the_way.has_unchecked_moves() {
            self.placement.moves.on_the_way.recheck_all();
        }
        for dot in self.placement.moves.on_the_way.next(self.config.few()) {
            let Some(mut moving) = self.placement.moves.on_the_way.remove(dot) else { continue };
            match self.move_on(step, &mut moving) {
                Some(end) => answer(step, moving.caller, end),
                None => {
                    self.placement.moves.on_the_way.insert(moving);
                }
            }
        }
        self.answer_drains(step);
    }

    fn pin_when_probed(&mut self, step: &mut Step<'_>, moving: &mut Moving, probe: u64) -> Result<(), SteerError> {
        let superseded = || SteerError::Superseded(moving.key.id.clone());
        let record = self.registry.record(&moving.key);
        let record = record.filter(|record| record.winner().is_some_and(|start| start.dot == moving.dot));
        let subject = record.and_then(|record| record.subject(&moving.key)).ok_or_else(superseded)?;
        if !self.view.can_own(&moving.to, &subject) {
            return Err(SteerError::NotAMember(moving.to.clone()));
        }
        if !topology!(self).is_confirmed(probe) {
            return if step.now < moving.deadline {
                Ok(())
            } else {
                Err(SteerError::Unanswered(moving.key.id.clone()))
            };
        }
        // Keep absent nodes in the child's assignment (pin) as far as there is room: under the guided distribution no
        // other node replaces them.
        let pinned = subject.assigned.map_or(&[][..], |assigned| &assigned.nodes);
        let mut nodes = Vec::from([moving.to.clone()]);
        for node in self.view.owners(&subject).into_iter().chain(pinned) {
            if nodes.len() < self.view.copies().max(pinned.len()) && !nodes.contains(node) {
                nodes.push(node.clone());
            }
        }
        moving.stage = Stage::Pinned(self.assign(step, &moving.key, nodes).ok_or_else(superseded)?);
        Ok(())
    }

    /// Advances an operator's move, and returns its answer once it has finished.
    fn move_on(&mut self, step: &mut Step<'_>, moving: &mut Moving) -> Option<Result<Steered, SteerError>> {
        if let Stage::Probing(probe) = moving.stage
            && let Err(error) = self.pin_when_probed(step, moving, probe)
        {
            return Some(Err(error));
        }
        let Stage::Pinned(wrote) = &moving.stage else { return None };
        let id = moving.key.id.clone();
        if self.registry.assignment(&moving.key, moving.dot) != Some(wrote) {
            return Some(Err(SteerError::Superseded(id)));
        }
        let serves = |row: &&Row| {
            row.state == RowState::Running
                && self.registry.is_visible(row.host)
                && *self.registry.node_of(row) == moving.to
        };
        match self.registry.record(&moving.key)?.rows().iter().find(serves) {
            Some(row) => Some(Ok(Steered::Migrated(self.registry.pid(row)))),
            None => (moving.deadline <= step.now).then_some(Err(SteerError::Timeout(id))),
        }
    }

    /// Fails the waiting callers as the hub closes. A move whose new assignment was already broadcast continues without
    /// this node.
    pub(crate) fn abandon_moves(&mut self, step: &mut Step<'_>) {
        let moving = core::mem::take(&mut self.placement.moves.on_the_way).into_callers();
        let draining = core::mem::take(&mut self.placement.moves.draining).into_iter().map(|(caller, _)| caller);
        for caller in moving.chain(draining) {
            answer(step, caller, Err(SteerError::Leaving));
        }
    }

    fn answer_drains(&mut self, step: &mut Step<'_>) {
        let over = !self.attributes.draining
            || (self.supervisor.is_empty() && self.view.is_complete() && self.work.is_empty());
        let left = self.supervisor.len() as u64;
        for (caller, deadline) in core::mem::take(&mut self.placement.moves.draining) {
            if over || deadline <= step.now {
                let write = self.persist(step);
                self.disk.answer_when_saved(step, caller, Steered::Drained(left), write);
            } else {
                self.placement.moves.draining.push((caller, deadline));
            }
        }
    }

    // ---- pauses

    fn set_pause(&mut self, step: &mut Step<'_>, paused: bool) {
        if self.placement.is_paused() == paused {
            return;
        }
        let version = self.placement.pause.as_ref().map_or(0, |pause| pause.version + 1);
        self.apply_pause(step, Pause { version, by: self.me.node.clone(), paused });
        self.refresh_view(step);
    }

    /// Applies a pause or resume, and returns whether it is new, which changes the view. Each member rebroadcasts it
    /// once, since its author may fail before it reaches all.
    pub(crate) fn apply_pause(&mut self, step: &mut Step<'_>, pause: Pause) -> bool {
        if pause.version >= 1 << 48 || self.placement.pause.as_ref().is_some_and(|known| *known >= pause) {
            return false;
        }
        let was = self.placement.is_paused();
        self.outbox.pause(pause.clone());
        self.placement.pause = Some(pause);
        self.persist(step);
        if was != self.placement.is_paused() {
            self.work.reconcile_all();
        }
        true
    }
}

fn answer(step: &mut Step<'_>, id: RequestId, reply: Result<Steered, SteerError>) {
    step.fx.push(Effect::Reply { id, reply: Reply::Steered(reply) });
}
