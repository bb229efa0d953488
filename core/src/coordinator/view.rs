//! Leads all parts through a change of view: this node installs it, publishes its claims, marks it, and completes it
//! once all members have marked it.

use alloc::vec::Vec;

use crate::coordinator::Hub;
use crate::driver::Effect;
use crate::id::NodeId;
use crate::peers::peer::Peer;
use crate::protocol::Phase;
use crate::registry::Key;
use crate::step::Step;
use crate::view::{JoinStage, eligible_members};
use crate::work::Job;

impl Hub {
    /// Installs and announces a new view if the members have changed, or if rebalancing was paused or resumed. Repeats
    /// as long as the new view locks or unlocks the hub.
    pub(super) fn refresh_view(&mut self, step: &mut Step<'_>) {
        while self.install_view(step) && self.apply_verdict(step) {}
    }

    /// Re-evaluates the quorum, and refreshes the view if the hub locks or unlocks. Called first in each step, and
    /// whenever anything that the quorum depends on has changed.
    pub(super) fn review_quorum(&mut self, step: &mut Step<'_>) {
        if self.apply_verdict(step) {
            self.refresh_view(step);
        }
    }

    /// Installs a new view if the members have changed, or if rebalancing was paused or resumed. Returns whether it
    /// installed one.
    fn install_view(&mut self, step: &mut Step<'_>) -> bool {
        let members = eligible_members(&self.site.membership.topology, &self.site.membership.quorum);
        if self.site.membership.topology.view.matches(&members, self.site.membership.pause()) {
            self.follow_epoch(step);
            self.greet_admitted(step);
            return false;
        }
        self.site.membership.topology.view.announce_change(step, &members);
        let lost = self.site.membership.topology.view.lost_members(&members);
        let is_unseated = |node: &&NodeId| {
            !members.contains_key(*node) && self.site.membership.topology.peers.get(*node).is_some_and(Peer::takes_part)
        };
        let unseated: Vec<NodeId> =
            self.site.membership.topology.view.members().keys().filter(is_unseated).cloned().collect();
        // Call `fail_unacked_stops` before the view changes, while the view still shows which of these members may own
        // children.
        unseated.iter().for_each(|node| self.requests.fail_unacked_stops(&self.site.membership.topology, node));
        let ring = self.site.membership.topology.view.ring().clone();
        self.site.membership.topology.view.note_protocols(self.max_protocol(), &self.site.membership.topology.peers);
        let (span, tenure) = ((step.now, step.now + self.barrier_timeout()), self.join_stage());
        self.site.membership.topology.view.install_next(
            span,
            &self.site.membership.config,
            &self.site.membership.topology.peers,
            members,
            &self.site.membership.pause,
            tenure,
        );
        if self.site.is_autonomous() {
            // Autonomous nodes act on the new placement at once, without waiting for all members to install the view.
            self.tabulate_ring();
            let ranges = self
                .site
                .membership
                .topology
                .view
                .moved_since(&ring, &self.site.registry.children(self.site.membership.config.full_scan_limit()));
            self.work.add_ranges(ranges, Job::Reconcile);
        }
        step.has_new_view = true;
        self.resume_postponed();
        self.note_members(step, &lost);
        if !lost.is_empty() {
            self.ends.member_down();
        }
        // The quorum has given these members' places to other nodes. Their updates are now dropped, so without a reset
        // their rows would stay in the registry for ever.
        unseated.iter().for_each(|node| self.reset_peer(step.now, node));
        step.fx.push(Effect::ViewChanged { hub: Some(self.site.membership.config.id.clone()) });
        self.begin_to_mark(step);
        self.requests.wake_unacked();
        self.greet_admitted(step);
        true
    }

    /// Speeds up the ring of a view in which this node places children. A view whose mark is held will probably pass.
    pub(super) fn tabulate_ring(&mut self) {
        if !self.site.membership.topology.view.is_mark_held() || self.site.is_autonomous() {
            self.site
                .membership
                .topology
                .view
                .tabulate(self.site.registry.len() > self.site.membership.config.full_scan_limit());
        }
    }

    fn join_stage(&self) -> JoinStage {
        match (
            self.site.membership.topology.phase,
            self.site.membership.presence.announced_phase(self.site.membership.topology.phase),
        ) {
            (Phase::Joining, _) => JoinStage::Joining,
            (_, Phase::Joining) => JoinStage::New,
            _ => JoinStage::Settled,
        }
    }

