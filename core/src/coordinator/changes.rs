//! Applies changes to the registry, and reports each to the parts that it concerns.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use smallvec::SmallVec;

use crate::coordinator::{Hub, Step, truncate_error};
use crate::hook::HookEvent;
use crate::id::{ChildId, NodeId};
use crate::placement::{Cause, Report};
use crate::protocol::{
    Assignment, Batch, Phase, RowState, Snapshot, WireAssign, WireEntry, WireFailure, WireMetadata, WireRow,
};
use crate::registry::{AttachOutcome, DeclareOutcome, Dot, HostIx, Key, ME, Row};
use crate::request::ChildFailure;
use crate::spec::{ChildSpec, Restart, Role};
use crate::sync::outbox::resolve;
use crate::time::Time;

impl Hub {
    pub(super) fn apply_batch(&mut self, step: &mut Step<'_>, from: &NodeId, batch: &Batch) {
        let (starts, rows) = (batch.starts.iter().map(|it| &it.spec.id), batch.rows.iter().map(|it| &it.id));
        self.registry.prefetch(starts.chain(rows).chain(batch.gone.iter().map(|it| &it.id)));
        let origins = self.registry.intern_origins(&batch.origins);
        let stops = batch.stops.iter().filter(|_| !batch.starts.is_empty()).flat_map(|stop| &stop.dots);
        let stopped: BTreeSet<Dot> = stops.filter_map(|dot| resolve(&origins, *dot)).collect();
        // Skip starts that the same batch stops, so that they cannot supersede another start.
        let is_over = |start: &&WireEntry| resolve(&origins, start.dot).is_some_and(|dot| stopped.contains(&dot));
        let starts = batch.starts.iter().filter(|start| !is_over(start));
        self.apply_starts(step, &origins, starts, &batch.assigns, &batch.metadata);
        for stop in &batch.stops {
            let key = Key::new(&stop.id);
            let dots: SmallVec<[Dot; 1]> = stop.dots.iter().filter_map(|dot| resolve(&origins, *dot)).collect();
            self.undeclare(step, &key, &dots);
        }
        // A member that is still joining runs nothing, so any rows that it sends are ignored.
        let runs = |phase: Option<Phase>| matches!(phase, Some(Phase::Ready | Phase::Leaving));
        let peer = self.peers.get(from).filter(|peer| runs(peer.phase().max(batch.phase)));
        let is_behind = peer.is_some_and(|peer| peer.channel.inbound().is_stale_batch(batch));
        if let Some(host) = peer.and_then(|peer| peer.channel.inbound().host()) {
            let restarted: BTreeSet<u64> = batch.restarted.iter().copied().collect();
            for row in &batch.rows {
                if is_behind {
                    reached!(RowBehindRumor);
                    self.registry.keep_row(host, &Key::new(&row.id));
                    continue;
                }
                let dot = resolve(&origins, row.dot);
                if let Some(dot) = dot.filter(|_| self.registry.has_room_for_row(host, &row.id)) {
                    self.apply_row(step, from, host, dot, row, restarted.contains(&row.sequence));
                }
            }
            for gone in &batch.gone {
                self.row_gone(step, from, &Key::new(&gone.id), Some(gone.sequence));
            }
        }
        for failure in &batch.failures {
            if let Some(dot) = resolve(&origins, failure.dot) {
                self.remote_start_failed(step, from, &failure.id, dot, failure.reason.clone());
            }
        }
        let unreadable = batch.unreadable.iter().map(|failure| (failure, Cause::Unreadable));
        let failing = batch.failing.iter().map(|(failure, round)| (failure, Cause::Failing { round: *round }));
        for (WireFailure { id, dot, reason }, cause) in unreadable.chain(failing) {
            if let Some(dot) = resolve(&origins, *dot) {
                self.placement.record_peer_unfit(
                    step,
                    site!(self),
                    from,
                    Key::new(id),
                    Report::new(dot, cause, reason.clone()),
                );
            }
        }
        self.apply_peer_state(step, from, batch);
        for grant in &batch.grants {
            if let Some(dot) = resolve(&origins, grant.dot).filter(|_| grant.to == self.me.node) {
                self.record_token(grant.token);
                self.receive_grant(step, from, dot, grant);
            }
        }
    }

