//! Routes the events of local instances: altered, started, failed to start, exited, replied.

use alloc::sync::Arc;

use smallvec::SmallVec;
use smol_str::SmolStr;

use crate::coordinator::Hub;
use crate::driver::{ChildEvent, ExitReason, StopReason};
use crate::hook::HookEvent;
use crate::migration::trials::FailedIn;
use crate::registry::{Dot, Row};
use crate::request::CallError;
use crate::site::supervision::{announce_started, describe_exit, emit_role, ends_child};
use crate::spec::{ChildSpec, Role};
use crate::step::{Step, truncate_error};
use crate::wire::protocol::RowState;

impl Hub {
    pub(super) fn handle_child_event(&mut self, step: &mut Step<'_>, sequence: u64, event: ChildEvent) {
        if self.site.supervisor.get(sequence).is_some_and(|local| local.awaits_backoff) {
            // Ignore the event: the driver was never asked to start this instance.
            return;
        }

        match event {
            ChildEvent::Started => self.child_started(step, sequence),
            ChildEvent::StartFailed { reason } => self.child_start_failed(step, sequence, truncate_error(reason)),
            ChildEvent::Exited { reason } => {
                // The child goes on from its state, so neither its watchers nor its restart rule see a failure.
                let state_waits = self.resuming_copy_exited(step, sequence, describe_exit(&reason))
                    || self.migrations.ends_to_wait(sequence);
                self.child_exited(step, sequence, if state_waits { &ExitReason::Shutdown } else { &reason });
            }
            ChildEvent::ServingBegun { result } => {
                self.lock_resuming_copy(step, sequence);
                self.serving_begun(step, sequence, result);
            }
            ChildEvent::Replied { call, reply } => {
                self.calls
                    .child_replied(step, &self.site, &self.site.supervisor, sequence, &call, reply)
            }
            ChildEvent::Refused { call } => self.calls.child_refused(
                step,
                &self.site,
                &self.site.supervisor,
                sequence,
                &call,
                CallError::Overloaded,
            ),
            ChildEvent::Expired { call } => {
                self.calls
                    .child_refused(step, &self.site, &self.site.supervisor, sequence, &call, CallError::Timeout)
            }
            ChildEvent::Unhandled { queued } => self.take_mailbox_back(step, sequence, queued, true),
            ChildEvent::Room { free } => {
                self.with_routes(|calls, routes| calls.room_reported(step, routes, sequence, free))
            }
            ChildEvent::Belongings { attempt, belongings } => {
                self.migrations.belongings_reported(sequence, attempt, belongings)
            }
            ChildEvent::SnapshotPending { attempt, is_busy } => self
                .migrations
                .snapshot_is_pending(step, &self.site, sequence, attempt, is_busy),
            ChildEvent::Ending { reason } => self.child_is_ending(step, sequence, &reason),
            ChildEvent::Altered { spec } => self.child_altered(step, sequence, Some(spec)),
            ChildEvent::Working { has_work } => {
                self.site.supervisor.note_work(sequence, has_work);
                self.placement.review_deferral(step, &self.site.supervisor, sequence);
            }
            ChildEvent::Idle => self.child_is_idle(step, sequence),
            ChildEvent::Changed => self.child_changed(step, sequence),
            ChildEvent::MayMove => self.placement.end_notice(step, &self.site.supervisor, sequence),
            ChildEvent::State { attempt, state, queued } => {
                self.receive_snapshot(step, sequence, attempt, state, queued)
            }
            ChildEvent::StateTaken { result } => {
                let next = self.migrations.child_state_taken(step, &self.site, sequence, result);
                self.apply_handover_step(step, sequence, next);
            }
        }
    }

    /// Starts an instance that has waited for the handlers, unless the view has changed meanwhile. In that case
    /// this node gives up its claim on the child, and the child's placement is checked again.
    fn child_altered(&mut self, step: &mut Step<'_>, sequence: u64, answer: Option<Arc<ChildSpec>>) {
        let Some(key) = self.site.supervisor.key_of(sequence) else { return };
        if !self.site.supervisor.is_altering(sequence) {
            return;
        }

        let site = &self.site;
        let standby = self.migrations.is_standby(sequence);
        let owns = site.owns(&key);
        let room = standby || site.move_settings(&key).is_hot || !site.has_enough_remote_copies(&key);

        // An owner that starts children without another member's permission (`is_autonomous`) keeps the instance even in
        // an incomplete view. Otherwise it would claim the child again at once, and run the handlers over and over.
        let is_wanted =
            self.site.view.is_complete() || owns && (site.is_autonomous() || !self.site.view.is_continuity_broken());
        if room && is_wanted && !self.site.quorum().is_locked() {
            return self
                .site
                .supervisor
                .start_altered(step, &self.site.registry, sequence, answer, standby);
        }

        let why = if owns { StopReason::Superseded } else { StopReason::Moved };
        self.stop_instance(step, &key, sequence, why);
    }

    /// Starts instances with their declared specs if the handlers have timed out.
    pub(super) fn expire_alters(&mut self, step: &mut Step<'_>) {
        while let Some(sequence) = self.site.supervisor.expired_alter(step.now) {
            self.child_altered(step, sequence, None);
            // End the wait in every case, so that the loop advances.
            self.site.supervisor.cancel_alter(sequence);
        }
    }

