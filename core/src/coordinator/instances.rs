//! Starts, promotes, stops and removes local instances. Each of these changes the supervisor, the instance's row, which
//! is this node's claim on the child, and the parts that know the instance, all in one step.

use core::time::Duration;

use smol_str::SmolStr;

use crate::config::{MoveSettings, limits};
use crate::coordinator::Hub;
use crate::coordinator::rows::RowEnd;
use crate::driver::{Effect, ExitReason, StopReason};
use crate::hook::HookEvent;
use crate::id::Pid;
use crate::migration::trials::FailedIn;
use crate::registry::{Dot, Key, ME, Row};
use crate::request::ChildFailure;
use crate::site::supervision::{LocalInstance, announce_started, announce_superseded, emit_role, note_moving};
use crate::spec::Role;
use crate::step::Step;
use crate::wire::protocol::{Act, RowState};

const NODE_IS_FULL: &str = "this node runs 1,048,576 children, which is as many as one may: the hub needs more nodes";

/// How long a standby may take to end, if a deposit waits for that.
const TIME_TO_MAKE_WAY: Duration = Duration::from_millis(500);

impl Hub {
    /// Starts an instance from the child's winning start, as `act` specifies, and returns its sequence number. Its row
    /// is broadcast when it is up, or before this node announces its next view. A restart's row does not wait.
    pub(super) fn start_instance(&mut self, step: &mut Step<'_>, key: &Key, act: &Act) -> Option<u64> {
        let record = self.site.registry.record(key)?;
        let winner = record.winner()?;
        let dot = winner.dot;
        let spec = winner.current_spec().clone();
        invariant!(
            record.own_row().is_none_or(Row::awaits_restart),
            "[one-claim] a node starts a child that it has already"
        );
        invariant!(!self.site.is_stale(key), "[fresh] a node starts a child whose stop it may have missed");

        let reserved = record.own_row().map(|row| row.sequence);
        let token = self.issue_child_token(step, key)?;
        // A restart that a view change delayed counts from now, not from its planned time.
        self.site.supervisor.restart_began(key, step.now);

        let sequence = match reserved {
            Some(sequence) => self.site.supervisor.start_reserved(sequence),
            None => {
                self.placement.claim_changed(key);
                self.site.supervisor.add(key.clone())
            }
        };
        self.migrations.note_instance_start(step.now, &self.site, key, sequence, act);
        self.trials.instance_starts(step.now, key, &spec.kind, sequence, act);

        let mut row = Row::new(ME, dot, sequence, self.site.quorum().lineage(), token);
        let role = self.site.config().redundancy.first_role();
        let standby = matches!(act, Act::StandBy { .. });
        row.role = role;

        let pid = self.site.registry.pid(&row);
        let token = self.site.registry.token(&row);
        self.site.registry.put_row(key, row);

        let is_full = self.site.registry.host_row_count(ME) > limits::ROWS;
        if is_full {
            self.fail_start(step, sequence, SmolStr::new_static(NODE_IS_FULL), false);
            return None;
        }

        if reserved.is_some() {
            // The published row says that no instance runs. A watcher that this instance calls must know better.
            self.publish_row(key);
            self.outbox.note_restart();
        }

        step.queue_start(Effect::Start { hub: self.site.config().id.clone(), spec, pid, token, role, standby });
        self.inject_start_defects(step, key);
        Some(sequence)
    }

    /// Issues a fencing token for a child. Without one, the child waits until the view is confirmed again.
    pub(super) fn issue_child_token(&mut self, step: &Step<'_>, key: &Key) -> Option<u64> {
        let token = self.site.membership.issue_token(step);
        if token.is_none() {
            self.work.await_view(key);
        }
        token
    }

    /// Gives this node's copy of a child the next fencing token. Returns false if the copy has to wait for a token.
    pub(super) fn renew_token(&mut self, step: &Step<'_>, key: &Key) -> bool {
        let Some(token) = self.issue_child_token(step, key) else { return false };
        if let Some(row) = self.site.registry.own_row(key) {
            self.watches.token_gone(key, row);
        }

        let lineage = self.site.quorum().lineage();
        self.site.registry.edit_own_row(key, |row| {
            row.token = token;
            row.lineage = lineage;
        });
        true
    }

