//! Handles events of local instances: started, failed to start, exited, replied.

use alloc::vec::Vec;

use smallvec::SmallVec;
use smol_str::SmolStr;

use crate::driver::{ChildEvent, ExitReason, Queued, StopReason};
use crate::hook::{HookEvent, StartedChild};
use crate::hub::{Hub, Step};
use crate::id::Pid;
use crate::protocol::RowState;
use crate::registry::{Dot, Key, Row};
use crate::request::ChildFailure;
use crate::spec::{Restart, Role};

impl Hub {
    pub(crate) fn child(&mut self, step: &mut Step<'_>, sequence: u64, event: ChildEvent) {
        if self.supervisor.get(sequence).is_some_and(|local| local.reserved) {
            // Ignore the event: the driver was never asked to start this instance.
            return;
        }
        let untraced = |queued: Vec<Queued>| queued.into_iter().map(Into::into).collect();
        match event {
            ChildEvent::Started => self.child_started(step, sequence),
            ChildEvent::StartFailed { reason } => self.child_start_failed(step, sequence, crate::hub::bounded(reason)),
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
            ChildEvent::Altered { spec } => self.child_altered(step, sequence, spec),
            ChildEvent::State { attempt, state, queued } => {
                self.child_state(step, sequence, attempt, state, untraced(queued))
            }
            ChildEvent::TracedState { attempt, state, queued } => {
                self.child_state(step, sequence, attempt, state, queued)
            }
            ChildEvent::StateTaken { result } => {
                let next = self.migrations.child_state_taken(step, site!(self), sequence, result);
                self.carry_out(step, sequence, next);
            }
        }
    }

    fn child_started(&mut self, step: &mut Step<'_>, sequence: u64) {
        self.supervisor.started(sequence);
        self.migrations.came(sequence);
        let Some(local) = self.supervisor.get(sequence) else { return };
        let (key, stopped) = (local.key.clone(), local.stop.is_some());
        if stopped {
            let mine = self.registry.mine(&key);
            if let Some(row) = mine.filter(|row| row.sequence == sequence) {
                let words = SmolStr::new_static("was told to stop before it was up");
                self.announce_started(step, &key, row.dot(), Err(words));
            }
            return;
        }
        if self.migrations.stands_by(sequence) {
            return self.standby_started(step, &key, sequence);
        }
        self.registry.edit_mine(&key, |row| row.state = RowState::Running);
        // If this node is both the child's first owner and its home (the member that decides roles), it promotes its
        // copy before publishing it, so that the copy never appears passive.
        let changed = self.promotes_itself(&key) && self.take_role(step, &key, Role::Active);
        let Some(row) = self.publish(&key) else { return };
        step.look_at(&key);
        let pid = self.registry.pid(&row);
        self.announce_started(step, &key, row.dot(), Ok(pid.clone()));
        if changed || self.config.redundancy.signals(row.role) {
            self.emit_role(step, &key, &row);
        }
        self.child_is_up(step, &key, &row);
        if self.supervisor.is_restart(&key) {
            self.outbox.restarted(sequence);
            step.hook(HookEvent::ChildPidUpdated { id: key.id.clone(), pid });
        }
    }

    pub(crate) fn announce_started(&self, step: &mut Step<'_>, key: &Key, dot: Dot, outcome: Result<Pid, SmolStr>) {
        let spec = self.registry.start(key, dot).map(|start| start.spec.clone());
        let children = alloc::vec![StartedChild { id: key.id.clone(), spec, outcome }];
        step.hook(HookEvent::PostChildrenStart { children });
    }

    pub(crate) fn child_start_failed(&mut self, step: &mut Step<'_>, sequence: u64, reason: SmolStr) {
        let stood_by = self.migrations.stands_by(sequence);
        let Some(local) = self.supervisor.get(sequence).cloned() else { return };
        let key = local.key;
        let Some(dot) = self.registry.mine(&key).map(Row::dot) else { return };
        let kept = self.migrations.leaves_inherited(site!(self), &key, sequence);
        if kept {
            self.keep(step, &key, sequence);
        } else if stood_by || local.stop.is_some() {
            self.end_instance(step, sequence);
        } else {
            self.end_failed(step, &key, sequence);
        }
        self.announce_started(step, &key, dot, Err(reason.clone()));
        if let Some(why) = local.stop {
            if why == StopReason::Moved
                && let Some(owner) = site!(self).heir(&key)
            {
                step.forwarded.push((owner.clone(), key.id.clone()));
            }
            return;
        }
        self.supervisor.failing.note(&key, &self.me.node, reason.clone());
        let failure = ChildFailure::StartFailed(reason.clone());
        step.hook(HookEvent::ChildStartFailed { id: key.id.clone(), reason: failure.clone() });
        self.plan_restart(step, &key, Some(dot));
        // If this node cannot read the spec, announce that again. The child's home (the member that places it) has
        // missed the first announcement, which may have reached it before the start did.
        self.announce_unreadable(&key);
        if stood_by {
            // Only a standby failed. The child still runs or its state is kept, so the start has not failed.
            return;
        }
        let node = self.me.node.clone();
        if !self.copy_failed(step, &key, dot, node, failure) {
            self.outbox.failure(&self.registry, &key.id, dot, reason);
        }
    }