    /// Adopts a higher epoch if another member has announced the same set of members under that epoch.
    pub(super) fn follow_epoch(&mut self, step: &mut Step<'_>) {
        self.site.membership.topology.view.review_hold(&self.site.membership.topology.peers);
        if let Some(epoch) = self.site.membership.topology.view.epoch_to_follow(&self.site.membership.topology.peers) {
            reached!(EpochFollowed);
            self.renew_view(step, epoch);
        }
    }

    /// Installs the same members under a higher epoch.
    pub(super) fn renew_view(&mut self, step: &mut Step<'_>, epoch: u64) {
        self.site.membership.topology.view.follow_epoch(epoch, step.now + self.barrier_timeout());
        self.begin_to_mark(step);
    }

    /// Marks the view whose mark this node has held.
    pub(super) fn release_mark(&mut self, step: &mut Step<'_>) {
        reached!(HeldMarkReleased);
        self.site
            .membership
            .topology
            .view
            .release_mark(&self.site.membership.topology.peers, step.now + self.barrier_timeout());
        self.begin_to_mark(step);
    }

    /// Makes the view incomplete again, so that this node waits for all members to announce that they have installed
    /// it. The timeout for that wait restarts, unless the view was incomplete already.
    pub(super) fn reopen_view(&mut self, step: &Step<'_>) {
        self.site.membership.topology.view.reopen(step.now + self.barrier_timeout());
    }

    /// Handles a member that has dropped this node or restarted its stream of updates, and so may have acted in views
    /// that this node never saw. Until the member announces the view again, this node loses its right to start children
    /// in an incomplete view ("continuity", rule H4 in `docs/internals/placement.md`).
    pub(super) fn break_continuity(&mut self, step: &Step<'_>, member: &NodeId) {
        if self.site.membership.topology.view.members().contains_key(member) {
            self.site.membership.topology.view.break_continuity(step.now + self.barrier_timeout());
        }
    }

    /// How long a member may take to announce that it has installed a view. With leases this includes the fence (the
    /// wait for a lost node's lease to expire), which may have to pass first.
    fn barrier_timeout(&self) -> core::time::Duration {
        self.site.membership.config.barrier_timeout + self.site.membership.quorum.fence()
    }

    /// Sends a hello to newly admitted members whose batches of updates this node has dropped, so that they send those
    /// batches again.
    fn greet_admitted(&mut self, step: &mut Step<'_>) {
        let admitted = |peer: &Peer| {
            peer.channel.has_dropped_batches()
                && self.site.membership.quorum.has_room_for(&self.site.membership.topology, &peer.member.node, 0)
        };
        self.site.membership.topology.peers.names(admitted).iter().for_each(|node| self.send_hello(step, node, false));
    }

    /// Cancels the grants of the previous view. Then begins to publish this node's claims on children, which must all
    /// precede its announcement of the new view.
    fn begin_to_mark(&mut self, step: &mut Step<'_>) {
        for (key, may_have_started) in self.placement.end_view() {
            self.work.await_view(&key);
            if may_have_started {
                reached!(ViewEndsGrantToRun);
                self.site.membership.topology.view.note_possibly_running(&key);
            }
        }
        self.site.membership.quorum.unmark();
        self.site.membership.topology.view.set_claim_cursor(Some(0));
        self.claim_starting(step);
    }

    /// Publishes the claims of starting instances, a slice at a time, and then marks the view. The mark announces that
    /// this node has installed the view, and has published all its claims.
    fn claim_starting(&mut self, step: &mut Step<'_>) {
        let Some(from) = self
            .site
            .membership
            .topology
            .view
            .claim_cursor()
            .filter(|_| !self.site.membership.topology.view.is_mark_held())
        else {
            return;
        };
        let starting = self.site.supervisor.starting_after(from).take(self.site.membership.config.slice_len());
        let starting: Vec<(u64, Key)> = starting.map(|(sequence, key)| (sequence, key.clone())).collect();
        self.site.membership.topology.view.set_claim_cursor(
            starting
                .last()
                .filter(|_| starting.len() == self.site.membership.config.slice_len())
                .map(|(last, _)| *last),
        );
        reached!(ClaimsInSlices, if self.site.membership.topology.view.claim_cursor().is_some());
        for (_, key) in starting {
            self.publish_row_once(&key);
        }
        if self.site.membership.topology.view.claim_cursor().is_none() {
            self.mark_view(step);
        }
    }

