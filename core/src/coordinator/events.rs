//! Routes the events of local instances: altered, started, failed to start, exited, replied.

use alloc::sync::Arc;
use alloc::vec::Vec;

use smallvec::SmallVec;
use smol_str::SmolStr;

use crate::coordinator::{Hub, Step, truncate_error};
use crate::driver::{ChildEvent, ExitReason, Queued, StopReason};
use crate::hook::HookEvent;
use crate::protocol::RowState;
use crate::registry::{Dot, Key, Row};
use crate::request::ChildFailure;
use crate::spec::{ChildSpec, Role};
use crate::supervision::{announce_started, describe_exit, emit_role, ends_child};

impl Hub {
    pub(super) fn child(&mut self, step: &mut Step<'_>, sequence: u64, event: ChildEvent) {
        if self.supervisor.get(sequence).is_some_and(|local| local.reserved) {
            // Ignore the event: the driver was never asked to start this instance.
            return;
        }
        let untraced = |queued: Vec<Queued>| queued.into_iter().map(Into::into).collect();
        match event {
            ChildEvent::Started => self.child_started(step, sequence),
            ChildEvent::StartFailed { reason } => self.child_start_failed(step, sequence, truncate_error(reason)),
            ChildEvent::Exited { reason } => self.child_exited(step, sequence, &reason),
            ChildEvent::Replied { call, reply } => {
                self.calls.child_replied(step, topology!(self), &self.supervisor, sequence, &call, reply)
            }
            ChildEvent::Refused { call } => {
                self.calls.child_refused(step, topology!(self), &self.supervisor, sequence, &call)
            }
            ChildEvent::Unhandled { queued } => {
                self.calls.child_left_messages(step, routes!(self), sequence, untraced(queued))
            }
            ChildEvent::TracedUnhandled { queued } => {
                self.calls.child_left_messages(step, routes!(self), sequence, queued)
            }
            ChildEvent::Ending { reason } => self.child_is_ending(step, sequence, &reason),
            ChildEvent::Altered { spec } => self.child_altered(step, sequence, Some(spec)),
            ChildEvent::Idle => self.child_is_idle(step, sequence),
            ChildEvent::MayMove => self.placement.end_notice(step, &self.supervisor, sequence),
            ChildEvent::State { attempt, state, queued } => {
                self.receive_snapshot(step, sequence, attempt, state, untraced(queued))
            }
            ChildEvent::TracedState { attempt, state, queued } => {
                self.receive_snapshot(step, sequence, attempt, state, queued)
            }
            ChildEvent::StateTaken { result } => {
                let next = self.migrations.child_state_taken(step, site!(self), sequence, result);
                self.apply_handover_step(step, sequence, next);
            }
        }
    }

    /// Starts an instance that has waited for the handlers, unless the view has changed meanwhile. In that case
    /// this node gives up its claim on the child, and the child's placement is checked again.
    fn child_altered(&mut self, step: &mut Step<'_>, sequence: u64, answer: Option<Arc<ChildSpec>>) {
        let Some(key) = self.supervisor.key_of(sequence).filter(|_| self.supervisor.is_altering(sequence)) else {
            return;
        };
        let (site, standby) = (site!(self), self.migrations.is_standby(sequence));
        let (owns, room) =
            (site.owns(&key), standby || site.move_settings(&key).is_hot || !site.has_enough_remote_copies(&key));
        // An owner that starts children without another member's permission (`is_autonomous`) keeps the instance even in
        // an incomplete view. Otherwise it would claim the child again at once, and run the handlers over and over.
        let is_wanted = self.view.is_complete() || owns && (site.is_autonomous() || !self.view.is_continuity_broken());
        if room && is_wanted && !self.quorum.is_locked() {
            return self.supervisor.start_altered(step, &self.registry, sequence, answer, standby);
        }
        self.stop_instance(step, &key, sequence, if owns { StopReason::Superseded } else { StopReason::Moved });
    }