    /// Promotes or demotes this node's running copy of a child, and broadcasts that.
    pub(super) fn change_role(&mut self, step: &mut Step<'_>, key: &Key, role: Role) {
        if !self.set_local_role(step, key, role) {
            return;
        }
        let Some(row) = self.publish_row(key) else { return };
        emit_role(step, &self.site.registry, key, &row);

        step.emit_hook(HookEvent::ChildRoleChanged { id: key.id.clone(), pid: self.site.registry.pid(&row), role });
        self.emit_registry_changed(step, &key.id);

        if role == Role::Active {
            self.retry_waiting_calls(step, key);
        }
        self.placement.claim_changed(key);
        step.queue_reconcile(key);
    }

    /// Sets the role in this node's registry entry for a child. Returns false if a promotion has to wait for its new
    /// fencing token.
    pub(super) fn set_local_role(&mut self, step: &Step<'_>, key: &Key, role: Role) -> bool {
        if role != Role::Passive {
            if self.site.quorum().is_locked() {
                return false;
            }
            let has_token = self.renew_token(step, key);
            if !has_token {
                return false;
            }
        }

        self.site.registry.edit_own_row(key, |row| row.role = role).is_some()
    }

    pub(super) fn stop_instance(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, why: StopReason) {
        if self.site.supervisor.get(sequence).is_some_and(LocalInstance::is_placeholder) {
            return self.drop_claim(step, sequence);
        }

        if self.begin_to_stop(step, key, sequence, why) {
            self.emit_stop(step, key, sequence, why);
        }
    }

    pub(super) fn emit_stop(&self, step: &mut Step<'_>, key: &Key, sequence: u64, why: StopReason) {
        let mut deadline = self.migrations.time_to_stop(step.now, self.site.config(), sequence);
        if self.is_in_way_of_deposit(key, sequence) {
            deadline = deadline.min(TIME_TO_MAKE_WAY);
        }

        step.fx
            .push(Effect::Stop { hub: step.hub.clone(), id: key.id.clone(), sequence, why, deadline });
    }

    /// A home orders no holder beside an ending instance, and a standby's callbacks may hang.
    pub(super) fn is_in_way_of_deposit(&self, key: &Key, sequence: u64) -> bool {
        let is_of_depositor = |row: &Row| self.placement.is_depositor(&self.site, self.site.registry.node_of(row));
        self.migrations.is_standby(sequence) && self.site.registry.peer_rows(key).any(is_of_depositor)
    }

    /// Marks an instance as stopping, and reports that it no longer serves. Returns whether the caller must emit `Stop`
    /// for it.
    pub(super) fn begin_to_stop(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, why: StopReason) -> bool {
        if !self.site.supervisor.note_stopping(sequence, why) {
            return false;
        }

        // Emit pending starts first, in case this instance starts and stops in the same step.
        self.site.supervisor.announce_starts(step, self.site.membership.config());
        self.migrations.standby_is_stopped(step.now, &self.site, key, sequence);
        self.note_losses_of_stop(key, sequence, why);
        self.report_superseded_state(step, key, why);

        let was_up = self
            .site
            .registry
            .own_row(key)
            .is_some_and(|row| row.state == RowState::Running);
        match why {
            StopReason::Superseded => announce_superseded(step, &self.site.registry, key),
            StopReason::Moved => note_moving(step, &self.site, key),
            _ => {}
        }

        self.site.registry.edit_own_row(key, |row| row.state = RowState::Stopping);
        self.migrations.end_freeze(step, self.site.config(), sequence);
        self.review_backlog(step, key);

        // Publish `Stopping`, or a member that later decides the child's placement might keep this copy and end the
        // other one. A stop, or a cold swap without handover, has no other copy, so it can skip the update.
        let is_plain = |way: MoveSettings| !way.is_hot && !way.hands_over;
        if why == StopReason::Stopped || why == StopReason::Moved && is_plain(self.site.move_settings(key)) {
            self.publish_row_if_unpublished(key);
        } else {
            self.publish_row(key);
        }

        if was_up {
            self.report_not_serving(step, key, sequence);
        }

        if self.site.supervisor.cancel_alter(sequence) {
            self.child_start_failed(step, sequence, SmolStr::new_static("was stopped before it was started"));
            return false;
        }
        true
    }

