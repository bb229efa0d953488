//! Routes operators' requests to the parts, and saves those that must outlast a restart.

use core::time::Duration;

use crate::coordinator::Hub;
use crate::hashing::MAX_WEIGHT;
use crate::id::{ChildId, NodeId, RequestId};
use crate::spec::Labels;
use crate::steering::{Steer, SteerError, Steered};
use crate::step::Step;
use crate::wire::protocol::Phase;

impl Hub {
    pub(super) fn steer(&mut self, step: &mut Step<'_>, id: RequestId, act: Steer) {
        let lasts =
            matches!(act, Steer::Cordon | Steer::Uncordon | Steer::Undrain | Steer::Weight(_) | Steer::Labels(_))
                || matches!(act, Steer::Pause | Steer::Resume | Steer::Set { .. } | Steer::Unset { .. });

        let done = match act {
            // A leave may be waiting for this very state.
            Steer::DropState { id: child } => self.drop_waiting_state(step, &child),
            Steer::DropStates { kind } => {
                let dropped = self.drop_waiting_states(step, &kind);
                return step.answer_operator(id, Ok(Steered::Dropped(dropped)));
            }
            _ if self.site.phase == Phase::Leaving => Err(SteerError::Leaving),
            Steer::Migrate { .. } | Steer::Unpin { .. } | Steer::Drain { .. } if self.site.quorum().is_locked() => {
                Err(SteerError::Locked(self.site.config().id.clone()))
            }
            // Reject these requests while joining. The node does not know the hub's current state yet, such as the
            // latest pause, so its change could lose to an earlier change with a higher version.
            Steer::Migrate { .. }
            | Steer::Unpin { .. }
            | Steer::Pause
            | Steer::Resume
            | Steer::Set { .. }
            | Steer::Unset { .. }
                if self.site.phase == Phase::Joining =>
            {
                Err(SteerError::Joining(self.site.config().id.clone()))
            }
            Steer::Migrate { id: child, to, timeout } => match self.begin_move(step, id, &child, Some(to), timeout) {
                Ok(()) => return,
                Err(error) => Err(error),
            },
            Steer::Unpin { id: child, timeout } => match self.begin_move(step, id, &child, None, timeout) {
                Ok(()) => return,
                Err(error) => Err(error),
            },
            Steer::Drain { deadline } => match self.drain(step) {
                Ok(()) => return self.placement.await_drain(id, step.now + deadline),
                Err(error) => Err(error),
            },
            Steer::Cordon => {
                self.change_attributes(step, |attributes| attributes.cordoned = true);
                Ok(())
            }
            Steer::Uncordon => {
                self.change_attributes(step, |attributes| attributes.cordoned = false);
                Ok(())
            }
            Steer::Undrain => {
                self.change_attributes(step, |attributes| attributes.draining = false);
                Ok(())
            }
            Steer::Weight(weight) => self.set_weight(step, weight),
            Steer::Labels(labels) => self.replace_labels(step, &labels, self.site.disk().offered_labels().clone()),
            Steer::Offer { labels, on } => self.offer_labels(step, &labels, on),
            Steer::Set { name, value } => {
                let settings = self.site.settings();
                match settings.order_setting(self.site.config(), &self.site, self.site.quorum(), &name, &value) {
                    Ok(switch) => {
                        self.switch_settings(step, switch, None);
                        Ok(())
                    }
                    Err(error) => Err(error),
                }
            }
            Steer::Unset { name } => {
                let settings = self.site.settings();
                match settings.withdraw_order(self.site.config(), &self.site, self.site.quorum(), &name) {
                    Ok(switch) => {
                        self.switch_settings(step, switch, None);
                        Ok(())
                    }
                    Err(error) => Err(error),
                }
            }
            Steer::Forget { node } => {
                let forgotten = self.site.membership.forget_name(&node);
                if forgotten.is_ok() {
                    self.compact_incarnations();
                }

                // Succeed if the name could be removed from the quorum, even if `forget_name` failed: a name may count
                // in the quorum although it was forgotten before, or never took part in the hub.
                if self.site.membership.retire_forgotten(step, &node) {
                    Ok(())
                } else {
                    forgotten
                }
            }
            Steer::Pause => {
                self.update_membership(step, |membership, update| membership.set_pause(update, true));
                Ok(())
            }
            Steer::Resume => {
                self.update_membership(step, |membership, update| membership.set_pause(update, false));
                Ok(())
            }
        };

        match done {
            Ok(()) if lasts => {
                let write = self.site.membership.persist(step);
                self.site
                    .membership
                    .disk_mut()
                    .answer_when_saved(step, id, Steered::Done, write);
            }
            done => step.answer_operator(id, done.map(|()| Steered::Done)),
        }
    }

    fn begin_move(
        &mut self,
        step: &mut Step<'_>,
        caller: RequestId,
        child: &ChildId,
        to: Option<NodeId>,
        timeout: Duration,
    ) -> Result<(), SteerError> {
        let deadline = step.now + timeout;
        let open = self.open_requests();
        self.placement
            .migrate(step, &self.site, &mut self.outbox, caller, child, to, deadline, open)
    }

    fn set_weight(&mut self, step: &mut Step<'_>, weight: u32) -> Result<(), SteerError> {
        if weight > MAX_WEIGHT {
            return Err(SteerError::TooHeavy(weight));
        }
        self.change_attributes(step, |attributes| attributes.weight = weight);
        Ok(())
    }

    fn offer_labels(&mut self, step: &mut Step<'_>, labels: &Labels, on: bool) -> Result<(), SteerError> {
        let lasting = self.site.attributes.labels.without(self.site.disk().offered_labels());
        let offered = if on {
            self.site.disk().offered_labels().with(labels)
        } else {
            self.site.disk().offered_labels().without(labels)
        };
        self.replace_labels(step, &lasting, offered)
    }

    fn replace_labels(&mut self, step: &mut Step<'_>, lasting: &Labels, offered: Labels) -> Result<(), SteerError> {
        let labels = lasting.with(&offered);
        if !labels.are_within_limits() {
            return Err(SteerError::BadLabels);
        }

        self.site.membership.disk_mut().set_offered_labels(offered);
        self.change_attributes(step, |attributes| attributes.labels = labels);
        Ok(())
    }

    fn drain(&mut self, step: &mut Step<'_>) -> Result<(), SteerError> {
        self.site.check_can_drain()?;
        self.change_attributes(step, |attributes| attributes.draining = true);
        self.site.membership.persist(step);
        Ok(())
    }

    /// Advances a few operator moves, and answers those that have finished.
    pub(super) fn advance_moves(&mut self, step: &mut Step<'_>, is_only_a_tick: bool) {
        let most = self.site.config().full_scan_limit();
        for dot in self.placement.moves_to_check(is_only_a_tick, most) {
            if let Some((key, nodes)) = self.placement.pin_when_probed(step, &self.site, dot)
                && let Some(pin) = self.pin_child(step, &key, nodes)
            {
                self.placement.record_move_pinned(dot, pin);
            }
            self.placement.answer_move(step, &self.site, dot);
        }
        self.answer_drains(step);
    }

    fn answer_drains(&mut self, step: &mut Step<'_>) {
        let over = !self.site.attributes.draining
            || (self.site.supervisor.is_empty() && self.site.view.is_complete() && self.work.is_done());
        let left = self.site.supervisor.len() as u64;
        for caller in self.placement.take_drain_callers(step.now, over) {
            let write = self.site.membership.persist(step);
            self.site
                .membership
                .disk_mut()
                .answer_when_saved(step, caller, Steered::Drained(left), write);
        }
    }
}