    /// Starts instances with their declared specs if the handlers have timed out.
    pub(super) fn expire_alters(&mut self, step: &mut Step<'_>) {
        while let Some(sequence) = self.supervisor.expired_alter(step.now) {
            self.child_altered(step, sequence, None);
            // End the wait in every case, so that the loop advances.
            self.supervisor.cancel_alter(sequence);
        }
    }

    fn child_started(&mut self, step: &mut Step<'_>, sequence: u64) {
        self.supervisor.started(sequence);
        self.migrations.free_start_slot(sequence);
        let Some(local) = self.supervisor.get(sequence) else { return };
        let (key, stopped) = (local.key.clone(), local.stop.is_some());
        self.failure_streaks.record_up(&key, step.now);
        if stopped {
            let mine = self.registry.own_row(&key);
            if let Some(row) = mine.filter(|row| row.sequence == sequence) {
                let words = SmolStr::new_static("was told to stop before it was up");
                announce_started(step, &self.registry, &key, row.dot(), Err(words));
            }
            return;
        }
        if self.migrations.is_standby(sequence) {
            return self.standby_started(step, &key, sequence);
        }
        self.registry.edit_own_row(&key, |row| row.state = RowState::Running);
        // If this node is both the child's first owner and its home, it promotes its copy before publishing it, so that
        // the copy never appears passive.
        let changed =
            self.placement.promotes_itself(site!(self), &key) && self.set_local_role(step, &key, Role::Active);
        let Some(row) = self.publish_row(&key) else { return };
        step.queue_reconcile(&key);
        let pid = self.registry.pid(&row);
        announce_started(step, &self.registry, &key, row.dot(), Ok(pid.clone()));
        if changed || self.config.redundancy.signals(row.role) {
            emit_role(step, &self.registry, &key, &row);
        }
        self.child_is_up(step, &key, &row);
        if self.supervisor.is_restart(&key) {
            self.outbox.flag_restart(sequence);
            step.hook(HookEvent::ChildPidUpdated { id: key.id.clone(), pid });
        }
    }

    pub(super) fn child_start_failed(&mut self, step: &mut Step<'_>, sequence: u64, reason: SmolStr) {
        let stood_by = self.migrations.is_standby(sequence);
        let Some(local) = self.supervisor.get(sequence).cloned() else { return };
        let key = local.key;
        let Some(dot) = self.registry.own_row(&key).map(Row::dot) else { return };
        let exit = if local.stop.is_some() { ExitReason::Shutdown } else { ExitReason::Error(reason.clone()) };
        self.note_end(step.now, sequence, local.stop, &exit);
        let kept = self.migrations.keep_inherited_state(site!(self), &key, sequence);
        if kept {
            self.keep_state(step, &key, sequence);
        } else if stood_by || local.stop.is_some() {
            self.end_instance(step, sequence);
        } else {
            self.end_failed_instance(step, &key, sequence);
        }
        announce_started(step, &self.registry, &key, dot, Err(reason.clone()));
        if let Some(why) = local.stop {
            if why == StopReason::Moved
                && let Some(owner) = site!(self).owner_without_copy(&key)
            {
                step.forwarded.push((owner.clone(), key.id.clone()));
            }
            return;
        }
        self.supervisor.note_failure(&key, &self.me.node, reason.clone());
        let failure = ChildFailure::StartFailed(reason.clone());
        step.hook(HookEvent::ChildStartFailed { id: key.id.clone(), reason: failure.clone() });
        self.supervisor.plan_restart(step, &self.config, &key, Some(dot));
        // The child's home may run an older release, which drops a report that overtakes its start.
        self.placement.announce_unfit(site!(self), &mut self.outbox, &key);
        self.count_failure(step, &key, dot, reason.clone());
        if stood_by {
            // Only a standby failed. The child still runs or its state is kept, so the start has not failed.
            return;
        }
        let node = self.me.node.clone();
        if !self.copy_failed(step, &key, dot, node, failure) {
            self.outbox.add_failure(&self.registry, &key.id, dot, reason);
        }
    }