    /// Whether claims of starting instances remain to be published, and the outbox has room for them.
    pub(super) fn has_claims_to_publish(&self) -> bool {
        self.site.membership.topology.view.claim_cursor().is_some()
            && !self.site.membership.topology.view.is_mark_held()
            && !self.outbox.is_full()
    }

    pub(super) fn continue_claiming(&mut self, step: &mut Step<'_>) {
        if !step.has_new_view && self.has_claims_to_publish() {
            self.claim_starting(step);
        }
    }

    /// Completes the view once every member has announced that it installed it, and queues the children that the view
    /// may move.
    pub(super) fn complete_view(&mut self, step: &mut Step<'_>) {
        let is_marked = !self.site.membership.topology.view.is_complete()
            && self.site.membership.topology.view.claim_cursor().is_none()
            && self
                .site
                .membership
                .topology
                .view
                .awaited_members(&self.site.membership.topology.peers, &self.site.membership.settings)
                .next()
                .is_none();
        if is_marked && self.site.membership.quorum.is_leased() {
            // These comparisons take the same round trip as the confirmation.
            self.site.sync.pulls_mut().recheck(&self.site.membership.topology.view);
        }
        if is_marked
            && !self.site.membership.presence.may_have_cofounder(&self.site.membership.topology.peers)
            && self.confirms_view(step)
        {
            let agrees = |peer: &Peer| {
                peer.mark_of(&self.site.membership.topology.view).is_some()
                    && self.site.membership.settings.has_my_settings(peer)
            };
            invariant!(self.site.view_peers().all(agrees), "[complete] a member disagrees with a complete view");
            self.site.membership.presence.end_founding();
            self.requests.wake_unacked();
            let ranges = self
                .site
                .membership
                .topology
                .view
                .set_complete(&self.site.registry.children(self.site.membership.config.full_scan_limit()));
            self.migrations.note_complete_view(&self.site, &mut self.work);
            let waiting = self.work.take_awaiting_view().into_iter().chain(self.work.take_misplaced());
            self.work.add_ranges(ranges.into_iter().chain(waiting), Job::Reconcile);
            if self.site.membership.config.redundancy.is_several() && self.requests.awaits_starts() {
                // Check every child again: a start request that waits for all copies may need fewer of them in this
                // view.
                self.work.reconcile_all();
            }
        }
        self.site.sync.pulls_mut().clear_newly_met(&self.site.membership.topology.view);
        if self.site.membership.topology.view.is_complete()
            && self.work.is_done()
            && self.site.membership.topology.view.is_redistributing()
            && !self.placement.grants().are_expected()
        {
            self.site.membership.topology.view.announce_redistributed(step);
        }
    }

    /// Handles the timeout for marking the view. Members that have not marked it are dropped from it until their next
    /// hello, unless their marks may still be in transit.
    pub(super) fn expire_view(&mut self, step: &mut Step<'_>) {
        self.site.membership.presence.end_founding();
        if self.site.membership.topology.view.stretch_barrier(
            step.now,
            &self.site.membership.config,
            &self.site.membership.topology.peers,
        ) {
            // The acknowledgements renew the round trips, so that the stretch ends with the load.
            self.outbox.probe(self.site.membership.topology.phase);
            return;
        }
        let next_round = step.now + self.barrier_timeout();
        let (late, spared) = self.site.membership.topology.view.find_late(
            step.now,
            &self.site.membership.config,
            &self.site.membership.topology.peers,
            &self.site.membership.settings,
            next_round,
        );
        for node in late {
            reached!(SilentMemberDropped);
            self.reset_peer(step.now, &node);
            self.send_hello(step, &node, true);
        }
        if let Some(spared) = spared {
            self.site.membership.topology.view.await_overdue_marks(
                step.now,
                &self.site.membership.config,
                self.site.membership.topology.phase,
                &mut self.outbox,
                spared,
            );
        }
        self.refresh_view(step);
    }
}
