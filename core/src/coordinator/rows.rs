//! A row, the record of an instance, enters or leaves the registry.

use smallvec::SmallVec;

use crate::coordinator::Hub;
use crate::hook::HookEvent;
use crate::id::{Member, NodeId};
use crate::registry::{HostIx, Key, ME, Row};
use crate::spec::Role;
use crate::step::Step;
use crate::step::work::Job;
use crate::sync::stream::Inbound;
use crate::wire::protocol::{Phase, RowState};

/// How a member's new row for a child differs from its previous row.
#[derive(Clone, Copy)]
enum RowChange {
    BeginsToServe {
        is_restart: bool,
    },
    /// The same instance still serves. It is renewed if its row was hidden, or if it has a new token because it
    /// has resumed, or was promoted and demoted.
    KeepsServing {
        is_renewed: bool,
        has_new_role: bool,
    },
    /// The instance has stopped serving, and has not ended.
    StopsServing,
    /// An instance that does not serve yet has replaced the serving one.
    Replaced,
    StillNotServing,
}

/// How this node knows that a row is gone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowEnd {
    /// The row's member has removed or replaced the row.
    Confirmed,
    /// The row's member has left the view, so the instance may still run.
    MemberLost,
}

impl RowChange {
    fn between(before: Option<&Row>, was_hidden: bool, row: &Row, is_flagged_restart: bool) -> Self {
        let serving = before.filter(|before| before.state == RowState::Running);
        match (serving, row.state) {
            (Some(before), RowState::Running) if before.sequence == row.sequence => Self::KeepsServing {
                is_renewed: was_hidden || (before.lineage, before.token) != (row.lineage, row.token),
                has_new_role: before.role != row.role,
            },
            // A stream's initial listing does not flag restarts, so a new instance of the same start counts as one.
            (_, RowState::Running) => Self::BeginsToServe {
                is_restart: is_flagged_restart
                    || before.is_some_and(|before| {
                        (before.sequence != row.sequence || before.awaits_restart()) && before.dot() == row.dot()
                    }),
            },
            (Some(before), _) if before.sequence == row.sequence => Self::StopsServing,
            (Some(_), _) => Self::Replaced,
            (None, _) => Self::StillNotServing,
        }
    }
}

impl Hub {
    pub(super) fn apply_row(&mut self, step: &mut Step<'_>, from: &NodeId, key: Key, mut row: Row, restarted: bool) {
        let host = row.host;
        self.site.membership.record_row_token(row.lineage, row.token);

        // Remove the rows that the member wrote before it raised its boot number. Its pids are unchanged, and a pid
        // must be unregistered before it registers again.
        while let Some(former) = self.site.registry.take_earlier_boot_row(&key, host) {
            self.row_swept(step, &key, &former);
        }

        let (before, hidden) = self.site.registry.merge_row(&key, &mut row);
        self.requests.await_late_row(&self.site, from, &key, row.dot());
        self.placement.claim_reported(&key, from, row.stamp());

        if row.state == RowState::Kept {
            self.migrations.receiver_serves(&self.site, &key, &row);
            self.monitors.row_ended(step.now, &self.site.registry, &row);
        }
        step.queue_reconcile(&key);

        let change = RowChange::between(before.as_ref(), hidden, &row, restarted);
        match before {
            Some(replaced) if replaced.sequence != row.sequence => {
                self.claim_gone(step, &key, &replaced, RowEnd::Confirmed);
            }
            Some(renewed) if (renewed.lineage, renewed.token) != (row.lineage, row.token) => {
                self.watches.token_gone(&key, &renewed);
            }
            _ => {}
        }

        if !matches!(change, RowChange::KeepsServing { .. }) {
            if sabotaged!(self, Parrot) {
                let mut own = row.clone();
                own.host = ME;
                self.outbox.add_row(&self.site.registry, &key.id, &own);
            }

            if matches!(row.state, RowState::Running | RowState::Standby)
                && let Some(peer) = self.site.membership.peers_mut().get_mut(from)
            {
                peer.note_child_started(step.now);
            }
        }
        self.report_row_change(step, &key, &row, change);
    }

    /// Reports a remote instance's change to readers, hooks and waiting calls.
    fn report_row_change(&mut self, step: &mut Step<'_>, key: &Key, row: &Row, change: RowChange) {
        match change {
            RowChange::BeginsToServe { is_restart } => {
                self.migrations.receiver_serves(&self.site, key, row);
                self.child_is_up(step, key, row);
                if is_restart {
                    step.emit_hook(HookEvent::ChildPidUpdated { id: key.id.clone(), pid: self.site.registry.pid(row) });
                }
            }
            RowChange::KeepsServing { is_renewed, has_new_role } => {
                if is_renewed {
                    self.emit_registry_changed(step, &key.id);
                    // Calls that the copy returned unhandled may now go to the copy again.
                    self.retry_waiting_calls(step, key);
                }

                if has_new_role {
                    self.role_changed(step, key, row);
                }
            }
            RowChange::StopsServing => {
                self.emit_registry_changed(step, &key.id);
                step.emit_hook(HookEvent::ChildUnregistered { id: key.id.clone(), pid: self.site.registry.pid(row) });
            }
            // `claim_gone` has unregistered the earlier instance.
            RowChange::Replaced => self.emit_registry_changed(step, &key.id),
            RowChange::StillNotServing => {}
        }
    }

