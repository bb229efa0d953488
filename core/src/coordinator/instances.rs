//! Starts, promotes, stops and removes local instances. Each of these changes the supervisor, the instance's row, which
//! is this node's claim on the child, and the parts that know the instance, all in one step.

use smol_str::SmolStr;

use crate::config::{MoveSettings, limits};
use crate::coordinator::{Hub, Step};
use crate::driver::{Effect, StopReason};
use crate::hook::HookEvent;
use crate::id::Pid;
use crate::protocol::{Act, RowState};
use crate::registry::{Dot, Key, ME, Row};
use crate::spec::Role;
use crate::supervision::{LocalInstance, announce_superseded, emit_role, note_moving};

impl Hub {
    /// Starts an instance from the child's winning start, as `act` specifies, and returns its sequence number. Its row
    /// is broadcast when it is up, or before this node announces its next view.
    pub(super) fn start_instance(&mut self, step: &mut Step<'_>, key: &Key, act: &Act) -> Option<u64> {
        let record = self.registry.record(key)?;
        let (dot, spec) = record.winner().map(|start| (start.dot, start.current_spec().clone()))?;
        invariant!(
            record.own_row().is_none_or(Row::is_waiting),
            "[one-claim] a node starts a child that it has already"
        );
        invariant!(!site!(self).is_stale(key), "[fresh] a node starts a child whose stop it may have missed");
        let reserved = record.own_row().map(|row| row.sequence);
        let token = self.take_token(step, key)?;
        // A restart that a view change delayed counts from now, not from its planned time.
        self.supervisor.restart_began(key, step.now);
        let sequence = match reserved {
            Some(sequence) => self.supervisor.launch(sequence),
            None => {
                self.placement.claim_changed(key);
                self.supervisor.add(key.clone())
            }
        };
        self.migrations.instance_starts(step.now, site!(self), key, sequence, act);
        let mut row = Row::new(ME, dot, sequence, self.quorum.lineage(), token);
        let (role, standby) = (self.config.redundancy.first_role(), matches!(act, Act::StandBy { .. }));
        row.role = role;
        let (pid, token) = (self.registry.pid(&row), self.registry.token(&row));
        self.registry.put_row(key, row);
        if self.registry.rows_of(ME) > limits::ROWS {
            let reason = "this node runs 1,048,576 children, which is as many as one may: the hub needs more nodes";
            self.child_start_failed(step, sequence, SmolStr::new_static(reason));
            return None;
        }
        step.starting.push(Effect::Start { hub: self.config.id.clone(), spec, pid, token, role, standby });
        self.inject_start_defects(step, key);
        Some(sequence)
    }

    /// Issues the next fencing token. `None` if this node's ballot or lineage is outdated: the child then waits until
    /// the view is confirmed again.
    fn take_token(&mut self, step: &Step<'_>, key: &Key) -> Option<u64> {
        invariant!(!self.quorum.is_locked(), "[lock] a locked hub issues a token");
        invariant!(
            !self.quorum.must_confirm() || self.leased_until() > Some(step.now),
            "[lock] a token is issued without a lease"
        );
        let token = self.quorum.issue_token();
        if token.is_none() {
            self.reopen_view(step);
            self.work.await_view(key);
        }
        token
    }

    /// Gives this node's copy of a child the next fencing token. Returns false if the copy has to wait for a token.
    pub(super) fn renew_token(&mut self, step: &Step<'_>, key: &Key) -> bool {
        let Some(token) = self.take_token(step, key) else { return false };
        let lineage = self.quorum.lineage();
        self.registry.edit_own_row(key, |row| (row.token, row.lineage) = (token, lineage));
        true
    }

    /// Promotes or demotes this node's running copy of a child, and broadcasts that.
    pub(super) fn change_role(&mut self, step: &mut Step<'_>, key: &Key, role: Role) {
        if !self.set_local_role(step, key, role) {
            return;
        }
        let Some(row) = self.publish_row(key) else { return };
        emit_role(step, &self.registry, key, &row);
        let (id, pid) = (key.id.clone(), self.registry.pid(&row));
        step.hook(HookEvent::ChildRoleChanged { id, pid, role });
        self.emit_registry_changed(step, &key.id);
        if role == Role::Active {
            self.calls.retry_waiting(step, routes!(self), key);
        }
        self.placement.claim_changed(key);
        step.queue_reconcile(key);
    }

    /// Sets the role in this node's registry entry for a child. Returns false if a promotion has to wait for its new
    /// fencing token.
    pub(super) fn set_local_role(&mut self, step: &Step<'_>, key: &Key, role: Role) -> bool {
        let may = role == Role::Passive || !self.quorum.is_locked() && self.renew_token(step, key);
        may && self.registry.edit_own_row(key, |row| row.role = role).is_some()
    }

    pub(super) fn stop_instance(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, why: StopReason) {
        if self.supervisor.get(sequence).is_some_and(LocalInstance::is_placeholder) {
            return self.drop_claim(step, sequence);
        }
        if self.begin_to_stop(step, key, sequence, why) {
            let (hub, id, deadline) = (self.config.id.clone(), key.id.clone(), self.config.stop_timeout);
            step.fx.push(Effect::Stop { hub, id, sequence, why, deadline });
        }
    }

