//! The share of the children, the streams and the callers in a join, a leave and the closing of the hub.

use crate::coordinator::Hub;
use crate::membership::Membership;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{Attributes, HubMessage, Phase};

/// A time at which every deadline has passed.
const END_OF_TIME: Time = Time(u64::MAX);

impl Hub {
    /// Ends the joining phase, if this node may become ready.
    pub(super) fn join(&mut self, step: &mut Step<'_>) {
        if self.site.phase != Phase::Joining {
            return;
        }

        let is_restoring = self.site.sync.is_restoring();
        let has_joined = self.update_membership(step, |membership, update| membership.try_join(update, is_restoring));
        if !has_joined {
            return;
        }

        // Send this node's seniority together with its new phase, so that all members that have it in their view
        // agree on its seniority.
        let seniorities = self.site.peers.values().map(|peer| peer.attributes().seniority);
        let highest = seniorities.max().unwrap_or(0);
        self.change_attributes(step, |attributes| attributes.seniority = highest.saturating_add(1));
        self.update_membership(step, Membership::refresh_view);
    }

    /// Changes this node's attributes, and broadcasts them.
    pub(super) fn change_attributes(&mut self, step: &mut Step<'_>, change: impl FnOnce(&mut Attributes)) {
        let Some(before) = self.site.membership.change_attributes(&mut self.outbox, change) else { return };
        // Under other labels this node may own children that it cannot run, and only a new stream lists those reports.
        if self.placement.has_unsent_reports(&self.site, &before.labels) {
            self.restart_streams(step);
        }
        self.update_membership(step, Membership::refresh_view);
    }

    pub(super) fn set_lingering(&mut self, lingers: bool) {
        self.site.membership.set_lingering(lingers);
        if !lingers {
            // The children without a taker have served so far.
            self.work.reconcile_all();
        }
    }

    /// Goes on with the goodbye of this leaving node, whenever it is idle and the members have all its changes.
    pub(super) fn send_goodbye(&mut self, step: &mut Step<'_>) {
        let is_leaving = self.site.phase == Phase::Leaving;
        self.calls.set_leaving(step.now, is_leaving);
        if !is_leaving {
            return;
        }

        self.calls.repeat_goodbye(step, &self.site);
        if self.is_idle_and_acknowledged() {
            invariant!(
                self.site.supervisor.runs_none(),
                "[goodbye] a node sends its goodbye while an instance may still answer"
            );
            self.calls.advance_goodbye(step, &self.site);
        }
    }

    /// Whether this node has finished leaving: none of its instances remains, and the other members have all its
    /// replies.
    #[must_use]
    pub fn has_left(&self) -> bool {
        let has_parted = || self.calls.has_finished_goodbye(&self.site) && self.is_idle_and_acknowledged();
        (self.is_leaving_locked_hub() || has_parted()) && self.site.disk().open_requests() == 0
    }

    /// Whether this node leaves a locked hub in which it has no instance. It then waits for no other member.
    pub(crate) fn is_leaving_locked_hub(&self) -> bool {
        self.site.phase == Phase::Leaving && self.site.quorum().is_locked() && self.site.supervisor.is_empty()
    }

    /// Whether nothing runs here, all changes are sent and acknowledged, and all messages are passed on or answered.
    fn is_idle_and_acknowledged(&self) -> bool {
        let presence = self.site.presence();
        let is_needed_by_joiner = || {
            presence.has_registry_to_share(&self.site.registry)
                && presence.is_needed_by_joiner(&self.site.peers, self.site.quorum(), &self.outbox)
        };
        let has_work_for_members =
            || self.requests.may_roll_back() || self.calls.has_queued_casts() || self.calls.delays_leave();

        self.has_ended()
            && !self.has_changes_to_send()
            && self.in_flight() == 0
            && !is_needed_by_joiner()
            && (presence.all_view_peers_leave(&self.site) || !has_work_for_members())
    }

    /// Whether this leaving node runs no instance and will start none, and no member waits for a state that it keeps.
    pub(super) fn has_ended(&self) -> bool {
        if self.site.presence().lingers() {
            return false;
        }

        let ended = self.site.view.is_complete() && self.work.is_done() && self.site.supervisor.is_empty();
        ended || (self.site.supervisor.runs_none() && self.site.presence().all_peers_leave(&self.site.peers))
    }

    /// Closes the hub on this node, and answers every waiting caller as if its deadline had passed.
    pub(super) fn close(&mut self, step: &mut Step<'_>) {
        while let Some(number) = self.requests.next_expired(END_OF_TIME) {
            if self.requests.is_rolling_back(number) {
                // Finish the rollback now, because no other node would.
                self.issue_stop_slice(step, number, usize::MAX);
            }
            self.expire_request(step, number);
        }

        self.metadata.expire(step, &self.site, END_OF_TIME, usize::MAX);
        self.calls.abandon_backlogs(step);
        self.expire_calls(step, END_OF_TIME, usize::MAX);
        self.advance_get_or_starts(step);
        self.get_or_starts.abandon(step);
        self.end_monitors(step.now, step.fx);
        self.placement.abandon_moves(step);
        self.site.membership.disk_mut().answer_due(step, END_OF_TIME);
        self.migrations.report_unproven_as_lost(step, &self.site);
        self.reconcile_dirty(step);

        // The stops of a rollback must precede `Bye`, however long the next broadcast would wait.
        let (sync, own, peers, outbox) = self.split_stream_state();
        sync.broadcast(step, &own, peers, outbox);
        self.site.sync.expedite_acks();
        self.flush_streams(step);

        // Even a locked node may have been granted a lease, for which the members would otherwise wait.
        self.release_lease_if(step, |hub| hub.site.supervisor.runs_none());
        for peer in self.site.peers.values() {
            step.send(&peer.member, HubMessage::Bye);
        }
    }

    /// Releases the lease of a leaving node, once `has_ended` shows that it runs nothing and will start nothing.
    pub(super) fn release_lease_if(&mut self, step: &mut Step<'_>, has_ended: fn(&Self) -> bool) {
        let leaves = self.site.phase == Phase::Leaving && self.site.quorum().votes_needed().is_some();
        if leaves && !self.site.quorum().has_released_lease() && has_ended(self) {
            invariant!(
                self.site.supervisor.runs_none(),
                "[release] a lease is released while an instance relies on it"
            );
            self.site.membership.release_lease(step);
        }
    }
}