    /// Reports that a local instance no longer serves, although it may not have ended yet.
    pub(super) fn report_not_serving(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        self.site.supervisor.note_end_of_service(sequence);

        let pid = Pid { node: self.site.me.node.clone(), boot: self.site.presence().pid_boot(), sequence };
        self.emit_registry_changed(step, &key.id);
        step.emit_hook(HookEvent::ChildUnregistered { id: key.id.clone(), pid });
    }

    /// Gives up a claim on a child for which no instance runs: this node only keeps its state, or waits to restart it.
    pub(super) fn drop_claim(&mut self, step: &mut Step<'_>, sequence: u64) {
        // The pause belongs to the state. It must not leave the child without an instance if the child moves here later.
        if self.migrations.is_waiting(sequence)
            && let Some(key) = self.site.supervisor.key_of(sequence)
        {
            self.site.supervisor.cancel_backoff(&key);
        }

        self.migrations.end_source(sequence);
        self.end_instance(step, sequence);
    }

    /// Removes an ended instance from all tables, and broadcasts that this node no longer has it.
    pub(super) fn end_instance(&mut self, step: &mut Step<'_>, sequence: u64) -> Option<(LocalInstance, Row)> {
        let (local, row) = self.remove_instance(step, sequence)?;
        if sabotaged!(self, SilentEnd) {
            return Some((local, row));
        }
        self.outbox.add_row_removal(&local.key.id, sequence);
        Some((local, row))
    }

    /// Removes a failed instance from all tables. This node keeps its claim on the child for the next instance, unless
    /// the child now belongs elsewhere.
    pub(super) fn end_failed_instance(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        if !self.placement.may_keep_claim(&self.site, key) || self.site.registry.host_row_count(ME) > limits::ROWS {
            self.end_instance(step, sequence);
        } else if let Some((_, row)) = self.remove_instance(step, sequence) {
            self.reserve_claim(key, row.dot());
        }
    }

    /// Claims a child for an instance that is not started yet. The new row replaces the previous instance's row, so
    /// other members never see the child unclaimed.
    fn reserve_claim(&mut self, key: &Key, dot: Dot) {
        let sequence = self.site.supervisor.reserve(key.clone());
        let mut row = Row::new(ME, dot, sequence, self.site.quorum().lineage(), Row::NO_TOKEN);
        row.role = self.site.config().redundancy.first_role();
        self.site.registry.put_row(key, row);
        self.publish_row(key);
    }

    /// Like `end_instance`, but broadcasts no removal: other members keep the instance's row until the caller publishes
    /// the next instance's row.
    pub(super) fn remove_instance(&mut self, step: &mut Step<'_>, sequence: u64) -> Option<(LocalInstance, Row)> {
        let key = self.site.supervisor.get(sequence)?.key.clone();
        self.migrations.end_freeze(step, self.site.config(), sequence);
        self.migrations.end_source(sequence);

        if self.migrations.has_grown_backoff(sequence) {
            // Cancel the back-off that followed a failed move: it applied only to this copy.
            self.site.supervisor.cancel_backoff(&key);
        }
        if self.site.supervisor.is_starting(sequence) || self.migrations.is_standby(sequence) {
            self.migrations.note_unstarted(&key, sequence);
        }

        self.migrations.forget_instance(sequence);
        self.placement.instance_ended(sequence);
        self.trials.instance_ended(sequence);
        let local = self.site.supervisor.remove(sequence)?;
        self.calls.child_ended(step, &self.site, sequence, &key);

        let row = self.site.registry.take_row(&key, ME, Some(sequence))?;
        if !row.published {
            // Publish the row although its instance has ended. The member that granted the start expects to see the
            // row, and the next copy needs a higher fencing token than this one had.
            self.outbox.add_row(&self.site.registry, &key.id, &row);
        }

        step.queue_reconcile(&key);
        if sabotaged!(self, SilentEnd) {
            return Some((local, row));
        }

        self.report_row_removed(step, &key, &row, RowEnd::Confirmed);
        Some((local, row))
    }

    pub(super) fn child_start_failed(&mut self, step: &mut Step<'_>, sequence: u64, reason: SmolStr) {
        self.fail_start(step, sequence, reason, true);
    }