    fn child_exited(&mut self, step: &mut Step<'_>, sequence: u64, reason: &ExitReason) {
        let stood_by = self.migrations.stands_by(sequence);
        let Some(local) = self.supervisor.get(sequence) else { return };
        let (key, stopped, moved) = (local.key.clone(), local.stop.is_some(), local.stop == Some(StopReason::Moved));
        // A child may finish or fail by itself just as this node stops it, because the child moves, the hub locks or
        // the node leaves. Such an exit can still end the child.
        let in_time = matches!(local.stop, Some(StopReason::Moved | StopReason::Locked | StopReason::Leaving));
        let dot = self.registry.mine(&key).map(Row::dot);
        let serves_elsewhere = || {
            let others = self.registry.theirs(&key);
            others.filter(|row| Some(row.dot()) == dot).any(|row| row.state == RowState::Running)
        };
        let by_itself = match reason {
            ExitReason::Normal => true,
            // An error in a copy that is no longer needed must not end the child's other copies.
            ExitReason::Error(_) => local.stop != Some(StopReason::Locked) && !serves_elsewhere(),
            _ => false,
        };
        let ends_child = !stood_by && (!stopped || (in_time && by_itself));
        let is_over = ends_child && dot.is_some_and(|dot| self.is_over(&key, dot, reason));
        if let Some(node) = site!(self).successor(&key).filter(|_| moved && !stood_by && !is_over) {
            step.moved.push((node, key.id.clone()));
        }
        if stood_by && !stopped {
            self.plan_restart(step, &key, dot);
        }
        if !is_over {
            self.migrations.saving_copy_exited(step, site!(self), &key, sequence);
        }
        let given = self.migrations.is_frozen(sequence);
        if self.migrations.frozen_copy_exited(sequence) {
            self.leave_source(step, &key, sequence);
            self.registry.edit_mine(&key, |row| row.state = RowState::Stopping);
            self.child_is_hidden(step, &key, sequence);
        }
        if self.migrations.keeps(site!(self), &key, sequence)
            || self.migrations.leaves_inherited(site!(self), &key, sequence)
        {
            self.calls.child_ended(step, topology!(self), sequence, &key);
            return self.keep(step, &key, sequence);
        }
        if !(is_over || stopped || stood_by || given) {
            self.end_failed(step, &key, sequence);
            self.supervisor.failing.note(&key, &self.me.node, words(reason));
            return self.plan_restart(step, &key, dot);
        }
        let Some((_, row)) = self.end_instance(step, sequence) else { return };
        // The exit of a standby, or of a copy that was frozen to hand over its state, does not end the child.
        if is_over && !given {
            if row.state == RowState::Running {
                // Report the start as successful now: copies that are still pending will never come up.
                self.requests.started_as(cluster!(self), &row);
            }
            // Also remove the concurrent starts that lost to this one, or the child would run again for callers that
            // got `Superseded`.
            let starts = self.registry.record(&key).map_or(&[][..], |record| record.starts()).iter();
            let dots: SmallVec<[Dot; 1]> = starts.map(|start| start.dot).skip_while(|dot| *dot != row.dot()).collect();
            self.retract(step, &key, &dots);
        }
    }

    /// Whether this exit ends the child for good, according to its restart rule.
    pub(crate) fn is_over(&self, key: &Key, dot: Dot, reason: &ExitReason) -> bool {
        let Some(start) = self.registry.start(key, dot) else { return false };
        match start.spec.restart {
            Restart::Permanent => false,
            Restart::Transient => matches!(reason, ExitReason::Normal | ExitReason::Shutdown),
            Restart::Temporary if sabotaged!(self, RestartTemporary) => false,
            Restart::Temporary => true,
        }
    }

    fn plan_restart(&mut self, step: &mut Step<'_>, key: &Key, dot: Option<Dot>) {
        dot.into_iter().for_each(|dot| self.supervisor.failed(key, dot));
        let config = &self.config;
        let plan =
            self.supervisor.plan(key, step.now, config.max_restarts, config.restart_window, config.restart_backoff);
        if plan.intense {
            step.hook(HookEvent::RestartIntensityReached { id: key.id.clone() });
        }
    }
}

/// Describes an exit reason for operators.
fn words(reason: &ExitReason) -> SmolStr {
    match reason {
        ExitReason::Error(why) => crate::hub::bounded(why.clone()),
        ExitReason::Normal | ExitReason::Shutdown => SmolStr::new_static("it ended by itself"),
        ExitReason::Killed => SmolStr::new_static("it was killed"),
    }
}
