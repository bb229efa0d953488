//! Makes the changes to local instances, their rows and their messages that handovers ask for.

use alloc::vec::Vec;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::coordinator::Hub;
use crate::driver::{Effect, Queued, StopReason};
use crate::id::{ChildId, Kind};
use crate::migration::trials::{FailedIn, Origin};
use crate::migration::{HandoverAction, InstanceRef, RETRY_BACKOFF};
use crate::registry::Key;
use crate::site::supervision::announce_started;
use crate::steering::SteerError;
use crate::step::Step;
use crate::time::Time;
use crate::util::backoff::with_jitter;
use crate::wire::protocol::{Act, HubMessage, RowState};

impl Hub {
    /// Makes the change to a local instance that its handover needs.
    pub(super) fn apply_handover_step(&mut self, step: &mut Step<'_>, sequence: u64, next: Option<HandoverAction>) {
        let Some(next) = next else { return };
        let Some(key) = &self.site.supervisor.key_of(sequence) else { return };
        match next {
            HandoverAction::Wait => {}
            HandoverAction::Stop(why) => self.stop_instance(step, key, sequence, why),
            HandoverAction::Save(ask) => {
                let must_stop = self.begin_to_stop(step, key, sequence, StopReason::Locked);
                if must_stop && let Some((attempt, deadline)) = ask {
                    step.fx.push(Effect::TakeState {
                        hub: step.hub.clone(),
                        id: key.id.clone(),
                        sequence,
                        attempt,
                        deadline,
                    });
                }
            }
            HandoverAction::Discard => {
                self.stop_instance(step, key, sequence, StopReason::Locked);
                self.migrations.end_source(sequence);
            }
            HandoverAction::Release => self.drop_claim(step, sequence),
            HandoverAction::BackOff => self.site.supervisor.back_off(key, step.now + RETRY_BACKOFF),
            HandoverAction::AwaitTurn(until) => self.site.supervisor.back_off(key, until),
            HandoverAction::Thaw => self.thaw(step, key, sequence),
            HandoverAction::Retry(wait) => {
                // A longer pause could outlast a leave.
                let grows = wait > RETRY_BACKOFF && !self.migrations.is_leaving();
                let wait = if grows { with_jitter(wait, key.hash) } else { RETRY_BACKOFF };
                self.site.supervisor.back_off(key, step.now + wait);
                if !sabotaged!(self, StayFrozen) {
                    self.thaw(step, key, sequence);
                }
            }
            HandoverAction::Resume { lost, backs_off } => {
                self.resume_with_new_token(step, key, sequence, lost, backs_off)
            }
            HandoverAction::Reclaim => self.start_from_kept_state(step, key, sequence),
            HandoverAction::Serve => self.serve(step, key, sequence),
            HandoverAction::Abort => self.abort_standby(step, key, sequence),
            HandoverAction::Fail(reason) => {
                self.successor_failed(step, key, sequence, FailedIn::AcceptHandover, reason);
                self.abort_standby(step, key, sequence);
            }
            HandoverAction::Reject(answer) => {
                let (to, message) = *answer;
                self.abort_standby(step, key, sequence);
                step.send(&to, message);
            }
        }
    }

    /// Ends the pauses that have grown before this node's leave, since they could outlast that leave.
    pub(super) fn end_move_backoffs(&mut self, now: Time) {
        for sequence in self.migrations.reset_backoffs() {
            let Some(key) = self.site.supervisor.key_of(sequence) else { continue };
            if self.site.supervisor.is_backing_off(&key) {
                self.site.supervisor.cancel_backoff(&key);
                self.site.supervisor.back_off(&key, now);
            }
        }
    }

    /// Handles the snapshot, or the error, that a copy has returned.
    pub(super) fn receive_snapshot(
        &mut self,
        step: &mut Step<'_>,
        sequence: u64,
        attempt: u32,
        state: Result<Bytes, SmolStr>,
        queued: Vec<Queued>,
    ) {
        let Some(key) = self.site.supervisor.key_of(sequence) else { return };
        self.migrations.close_mailbox(sequence, attempt);
        self.take_mailbox_back(step, sequence, queued, false);
        if !self.migrations.takes_snapshot(sequence, attempt) {
            reached!(SnapshotTooLate);
            return;
        }

        let next = self.migrations.snapshot_taken(step, &self.site, &key, sequence, state);
        self.apply_handover_step(step, sequence, next);
    }

    /// Resumes this node's copy with a new fencing token, because its successor was lost after `Commit` was sent.
    fn resume_with_new_token(
        &mut self,
        step: &mut Step<'_>,
        key: &Key,
        sequence: u64,
        lost: InstanceRef,
        backs_off: bool,
    ) {
        invariant!(
            self.site.view.has_member(&lost.0) || !self.site.quorum().is_leased() || self.site.view.is_complete(),
            "[resume] a copy resumes while its lost successor's lease may last"
        );

        if !self.renew_token(step, key) {
            return;
        }

        self.migrations.note_serving(key, sequence);
        reached!(FrozenCopyResumes);
        reached!(ResumedUnderLeases, if self.site.quorum().is_leased());
        self.migrations.abandon_standby(sequence, lost);

        if backs_off {
            self.site.supervisor.back_off(key, step.now + RETRY_BACKOFF);
        }

        self.thaw(step, key, sequence);
        self.publish_row(key);
        self.emit_registry_changed(step, &key.id);
        self.retry_waiting_calls(step, key);
    }