    fn child_started(&mut self, step: &mut Step<'_>, sequence: u64) {
        self.site.supervisor.note_instance_up(sequence);
        self.migrations.free_start_slot(sequence);
        self.trials.callback_succeeded(sequence);

        let Some(local) = self.site.supervisor.get(sequence) else { return };
        let key = local.key.clone();
        let stopped = local.stop_reason.is_some();
        self.failure_streaks.record_up(&key, step.now);

        if stopped {
            if let Some(row) = self.site.registry.own_row(&key)
                && row.sequence == sequence
            {
                let words = SmolStr::new_static("was told to stop before it was up");
                announce_started(step, &self.site.registry, &key, row.dot(), Err(words));
            }
            return;
        }

        if self.migrations.is_standby(sequence) {
            return self.standby_started(step, &key, sequence);
        }

        self.site.registry.edit_own_row(&key, |row| row.state = RowState::Running);

        // If this node is both the child's first owner and its home, it promotes its copy before publishing it, so that
        // the copy never appears passive.
        let is_promoted =
            self.placement.promotes_itself(&self.site, &key) && self.set_local_role(step, &key, Role::Active);
        let Some(row) = self.publish_row(&key) else { return };

        step.queue_reconcile(&key);
        let pid = self.site.registry.pid(&row);
        announce_started(step, &self.site.registry, &key, row.dot(), Ok(pid.clone()));

        if is_promoted || self.site.config().redundancy.signals(row.role) {
            emit_role(step, &self.site.registry, &key, &row);
        }
        self.site.supervisor.restart_succeeded(&key);
        self.trials.instance_serves(step.now, &self.site, &key, sequence);
        self.child_is_up(step, &key, &row);

        if self.site.supervisor.is_restart(&key) {
            self.outbox.flag_restart(sequence);
            step.emit_hook(HookEvent::ChildPidUpdated { id: key.id.clone(), pid });
        }
    }

    fn child_exited(&mut self, step: &mut Step<'_>, sequence: u64, reason: &ExitReason) {
        let stood_by = self.migrations.is_standby(sequence);
        let Some(local) = self.site.supervisor.get(sequence) else { return };
        let key = local.key.clone();
        let stopped = local.stop_reason.is_some();
        let moved = local.stop_reason == Some(StopReason::Moved);
        let dot = self.site.registry.own_row(&key).map(Row::dot);
        let is_over = !stood_by && ends_child(&self.site, local, reason);

        let stop_reason = if is_over { None } else { local.stop_reason };
        self.note_end(step.now, sequence, stop_reason, reason);

        if let Some(node) = self.site.successor(&key)
            && moved
            && !stood_by
            && !is_over
        {
            step.moved.push((node, key.id.clone()));
        }

        if stood_by && !stopped {
            let at = if self.migrations.is_beginning(sequence) {
                FailedIn::BeginServing
            } else {
                FailedIn::AcceptHandover
            };
            self.successor_failed(step, &key, sequence, at, describe_exit(reason));
            self.site
                .supervisor
                .plan_restart(step, self.site.membership.config(), &key, dot);
        }

        match (reason, dot) {
            _ if stopped || is_over => {}
            (ExitReason::Error(_) | ExitReason::Killed, Some(dot)) => {
                self.trials.instance_failed(sequence);
                self.count_failure(step, &key, dot, describe_exit(reason))
            }
            _ => self.failure_streaks.end(&key),
        }

        if !is_over {
            self.migrations.saving_copy_exited(step, &self.site, &key, sequence);
        }

        let was_frozen = self.migrations.is_frozen(sequence);
        if self.migrations.frozen_copy_exited(sequence) {
            self.site.registry.edit_own_row(&key, |row| row.state = RowState::Stopping);
            self.report_not_serving(step, &key, sequence);
        }

        if self.migrations.keeps_state(&self.site, &key, sequence)
            || self.migrations.keep_inherited_state(&self.site, &key, sequence)
        {
            self.calls.child_ended(step, &self.site, sequence, &key);
            return self.keep_state(step, &key, sequence);
        }

        if !(is_over || stopped || stood_by || was_frozen) {
            self.note_losses_of_failure(&key, sequence);
            self.end_failed_instance(step, &key, sequence);
            self.site
                .supervisor
                .note_failure(&key, &self.site.membership.me.node, describe_exit(reason));
            return self
                .site
                .supervisor
                .plan_restart(step, self.site.membership.config(), &key, dot);
        }

        let Some((_, row)) = self.end_instance(step, sequence) else { return };

        // The exit of a standby, or of a copy that was frozen to hand over its state, does not end the child.
        if is_over && !was_frozen {
            if row.state == RowState::Running {
                // Report the start as successful now: copies that are still pending will never come up.
                self.requests.resolve_with_copy(&self.site, &row);
            }

            // Also remove the concurrent starts that lost to this one, or the child would run again for callers that
            // got `Superseded`.
            let starts = self.site.registry.record(&key).map_or(&[][..], |record| record.starts()).iter();
            let dots: SmallVec<Dot, 1> = starts.map(|start| start.dot).skip_while(|dot| *dot != row.dot()).collect();
            self.retract_starts(step, &key, &dots);
        }
    }
}