    /// Counts the failure of an instance, if its kind moves when it keeps failing. At the limit, reports that this node
    /// cannot run the child.
    fn count_failure(&mut self, step: &mut Step<'_>, key: &Key, dot: Dot, reason: SmolStr) {
        let start = self.registry.winner(key).filter(|start| start.dot == dot);
        let limit = start.and_then(|start| self.options.move_after_failures.get(&start.spec.kind).copied());
        // A kind with only a precondition must not stay on a node that was tried as a last resort.
        let limit = limit.or_else(|| start.and(self.placement.failing_on(site!(self), &self.me.node, key)).map(|_| 1));
        if limit.is_some_and(|limit| self.failure_streaks.record_failure(key, dot, step.now, limit)) {
            self.placement.report_failing(step, site!(self), &mut self.outbox, key, reason);
        }
    }

    fn child_exited(&mut self, step: &mut Step<'_>, sequence: u64, reason: &ExitReason) {
        let stood_by = self.migrations.is_standby(sequence);
        let Some(local) = self.supervisor.get(sequence) else { return };
        let (key, stopped, moved) = (local.key.clone(), local.stop.is_some(), local.stop == Some(StopReason::Moved));
        let dot = self.registry.own_row(&key).map(Row::dot);
        let is_over = !stood_by && ends_child(site!(self), local, reason);
        self.note_end(step.now, sequence, local.stop.filter(|_| !is_over), reason);
        if let Some(node) = site!(self).successor(&key).filter(|_| moved && !stood_by && !is_over) {
            step.moved.push((node, key.id.clone()));
        }
        if stood_by && !stopped {
            self.supervisor.plan_restart(step, &self.config, &key, dot);
        }
        match (reason, dot) {
            _ if stopped || is_over => {}
            (ExitReason::Error(_) | ExitReason::Killed, Some(dot)) => {
                self.count_failure(step, &key, dot, describe_exit(reason))
            }
            _ => self.failure_streaks.end(&key),
        }
        if !is_over {
            self.migrations.saving_copy_exited(step, site!(self), &key, sequence);
        }
        let given = self.migrations.is_frozen(sequence);
        if self.migrations.frozen_copy_exited(sequence) {
            self.reroute_buffered(step, &key, sequence);
            self.registry.edit_own_row(&key, |row| row.state = RowState::Stopping);
            self.report_not_serving(step, &key, sequence);
        }
        if self.migrations.keeps_state(site!(self), &key, sequence)
            || self.migrations.keep_inherited_state(site!(self), &key, sequence)
        {
            self.calls.child_ended(step, topology!(self), sequence, &key);
            return self.keep_state(step, &key, sequence);
        }
        if !(is_over || stopped || stood_by || given) {
            self.end_failed_instance(step, &key, sequence);
            self.supervisor.note_failure(&key, &self.me.node, describe_exit(reason));
            return self.supervisor.plan_restart(step, &self.config, &key, dot);
        }
        let Some((_, row)) = self.end_instance(step, sequence) else { return };
        // The exit of a standby, or of a copy that was frozen to hand over its state, does not end the child.
        if is_over && !given {
            if row.state == RowState::Running {
                // Report the start as successful now: copies that are still pending will never come up.
                self.requests.resolve_with_copy(cluster!(self), &row);
            }
            // Also remove the concurrent starts that lost to this one, or the child would run again for callers that
            // got `Superseded`.
            let starts = self.registry.record(&key).map_or(&[][..], |record| record.starts()).iter();
            let dots: SmallVec<[Dot; 1]> = starts.map(|start| start.dot).skip_while(|dot| *dot != row.dot()).collect();
            self.retract_starts(step, &key, &dots);
        }
    }
}
