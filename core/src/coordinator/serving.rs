//! The end of a move: a successor, or the frozen copy of an aborted move, begins to serve.
//!
//! The instance first runs its callback, and handles nothing. Only if the callback succeeds does this node publish the
//! successor as `Running`, or drop the frozen copy's snapshot. So a failure always leaves a state that is current.

use smol_str::{SmolStr, format_smolstr};

use crate::coordinator::Hub;
use crate::driver::{Effect, StopReason};
use crate::migration::trials::FailedIn;
use crate::migration::{Beginning, RETRY_BACKOFF, emit_serve};
use crate::registry::Key;
use crate::site::supervision::LocalInstance;
use crate::step::{Step, truncate_error};
use crate::wire::protocol::{Phase, RowState};

impl Hub {
    /// Takes the next step with a standby that may serve.
    pub(super) fn serve(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        invariant!(!self.site.quorum().is_locked(), "[lock] a standby serves in a locked hub");
        invariant!(
            self.migrations.has_state_to_serve(sequence) || sabotaged!(self, ServeUnread),
            "[state-first] a standby serves without its state"
        );

        match self.migrations.beginning_of(sequence) {
            Some(_) if self.migrations.is_holder(sequence) => self.keep_deposit(step, key, sequence),
            Some(Beginning::Asked) if self.must_pass_orphan_on(key, sequence) => {
                self.stop_instance(step, key, sequence, StopReason::NotNeeded);
            }
            // The order is repeated until the standby's row changes.
            None | Some(Beginning::Asked) => {}
            Some(Beginning::NotAsked) => self.ask_standby_to_begin(step, key, sequence),
            Some(Beginning::Done) => self.complete_move(step, key, sequence),
        }
    }

    /// Keeps the state of a holder that may serve. The home then decides where the child runs.
    fn keep_deposit(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        self.migrations.take_deposit(step, &self.site, sequence);

        let has_no_instance = self.site.supervisor.get(sequence).is_some_and(LocalInstance::is_placeholder);
        if has_no_instance && self.migrations.keep_inherited_state(&self.site, key, sequence) {
            return self.keep_state(step, key, sequence);
        }

        // The state outlives the instance of a former standby.
        self.stop_instance(step, key, sequence, StopReason::NotNeeded);
    }

    /// A callback may outlast this node's leave, and no other node has the state. Once the standby has ended, this node
    /// keeps the state, and hands it over like any other.
    fn must_pass_orphan_on(&self, key: &Key, sequence: u64) -> bool {
        self.site.phase == Phase::Leaving
            && (self.migrations.inherits(sequence) || self.migrations.holds_orphan(&self.site, key, sequence))
            && (self.site.has_keeper() || self.site.has_taker())
    }

    fn ask_standby_to_begin(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let is_outdated = self.migrations.standby_token_view(sequence) != Some(self.site.view.serial());
        reached!(TokenRenewedToServe, if is_outdated);

        // If the view has changed since this copy's fencing token was issued, renew the token: another member may have
        // issued a higher one. The token stays from here on, since the callback may claim a resource with it.
        let has_token = !is_outdated || self.renew_token(step, key);
        if !has_token {
            return;
        }

        self.migrations.standby_begins(key, sequence);
        if is_outdated {
            // If the callback fails, the next copy's token must exceed this one.
            self.publish_row(key);
        }
        self.trials.successors_mut().callback_begins(step.now, sequence);
        self.emit_begin_serving(step, key);
    }

    fn emit_begin_serving(&self, step: &mut Step<'_>, key: &Key) {
        let Some(row) = self.site.registry.own_row(key) else { return };
        step.fx.push(Effect::BeginServing {
            hub: step.hub.clone(),
            id: key.id.clone(),
            sequence: row.sequence,
            token: self.site.registry.token(row),
        });
    }

    /// Handles the answer to [`Effect::BeginServing`].
    pub(super) fn serving_begun(&mut self, step: &mut Step<'_>, sequence: u64, result: Result<(), SmolStr>) {
        let Some(key) = &self.site.supervisor.key_of(sequence) else { return };
        if self.site.is_ending(sequence) {
            return;
        }

        let result = result.map_err(truncate_error);
        if self.migrations.is_resuming(sequence) {
            return match result {
                Ok(()) => self.complete_resume(step, key, sequence),
                Err(reason) => self.resume_failed(step, key, sequence, reason),
            };
        }
        if self.migrations.beginning_of(sequence) != Some(Beginning::Asked) {
            return;
        }

        match result {
            Ok(()) => {
                self.migrations.standby_has_begun(sequence);
                self.trials.callback_succeeded(sequence);
                // A lock ends its instances in slices, and may not have reached this one.
                if !self.site.quorum().is_locked() {
                    self.complete_move(step, key, sequence);
                }
            }
            Err(reason) => {
                // A state that fails on its own node has a finding instead.
                if !self.migrations.inherits(sequence) {
                    let why = format_smolstr!("its successor could not begin to serve: {reason}");
                    step.failed_handovers.push((key.clone(), self.site.me.node.clone(), why));
                }
                self.successor_failed(step, key, sequence, FailedIn::BeginServing, reason);
                self.abort_standby(step, key, sequence);
            }
        }
    }

    fn complete_move(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        // A partition during the callback may have let the predecessor resume. This copy has handled nothing yet.
        if self.migrations.has_other_serving_copy(&self.site, key, sequence) {
            reached!(SuccessorOvertaken);
            return self.abort_standby(step, key, sequence);
        }

        self.migrations.standby_serves(sequence);
        self.migrations.void_turns(&self.site, key);
        self.site.registry.edit_own_row(key, |row| row.state = RowState::Running);

        let Some(row) = self.publish_row(key) else { return };
        emit_serve(step, &self.site.registry, key);
        self.site.supervisor.restart_succeeded(key);
        self.trials.instance_serves(step.now, &self.site, key, sequence);
        self.child_is_up(step, key, &row);
        step.queue_reconcile(key);
    }

    /// Stops a standby that can no longer serve. Its replacement waits for a back-off.
    pub(super) fn abort_standby(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        if sabotaged!(self, KeepStandby) {
            return;
        }
        self.site.supervisor.back_off(key, step.now + RETRY_BACKOFF);
        self.stop_instance(step, key, sequence, StopReason::NotNeeded);
    }

    /// Aborts the move of a frozen copy, and lets the copy begin to serve again.
    pub(super) fn thaw(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        self.migrations.abort_sending(step, self.site.config(), sequence);
        self.migrations.begin_resume(step.now, sequence);
        self.emit_begin_serving(step, key);
    }

    /// Drops the snapshot. The reconciliation then delivers the copy's backlog.
    fn complete_resume(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        emit_serve(step, &self.site.registry, key);
        self.migrations.end_source(sequence);
        step.queue_reconcile(key);
    }

    fn resume_failed(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, reason: SmolStr) {
        self.let_state_wait(step, key, sequence, reason);
        if self.migrations.keep_snapshot_of_resume(sequence) {
            self.stop_instance(step, key, sequence, StopReason::Moved);
        }
    }

    /// Handles the exit of a copy that was resuming. Returns whether its snapshot is kept, so that the child goes on.
    pub(super) fn resuming_copy_exited(&mut self, step: &mut Step<'_>, sequence: u64, reason: SmolStr) -> bool {
        let Some(key) = &self.site.supervisor.key_of(sequence) else { return false };
        if !self.migrations.keep_snapshot_of_resume(sequence) {
            return false;
        }

        self.let_state_wait(step, key, sequence, reason);
        self.begin_to_stop(step, key, sequence, StopReason::Moved);
        true
    }
}