    /// Marks an instance as stopping, and reports that it no longer serves. Returns whether the caller must emit `Stop`
    /// for it.
    pub(super) fn begin_to_stop(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, why: StopReason) -> bool {
        if !self.supervisor.stop(sequence, why) {
            return false;
        }
        // Emit pending starts first, in case this instance starts and stops in the same step.
        self.supervisor.announce_starts(step, &self.config);
        let was_up = self.registry.own_row(key).is_some_and(|row| row.state == RowState::Running);
        match why {
            StopReason::Superseded => announce_superseded(step, &self.registry, key),
            StopReason::Moved => note_moving(step, site!(self), key),
            _ => {}
        }
        // Set the state first, so that the buffered messages which `reroute_buffered` routes again do not go back to this
        // instance.
        self.registry.edit_own_row(key, |row| row.state = RowState::Stopping);
        self.reroute_buffered(step, key, sequence);
        // Publish `Stopping`, or a member that later decides the child's placement might keep this copy and end the
        // other one. A stop, or a cold swap without handover, has no other copy, so it can skip the update.
        let is_plain = |way: MoveSettings| !way.is_hot && !way.hands_over;
        if why == StopReason::Stopped || why == StopReason::Moved && is_plain(site!(self).move_settings(key)) {
            self.publish_row_once(key);
        } else {
            self.publish_row(key);
        }
        if was_up {
            self.report_not_serving(step, key, sequence);
        }
        if self.supervisor.cancel_alter(sequence) {
            self.child_start_failed(step, sequence, SmolStr::new_static("was stopped before it was started"));
            return false;
        }
        true
    }

    /// Reports that a local instance no longer serves, although it may not have ended yet.
    pub(super) fn report_not_serving(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let pid = Pid { node: self.me.node.clone(), boot: self.presence.pid_boot(), sequence };
        self.emit_registry_changed(step, &key.id);
        step.hook(HookEvent::ChildUnregistered { id: key.id.clone(), pid });
    }

    /// Gives up a claim on a child for which no instance runs: this node only keeps its state, or waits to restart it.
    pub(super) fn drop_claim(&mut self, step: &mut Step<'_>, sequence: u64) {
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
        if !self.placement.may_keep_claim(site!(self), key) || self.registry.rows_of(ME) > limits::ROWS {
            self.end_instance(step, sequence);
        } else if let Some((_, row)) = self.remove_instance(step, sequence) {
            self.reserve_claim(key, row.dot());
        }
    }

    /// Claims a child for an instance that is not started yet. The new row replaces the previous instance's row, so
    /// other members never see the child unclaimed.
    fn reserve_claim(&mut self, key: &Key, dot: Dot) {
        let mut row = Row::new(ME, dot, self.supervisor.reserve(key.clone()), self.quorum.lineage(), Row::NO_TOKEN);
        row.role = self.config.redundancy.first_role();
        self.registry.put_row(key, row);
        self.publish_row(key);
    }

    /// Like `end_instance`, but broadcasts no removal: other members keep the instance's row until the caller publishes
    /// the next instance's row.
    pub(super) fn remove_instance(&mut self, step: &mut Step<'_>, sequence: u64) -> Option<(LocalInstance, Row)> {
        let key = self.supervisor.get(sequence)?.key.clone();
        self.reroute_buffered(step, &key, sequence);
        self.migrations.end_source(sequence);
        if self.migrations.had_long_freeze(sequence) {
            // Cancel the back-off that followed a failed move: it applied only to this copy.
            self.supervisor.cancel_backoff(&key);
        }
        if self.supervisor.is_starting(sequence) {
            self.migrations.note_unstarted(&key, sequence);
        }
        self.migrations.forget(sequence);
        self.placement.instance_ended(sequence);
        let local = self.supervisor.remove(sequence)?;
        self.calls.child_ended(step, topology!(self), sequence, &key);
        let row = self.registry.take_row(&key, ME, Some(sequence))?;
        if !row.published {
            // Publish the row although its instance has ended. The member that granted the start expects to see the
            // row, and the next copy needs a higher fencing token than this one had.
            self.outbox.add_row(&self.registry, &key.id, &row);
        }
        step.queue_reconcile(&key);
        if sabotaged!(self, SilentEnd) {
            return Some((local, row));
        }
        self.report_row_removed(step, &key, &row, true);
        Some((local, row))
    }

    /// Broadcasts this node's row for a child, and returns the row.
    pub(super) fn publish_row(&mut self, key: &Key) -> Option<Row> {
        let row = self.registry.edit_own_row(key, |row| row.published = true)?.clone();
        self.outbox.add_row(&self.registry, &key.id, &row);
        Some(row)
    }

    /// Broadcasts this node's row for a child, unless it has been broadcast before.
    pub(super) fn publish_row_once(&mut self, key: &Key) {
        if self.registry.own_row(key).is_some_and(|row| !row.published) {
            self.publish_row(key);
        }
    }
}