    /// Handles the role change of a remote copy.
    fn role_changed(&mut self, step: &mut Step<'_>, key: &Key, row: &Row) {
        self.emit_registry_changed(step, &key.id);
        if row.role == Role::Active {
            self.retry_waiting_calls(step, key);
        }
    }

    /// Handles a local or remote copy that has begun to serve.
    pub(super) fn child_is_up(&mut self, step: &mut Step<'_>, key: &Key, row: &Row) {
        let pid = self.site.registry.pid(row);
        self.site.supervisor.clear_failure(key, &pid.node);
        self.placement.child_serves(key, row.dot());
        self.trials.copy_serves(key);
        self.clear_suspect(key);
        self.emit_registry_changed(step, &key.id);

        if sabotaged!(self, HookTwice) {
            step.emit_hook(HookEvent::ChildRegistered { id: key.id.clone(), pid: pid.clone() });
        }

        step.emit_hook(HookEvent::ChildRegistered { id: key.id.clone(), pid });
        self.migrations.free_leave_slot(key);
        self.copy_is_up(step, key, row);
        self.retry_waiting_calls(step, key);
    }

    pub(super) fn row_gone(&mut self, step: &mut Step<'_>, from: &NodeId, key: &Key, sequence: Option<u64>) {
        let Some(peer) = self.site.peers.get(from) else { return };
        let hosts: SmallVec<HostIx, 2> = peer.channel.inbound().all_hosts().collect();
        let member = peer.member.clone();
        for host in hosts {
            if let Some(row) = self.site.registry.take_row(key, host, sequence) {
                self.migrations.receiver_gone(&self.site.registry, key, &member, &row);
                self.claim_gone(step, key, &row, RowEnd::Confirmed);
            }
        }
        step.queue_reconcile(key);
    }

    /// Hides a member's rows and queues their removal. In a large registry the removal begins with the hash ranges that
    /// the member owns, which hold most of its records.
    pub(super) fn hide_peer_rows(&mut self, inbound: &Inbound, member: &Member) {
        for host in inbound.all_hosts() {
            self.hide_host_rows(host, member);
        }
    }

    pub(super) fn hide_host_rows(&mut self, host: HostIx, member: &Member) {
        self.site.registry.retire_host(host);
        if self.site.registry.host_row_count(host) > 0 {
            if self.site.registry.len() > self.site.config().rechecks_per_step() {
                self.work.add_ranges(self.site.view.arcs_of(&member.node), Job::Sweep(host));
            }
            self.work.add_ranges([(0, u64::MAX)], Job::Sweep(host));
        }
    }

    /// Handles the removal of a hidden row from the registry.
    pub(super) fn row_swept(&mut self, step: &mut Step<'_>, key: &Key, row: &Row) {
        // If the member is still in the view, the record was removed because the member's newer list of instances
        // omitted it. That confirms that the instance has ended.
        let member = &self.site.registry.host(row.host).member;
        let confirmed = self.site.view.has_member(member);
        let has_ended = confirmed
            && self
                .site
                .peers
                .get(&member.node)
                .is_some_and(|peer| peer.channel.inbound().has_complete_listing());

        let end = if confirmed { RowEnd::Confirmed } else { RowEnd::MemberLost };
        self.claim_gone(step, key, row, end);
        if !has_ended && self.site.quorum().is_leased() {
            self.site.membership.note_possibly_running(key);
            self.migrations.note_lost_claim(&self.site, key, row);
        }
        step.queue_reconcile(key);
    }

    /// Handles the end of another member's row.
    fn claim_gone(&mut self, step: &mut Step<'_>, key: &Key, row: &Row, end: RowEnd) {
        self.report_row_removed(step, key, row, end);
        if end == RowEnd::Confirmed {
            let member = self.site.registry.host(row.host).member.clone();
            self.placement.claim_removed(key, &member.node, row.sequence);
            self.trials.copy_ended(&self.site, key, row);
            self.migrations.source_gone(step, &self.site, key, &member, row);
        }
    }

    /// Reports the removal of a row to hooks and to waiting stop requests.
    pub(super) fn report_row_removed(&mut self, step: &mut Step<'_>, key: &Key, row: &Row, end: RowEnd) {
        if row.state == RowState::Running {
            let pid = self.site.registry.pid(row);
            self.emit_registry_changed(step, &key.id);
            step.emit_hook(HookEvent::ChildUnregistered { id: key.id.clone(), pid });
        }

        let confirmed = end == RowEnd::Confirmed;
        self.site.finishing.forget_instance(&self.site.registry, row);
        self.monitors.row_ended(step.now, &self.site.registry, row);
        self.watches.row_removed(step.now, &self.site, key, row, confirmed);

        if self.site.phase == Phase::Leaving {
            self.watches.share_ends(&self.site, &mut self.ends);
        }
        self.requests.note_stopped(&self.site, key, row, confirmed);
    }

    /// Broadcasts this node's row for a child, and returns the row.
    pub(super) fn publish_row(&mut self, key: &Key) -> Option<Row> {
        let row = self.site.registry.edit_own_row(key, |row| row.published = true)?.clone();
        self.outbox.add_row(&self.site.registry, &key.id, &row);
        Some(row)
    }

    /// Broadcasts this node's row for a child, unless it has been broadcast before.
    pub(super) fn publish_row_if_unpublished(&mut self, key: &Key) {
        if self.site.registry.own_row(key).is_some_and(|row| !row.published) {
            self.publish_row(key);
        }
    }
}