    /// Starts a copy with the state that this node has kept.
    fn start_from_kept_state(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        // A keeper need not have the child's kind. The home finds another node once there is one.
        let is_deposit = self.migrations.source(sequence).is_some_and(|source| source.is_deposit);
        if is_deposit && !self.placement.fitness(&self.site, &self.site.me.node, key).reads_spec() {
            return;
        }

        if self.site.quorum().next_token().is_none() {
            // No fencing token can be issued until the members confirm the view again. Wait for that: without a token
            // the copy would not start, and the state would be lost.
            self.site.membership.reopen_view(step);
            return self.work.await_view(key);
        }

        let left = self.migrations.end_source(sequence);
        self.remove_instance(step, sequence);

        let begun = self.start_instance(step, key, &Act::StandBy { inherits: true });
        if let Some(begun) = begun
            && let Some(left) = left
        {
            if !left.is_deposit {
                self.trials.successors_mut().set_origin(begun, Origin::ThisNode);
            }
            self.migrations.inherit(step.now, begun, (self.site.me.clone(), sequence), left);
        }
        self.publish_row(key);
    }

    /// Handles a standby that has come up.
    pub(super) fn standby_started(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        // A copy that takes over a state kept on this node needs nothing from other nodes, so the registry shows it as
        // `Starting`, not `Standby`, until it serves.
        let is_sent = !self.migrations.inherits(sequence);
        if is_sent {
            self.site.registry.edit_own_row(key, |row| row.state = RowState::Standby);
        }

        let Some(row) = self.publish_row(key) else { return };
        announce_started(step, &self.site.registry, key, row.dot(), Ok(self.site.registry.pid(&row)));
        if is_sent {
            let next = self.migrations.deliver_if_complete(step, &self.site, key, sequence);
            self.apply_handover_step(step, sequence, next);
        }
        step.queue_reconcile(key);
    }

    /// A lock ends its instances in slices. A copy that has just resumed must not serve until its slice comes.
    pub(super) fn lock_resuming_copy(&mut self, step: &mut Step<'_>, sequence: u64) {
        if self.site.quorum().is_locked()
            && self.migrations.is_resuming(sequence)
            && let Some(key) = self.site.supervisor.key_of(sequence)
        {
            let next = self.migrations.lock_instance(step, &self.site, &key, sequence);
            self.apply_handover_step(step, sequence, next);
        }
    }

    /// Drops a waiting state on the operator's order. The child then starts from its arguments.
    pub(super) fn drop_waiting_state(&mut self, step: &mut Step<'_>, id: &ChildId) -> Result<(), SteerError> {
        let key = Key::new(id);
        let sequence = self.site.registry.own_row(&key).map(|row| row.sequence);
        let Some(sequence) = sequence.filter(|sequence| self.migrations.is_waiting(*sequence)) else {
            return Err(SteerError::NoWaitingState(id.clone()));
        };

        self.migrations.abort_successor(step, sequence);
        let next = self
            .migrations
            .lose_state(step, &self.site, &key, sequence, "an operator has dropped its state");
        self.site.supervisor.cancel_backoff(&key);
        self.apply_handover_step(step, sequence, next);
        Ok(())
    }

    /// Drops each state of a kind that waits on this node, and returns their number.
    pub(super) fn drop_waiting_states(&mut self, step: &mut Step<'_>, kind: &Kind) -> u64 {
        let is_of_kind = |key: &Key| self.site.registry.winner(key).is_some_and(|start| start.spec.kind == *kind);
        let local = self.site.supervisor.iter().map(|(sequence, _)| sequence);
        let waiting = local.filter(|sequence| self.migrations.is_waiting(*sequence));
        let keys = waiting.filter_map(|sequence| self.site.supervisor.key_of(sequence));
        let keys = Vec::from_iter(keys.filter(is_of_kind));

        let mut dropped = 0;
        for key in keys {
            dropped += u64::from(self.drop_waiting_state(step, &key.id).is_ok());
        }
        dropped
    }

    /// Answers the members' requests for this node's history, once all members have confirmed the current view. From
    /// then on, this node knows which instances and states those members have before it starts any child.
    pub(super) fn report_history(&mut self, step: &mut Step<'_>) {
        for (to, since) in self.migrations.take_history_requests(&self.site) {
            let takeovers = self.migrations.takeovers(&self.site, &to.node, since);
            if !takeovers.is_empty() {
                self.stop_unneeded(step, takeovers);
                self.migrations.history_asked(&to.node, self.site.view.id(), since);
                continue;
            }

            let history = self.migrations.history_for(&self.site, &to.node, since);
            // The report lists these standbys as never having served. Stop them, so that a `Commit` that is still on
            // its way cannot make them serve.
            let standbys = history
                .unserved
                .iter()
                .copied()
                .filter(|at| self.migrations.taker(*at).is_some());
            self.stop_unneeded(step, standbys.collect());
            step.send(&to, HubMessage::History { view: self.site.view.id(), history });
        }
    }

    fn stop_unneeded(&mut self, step: &mut Step<'_>, instances: Vec<u64>) {
        for at in instances {
            self.apply_handover_step(step, at, Some(HandoverAction::Stop(StopReason::NotNeeded)));
        }
    }
}
