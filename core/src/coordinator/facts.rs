//! The one place where a change of the membership reaches the other parts.

use alloc::vec::Vec;

use crate::coordinator::Hub;
use crate::hashing::Ring;
use crate::membership::peers::peer::Peer;
use crate::membership::{Fact, Membership, Update};
use crate::step::Step;
use crate::step::work::Job;
use crate::wire::protocol::Phase;

impl Hub {
    /// Changes the membership, and then acts on the facts of that change. Each method that takes an [`Update`] is
    /// called through here. The hub sees the membership after the whole change, so a fact carries any earlier value.
    pub(super) fn update_membership<T>(
        &mut self,
        step: &mut Step<'_>,
        change: impl FnOnce(&mut Membership, &mut Update<'_, '_>) -> T,
    ) -> T {
        let mut update = Update::new(step, &mut self.outbox, &self.site.supervisor);
        let result = change(&mut self.site.membership, &mut update);
        let facts = update.into_facts();
        if !facts.is_empty() {
            self.apply_facts(step, facts);
        }

        result
    }

    fn apply_facts(&mut self, step: &mut Step<'_>, facts: Vec<Fact>) {
        let owes_mark = facts.iter().any(|fact| matches!(fact, Fact::EpochBegan));
        for fact in facts {
            self.apply_fact(step, fact);
        }

        // Last and once, so that only the final epoch is marked, and no start is claimed that a lock has cancelled.
        if owes_mark {
            self.claim_starting(step);
        }
    }

    fn apply_fact(&mut self, step: &mut Step<'_>, fact: Fact) {
        match fact {
            Fact::AcksEnded { node, acked_op, could_own } => {
                self.requests.fail_unacked_stops(&node, acked_op, could_own)
            }
            Fact::PeerReset { member, inbound } => self.hide_peer_rows(&inbound, &member),
            Fact::PeerDropped(peer) => self.peer_dropped(step, &peer),
            Fact::ViewInstalled { previous_ring, change } => {
                self.view_installed(step, &previous_ring);
                self.migrations.heal.view_changed(step.now, &self.site, &change);
                if !change.lost.is_empty() {
                    self.ends.member_down();
                }
                self.search_suspects(step, &previous_ring, &change);
            }
            Fact::EpochBegan => {
                self.end_grants();
                self.calls.cancel_idle_probes();
            }
            Fact::Locked => self.begin_to_lock(step),
            Fact::Unlocked { in_complete_view } => {
                self.work.lock_cursor = None;
                // An incomplete view reconciles all children when it completes.
                if in_complete_view {
                    self.work.reconcile_all();
                }
            }
            Fact::QuorumChanged => self.requests.wake_unacked(),
            Fact::PauseToggled => self.work.reconcile_all(),
            // These calls waited for the registry, which is whole now.
            Fact::Joined => self.calls.reject_undeclared(step, &self.site.registry),
            Fact::JoinAbandoned => self.requests.reject_all(step, &self.site),
        }
    }

    /// Hides a dropped peer's instances, and ends all waits for the peer.
    fn peer_dropped(&mut self, step: &mut Step<'_>, peer: &Peer) {
        let member = &peer.member;
        let inbound = peer.channel.inbound();
        if sabotaged!(self, RetractInsteadOfFilter) {
            self.defects.lost_stream_positions.insert(member.clone(), inbound.clone());
        }

        // The view counts no leaver as lost, but one that still has instances may only be cut off.
        let has_instances = inbound.all_hosts().any(|host| self.site.registry.host_row_count(host) > 0);
        if has_instances && peer.phase() == Some(Phase::Leaving) {
            self.migrations.heal.member_lost(step.now, &self.site, &member.node);
        }

        self.hide_peer_rows(inbound, member);
        if sabotaged!(self, CountBrokenOff) {
            self.inject_count_broken_off(&member.node);
        }

        self.site.sync.forget_member(&member.node);
        self.placement.forget_load(&member.node);
        self.placement.forget_depositor(&member.node);
        self.placement.forget_refusals(&member.node);
        self.calls.member_down(step, member);
        self.requests.wake_unacked();
    }

    fn view_installed(&mut self, step: &mut Step<'_>, previous_ring: &Ring) {
        if self.site.is_autonomous() {
            // Autonomous nodes act on the new placement at once. All others wait for `complete_view`.
            self.tabulate_ring();
            let children = self.site.registry.children_summary(self.site.config().full_scan_limit());
            self.work
                .add_ranges(self.site.view.ranges_moved_since(previous_ring, &children), Job::Reconcile);
        }

        step.has_new_view = true;
        // Children and requests may have waited for a member that the view lacks.
        self.resume_postponed();
        self.requests.wake_unacked();
    }

    /// Cancels all grants. Their children are decided again once the view is complete.
    fn end_grants(&mut self) {
        for (key, may_have_started) in self.placement.end_view() {
            self.work.await_view(&key);
            if may_have_started {
                reached!(ViewEndsGrantToRun);
                self.site.membership.note_possibly_running(&key);
            }
        }
    }

    /// Queues the postponed children for which this node is no longer stale.
    pub(super) fn resume_postponed(&mut self) {
        self.work
            .resume_postponed(|hash| self.site.sync.pulls().may_lack_changes_at(&self.site.view, hash));
    }

    /// Speeds up the ring of a view in which this node places children. A view whose mark is held seldom lasts.
    pub(super) fn tabulate_ring(&mut self) {
        if !self.site.view.is_mark_held() || self.site.is_autonomous() {
            let has_many_children = self.site.registry.len() > self.site.config().full_scan_limit();
            self.site.membership.tabulate_ring(has_many_children);
        }
    }
}