    /// Applies a batch's starts, pins and changed metadata. The starts go last, so that no start is visible without
    /// its values.
    pub(super) fn apply_starts<'a>(
        &mut self,
        step: &mut Step<'_>,
        origins: &[Option<u16>],
        starts: impl Iterator<Item = &'a WireEntry>,
        assigns: &[WireAssign],
        metadata: &[WireMetadata],
    ) {
        let early = self.apply_pins_and_metadata(step, origins, assigns, metadata);
        for start in starts {
            if let Some(dot) = resolve(origins, start.dot) {
                let key = Key::new(&start.spec.id);
                if !self.registry.context().covers(dot)
                    && let Some(theirs) = self.sync.pulls().context_proving_removal(key.hash, dot)
                {
                    self.warn_if_closed_unseen(theirs, &key, dot);
                    self.registry.remove(&key, dot);
                }
                self.sync.pulls_mut().note_arrival(key.hash);
                self.declare(step, &key, dot, start.spec.clone());
            }
        }
        if early {
            reached!(PinBeforeStart);
            // Apply the values again, since the buffer of early ones may have overflowed.
            self.apply_pins_and_metadata(step, origins, assigns, metadata);
        }
    }

    /// Applies pins and changed metadata. Returns whether any arrived before its start.
    fn apply_pins_and_metadata(
        &mut self,
        step: &mut Step<'_>,
        origins: &[Option<u16>],
        assigns: &[WireAssign],
        metadata: &[WireMetadata],
    ) -> bool {
        let mut early = false;
        for assign in assigns.iter().filter(|assign| assign.assignment.version < 1 << 48) {
            if let Some(dot) = resolve(origins, assign.dot) {
                let key = Key::new(&assign.id);
                self.sync.pulls_mut().note_arrival(key.hash);
                early |= self.apply_pin(step, &key, dot, assign.assignment.clone()) == AttachOutcome::Buffered;
            }
        }
        for changed in metadata {
            if let Some(dot) = resolve(origins, changed.dot) {
                early |= self.merge_metadata(step, &Key::new(&changed.id), dot, &changed.metadata)
                    == AttachOutcome::Buffered;
            }
        }
        early
    }

    /// Applies a child's pin, whether received from a member or written by this node.
    pub(super) fn apply_pin(
        &mut self,
        step: &mut Step<'_>,
        key: &Key,
        dot: Dot,
        assignment: Assignment,
    ) -> AttachOutcome {
        let taken = self.registry.assign(key, dot, assignment);
        if taken == AttachOutcome::Applied {
            self.placement.renew_report(step, site!(self), &mut self.outbox, key);
            step.queue_reconcile(key);
            // Recheck a waiting start request: the report of a running copy may have arrived before the assignment that
            // makes its node an owner.
            self.recheck_start(step, key);
        }
        taken
    }

    fn apply_peer_state(&mut self, step: &mut Step<'_>, from: &NodeId, batch: &Batch) {
        self.record_token(batch.token);
        let paused = batch.pause.as_ref().is_some_and(|pause| self.apply_pause(step, pause.clone()));
        let Some(peer) = self.peers.get_mut(from) else { return };
        let (older, member) = (peer.channel.end_listing(batch), peer.member.clone());
        older.into_iter().for_each(|replaced| self.hide_host_rows(replaced, &member));
        let Some(peer) = self.peers.get_mut(from) else { return };
        if batch.installed.is_some() {
            peer.channel.replace_mark(batch.installed);
        }
        let described = batch.attributes.as_ref().is_some_and(|attributes| peer.update_attributes(attributes.clone()));
        // A peer's phase only advances, since the initial listing of its stream may be older than a batch received by
        // gossip. A peer that is already ready in that listing became ready before it knew of this node.
        let knew = batch.snapshot == Snapshot::Not && self.presence.is_known_to(peer);
        let advanced = batch.phase.is_some_and(|phase| peer.advance_phase(phase, !knew));
        if advanced && self.phase == Phase::Joining {
            self.sync.restart_comparison(from);
            self.sync.compare_with(from);
        }
        if described || advanced || paused {
            self.refresh_view(step);
        } else if batch.installed.is_some() {
            self.follow_epoch(step);
        }
    }

    /// Applies a start from a local caller or from another member.
    pub(super) fn declare(&mut self, step: &mut Step<'_>, key: &Key, dot: Dot, spec: Arc<ChildSpec>) {
        let declared = self.registry.declare(key, dot, spec);
        if declared == DeclareOutcome::Known {
            return;
        }
        self.placement.child_declared(key);
        if cluster!(self).is_mine(dot) {
            // The start bears this node's id, but the node may have forgotten it by restarting without a disk under the
            // same boot number. Raise the counter, so that the start's id is never reused.
            self.sync.skip_counters_to(dot.counter());
        }
        if declared == DeclareOutcome::Concurrent
            && self.requests.supersede(cluster!(self), key)
            && self.phase == Phase::Ready
        {
            // No row of the losing start will bring the acknowledgement that its answer waits for.
            self.outbox.probe(self.phase);
        }
        self.emit_registry_changed(step, &key.id);
        step.queue_reconcile(key);
    }

    /// Applies a stop of these starts. All are removed before the child is reconciled, so that none of them briefly
    /// becomes the winning start when the one ahead of it is removed.
    pub(super) fn undeclare(&mut self, step: &mut Step<'_>, key: &Key, dots: &[Dot]) {
        let removed = dots.iter().filter(|dot| self.remove_start(step.now, key, **dot)).count();
        if removed == 0 {
            return;
        }
        // A new start, possibly in the same batch, must not inherit the back-off of the removed starts.
        self.supervisor.starts_removed(key, dots);
        // Report the registry change first, so that copies of the registry are up to date: a caller that is rejected
        // below may look the child up at once.
        self.emit_registry_changed(step, &key.id);
        if !self.registry.record(key).is_some_and(|record| record.is_declared()) {
            self.supervisor.child_undeclared(key);
            self.failure_streaks.end(key);
            self.placement.child_undeclared(site!(self), key);
            self.migrations.free_leave_slot(key);
            self.calls.reject_waiting(step, key);
        }
        step.queue_reconcile(key);
    }

    /// Removes one start. Returns whether it was declared here.
    fn remove_start(&mut self, now: Time, key: &Key, dot: Dot) -> bool {
        if sabotaged!(self, StopUnseen) {
            self.inject_stop_unseen(key, dot);
        }
        let is_unseen = !self.registry.context().covers(dot);
        reached!(StopBeforeStart, if is_unseen);
        let removed = self.registry.remove(key, dot);
        let is_new = removed.is_some() || is_unseen;
        if is_new && removed.as_ref().is_none_or(|start| start.spec.restart != Restart::Permanent) {
            self.sync.add_tombstone(key, dot, now);
        }
        if let Some(start) = &removed {
            if self.requests.start_removed(cluster!(self), key, dot, start.spec.restart != Restart::Permanent) {
                self.outbox.advance_op();
                self.outbox.add_stop(&self.registry, &key.id, &[dot]);
                self.requests.add_uncertain_start(dot.counter(), self.outbox.op());
            }
            self.requests.start_stopped(cluster!(self), dot);
        }
        removed.is_some()
    }

    /// Records a token, so that this node issues only higher ones.
    fn record_token(&mut self, token: u64) {
        if sabotaged!(self, IgnoreTokens) {
            return;
        }
        self.quorum.saw_token(token.min(1 << 62));
    }

    fn apply_row(
        &mut self,
        step: &mut Step<'_>,
        from: &NodeId,
        host: HostIx,
        dot: Dot,
        received: &WireRow,
        restarted: bool,
    ) {
        let key = Key::new(&received.id);
        let mut row = Row::new(host, dot, received.sequence, received.lineage, received.token);
        (row.role, row.state) = (received.role, received.state);
        self.record_token(row.token);
        if self.quorum.votes_needed().is_none() {
            self.quorum.saw_lineage(row.lineage);
        }
        // Remove the rows that the member wrote before it raised its boot number. Its pids are unchanged, and a pid
        // must be unregistered before it registers again.
        while let Some(former) = self.registry.take_earlier_boot_row(&key, host) {
            self.row_swept(step, &key, &former);
        }
        let (before, hidden) = self.registry.merge_row(&key, &mut row);
        self.requests.await_late_row(cluster!(self), from, &key, row.dot());
        self.placement.claim_reported(&key, from, row.stamp());
        if row.state == RowState::Kept {
            self.monitors.row_ended(step.now, &self.registry, &row);
        }
        step.queue_reconcile(&key);
        let was_up = before.as_ref().is_some_and(|before| before.state == RowState::Running);
        let same = before.as_ref().is_some_and(|before| before.sequence == row.sequence);
        let before_role = before.as_ref().map(|before| before.role);
        // A changed token means that the copy resumed, or was promoted and demoted between the two rows.
        let renewed = before.as_ref().is_some_and(|before| (before.lineage, before.token) != (row.lineage, row.token));
        // A stream's initial listing does not flag restarts, so a new instance of the same start on the same member
        // counts as a restart.
        let replaced = before.as_ref().is_some_and(|before| {
            (before.sequence != row.sequence || before.is_waiting()) && before.dot() == row.dot()
        });
        if let Some(before) = before.filter(|before| before.sequence != row.sequence) {
            self.claim_gone(step, &key, &before, true);
        } else if was_up && row.state == RowState::Running {
            if hidden || renewed {
                self.emit_registry_changed(step, &key.id);
                // Calls that the copy returned unhandled may now be sent to it again.
                self.calls.retry_waiting(step, routes!(self), &key);
            }
            if before_role != Some(row.role) {
                self.role_changed(step, &key, &row);
            }
            return;
        }
        if sabotaged!(self, Parrot) {
            let mut own = row.clone();
            own.host = ME;
            self.outbox.add_row(&self.registry, &key.id, &own);
        }
        if matches!(row.state, RowState::Running | RowState::Standby)
            && let Some(peer) = self.peers.get_mut(from)
        {
            peer.started_child(step.now);
        }
        if row.state == RowState::Running {
            self.migrations.receiver_serves(site!(self), &key, &row);
            self.child_is_up(step, &key, &row);
            if restarted || replaced {
                let pid = self.registry.pid(&row);
                step.hook(HookEvent::ChildPidUpdated { id: key.id.clone(), pid });
            }
        } else if was_up {
            self.emit_registry_changed(step, &key.id);
            if same {
                let pid = self.registry.pid(&row);
                step.hook(HookEvent::ChildUnregistered { id: key.id.clone(), pid });
            }
        }
    }

    /// Handles the role change of a remote copy.
    fn role_changed(&mut self, step: &mut Step<'_>, key: &Key, row: &Row) {
        self.emit_registry_changed(step, &key.id);
        if row.role == Role::Active {
            self.calls.retry_waiting(step, routes!(self), key);
        }
    }

    /// Handles a local or remote copy that has begun to serve.
    pub(super) fn child_is_up(&mut self, step: &mut Step<'_>, key: &Key, row: &Row) {
        let pid = self.registry.pid(row);
        self.supervisor.clear_failure(key, &pid.node);
        self.placement.child_serves(key, row.dot());
        self.emit_registry_changed(step, &key.id);
        if sabotaged!(self, HookTwice) {
            step.hook(HookEvent::ChildRegistered { id: key.id.clone(), pid: pid.clone() });
        }
        step.hook(HookEvent::ChildRegistered { id: key.id.clone(), pid });
        self.migrations.free_leave_slot(key);
        self.copy_is_up(step, key, row);
        self.calls.retry_waiting(step, routes!(self), key);
    }

    fn row_gone(&mut self, step: &mut Step<'_>, from: &NodeId, key: &Key, sequence: Option<u64>) {
        let Some(peer) = self.peers.get(from) else { return };
        let (hosts, member): (SmallVec<[HostIx; 2]>, _) =
            (peer.channel.inbound().all_rows().collect(), peer.member.clone());
        for host in hosts {
            if let Some(row) = self.registry.take_row(key, host, sequence) {
                self.migrations.receiver_gone(&self.registry, key, &member, &row);
                self.claim_gone(step, key, &row, true);
            }
        }
        step.queue_reconcile(key);
    }

    /// Handles the removal of a hidden row from the registry.
    pub(super) fn row_swept(&mut self, step: &mut Step<'_>, key: &Key, row: &Row) {
        // If the member is still in the view, the record was removed because the member's newer list of instances
        // omitted it. That confirms that the instance has ended.
        let member = &self.registry.host(row.host).member;
        let confirmed = self.view.has(member);
        let has_ended =
            confirmed && self.peers.get(&member.node).is_some_and(|peer| peer.channel.inbound().has_listed());
        self.claim_gone(step, key, row, confirmed);
        if !has_ended && self.quorum.is_leased() {
            self.view.note_possibly_running(key);
            self.migrations.note_lost_claim(site!(self), key, row);
        }
        step.queue_reconcile(key);
    }

    /// Handles the end of another member's row: either the member removed it (`confirmed`), or the member was lost.
    fn claim_gone(&mut self, step: &mut Step<'_>, key: &Key, row: &Row, confirmed: bool) {
        self.report_row_removed(step, key, row, confirmed);
        if confirmed {
            let member = self.registry.host(row.host).member.clone();
            self.placement.claim_removed(key, &member.node, row.sequence);
            self.migrations.source_gone(step, site!(self), key, &member, row);
        }
    }

    /// Reports the removal of a row to hooks and to waiting stop requests.
    pub(super) fn report_row_removed(&mut self, step: &mut Step<'_>, key: &Key, row: &Row, confirmed: bool) {
        if row.state == RowState::Running {
            let pid = self.registry.pid(row);
            self.emit_registry_changed(step, &key.id);
            step.hook(HookEvent::ChildUnregistered { id: key.id.clone(), pid });
        }
        self.finishing.forget(&self.registry, row);
        self.monitors.row_ended(step.now, &self.registry, row);
        self.requests.note_stopped(cluster!(self), key, row, confirmed);
    }

    /// Another member failed to start a copy: records the reason, and passes it to the waiting request, if any.
    fn remote_start_failed(
        &mut self,
        step: &mut Step<'_>,
        from: &NodeId,
        id: &ChildId,
        dot: Dot,
        reason: smol_str::SmolStr,
    ) {
        let (key, reason) = (Key::new(id), truncate_error(reason));
        if self.registry.record(&key).is_some_and(|record| record.has(dot)) {
            self.supervisor.note_failure(&key, from, reason.clone());
        }
        self.copy_failed(step, &key, dot, from.clone(), ChildFailure::StartFailed(reason));
    }
}