    /// `is_announced` says that the start had its `PreChildrenStart`. A start that the node refuses has neither hook.
    fn fail_start(&mut self, step: &mut Step<'_>, sequence: u64, reason: SmolStr, is_announced: bool) {
        let stood_by = self.migrations.is_standby(sequence);
        let Some(local) = self.site.supervisor.get(sequence).cloned() else { return };
        let key = local.key;
        let Some(dot) = self.site.registry.own_row(&key).map(Row::dot) else { return };

        let exit = if local.stop_reason.is_some() {
            ExitReason::Shutdown
        } else {
            ExitReason::Error(reason.clone())
        };
        self.note_end(step.now, sequence, local.stop_reason, &exit);

        if local.stop_reason.is_none() {
            self.successor_failed(step, &key, sequence, FailedIn::Start, reason.clone());
        }

        let kept = self.migrations.keep_inherited_state(&self.site, &key, sequence);
        if kept {
            self.keep_state(step, &key, sequence);
        } else if stood_by || local.stop_reason.is_some() {
            self.end_instance(step, sequence);
        } else {
            self.end_failed_instance(step, &key, sequence);
        }

        if is_announced {
            announce_started(step, &self.site.registry, &key, dot, Err(reason.clone()));
        }
        if let Some(why) = local.stop_reason {
            if why == StopReason::Moved
                && let Some(owner) = self.site.owner_without_copy(&key)
            {
                step.reassigned_starts.push((owner.clone(), key.id.clone()));
            }
            return;
        }

        // A waiting state has noted its failure in its own words.
        if !kept {
            self.site
                .supervisor
                .note_failure(&key, &self.site.membership.me.node, reason.clone());
        }

        let failure = ChildFailure::StartFailed(reason.clone());
        step.emit_hook(HookEvent::ChildStartFailed { id: key.id.clone(), reason: failure.clone() });
        self.site
            .supervisor
            .plan_restart(step, self.site.membership.config(), &key, Some(dot));

        // The child's home keeps only a limited number of reports that overtake their starts.
        self.placement.announce_unfit(&self.site, &mut self.outbox, &key);
        self.count_failure(step, &key, dot, reason.clone());

        if stood_by {
            // Only a standby failed. The child still runs or its state is kept, so the start has not failed.
            return;
        }

        let node = self.site.me.node.clone();
        if !self.copy_failed(step, &key, dot, node, failure) {
            self.outbox.add_failure(&self.site.registry, &key.id, dot, reason);
        }
    }

    /// Counts the failure of an instance, if its kind moves when it keeps failing. At the limit, reports that this node
    /// cannot run the child.
    pub(super) fn count_failure(&mut self, step: &mut Step<'_>, key: &Key, dot: Dot, reason: SmolStr) {
        let Some(start) = self.site.registry.winner(key).filter(|start| start.dot == dot) else { return };

        let is_reported = || self.placement.fitness(&self.site, &self.site.me.node, key).failing().is_some();
        let limit = match self.move_after_failures.get(&start.spec.kind) {
            Some(limit) => *limit,
            // A kind with only a precondition must not stay on a node that was tried as a last resort.
            None if is_reported() => 1,
            None => return,
        };

        let is_at_limit = self.failure_streaks.record_failure(key, dot, step.now, limit);
        if is_at_limit {
            self.placement.report_failing(step, &self.site, &mut self.outbox, key, reason);
        }
    }

    /// Keeps the state of an ended copy for the child's next owner, and announces the copy's registry row as `Kept`.
    pub(super) fn keep_state(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        self.migrations.keep_state(step.now, &self.site, key, sequence);
        self.site.supervisor.keep_state(sequence);
        self.trials.instance_ended(sequence);

        let is_deposit = self.migrations.source(sequence).is_some_and(|source| source.is_deposit);
        self.site.registry.edit_own_row(key, |row| {
            row.state = RowState::Kept;
            row.is_deposit = is_deposit;
        });
        self.publish_row(key);
        step.queue_reconcile(key);
    }

    /// Injects `StartTwice` or `AnswerEarly` after a copy was started.
    fn inject_start_defects(&mut self, step: &mut Step<'_>, key: &Key) {
        if sabotaged!(self, StartTwice)
            && let Some(Effect::Start { hub, spec, pid, token, role, standby }) = step.starting.last().cloned()
        {
            let pid = crate::id::Pid { sequence: self.site.supervisor.add(key.clone()), ..pid };
            step.starting.push(Effect::Start { hub, spec, pid, token, role, standby });
        }

        if sabotaged!(self, AnswerEarly)
            && let Some(row) = self.site.registry.own_row(key).cloned()
        {
            self.copy_is_up(step, key, &row);
        }
    }
}
