//! Leads all parts through a change of view: this node installs it, publishes its claims, marks it, and completes it
//! once all members have marked it.

use alloc::vec::Vec;

use crate::coordinator::work::Job;
use crate::coordinator::{Hub, Step};
use crate::driver::Effect;
use crate::id::NodeId;
use crate::peers::peer::Peer;
use crate::protocol::Phase;
use crate::registry::Key;
use crate::view::{JoinStage, eligible_members};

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
        let members = eligible_members(topology!(self), &self.quorum);
        if self.view.matches(&members, self.placement.pause()) {
            self.follow_epoch(step);
            self.greet_admitted(step);
            return false;
        }
        self.view.announce_change(step, &members);
        let lost = self.view.lost_members(&members);
        let is_unseated =
            |node: &&NodeId| !members.contains_key(*node) && self.peers.get(*node).is_some_and(Peer::takes_part);
        let unseated: Vec<NodeId> = self.view.members().keys().filter(is_unseated).cloned().collect();
        // Call `fail_unacked_stops` before the view changes, while the view still shows which of these members may own
        // children.
        unseated.iter().for_each(|node| self.requests.fail_unacked_stops(topology!(self), node));
        let ring = self.view.ring().clone();
        self.view.note_protocols(self.max_protocol(), &self.peers);
        let (span, tenure) = ((step.now, step.now + self.barrier_timeout()), self.join_stage());
        self.view.install_next(span, &self.config, &self.peers, members, self.placement.pause(), tenure);
        if site!(self).is_autonomous() {
            // Autonomous nodes act on the new placement at once, without waiting for all members to install the view.
            self.tabulate_ring();
            let ranges = self.view.moved_since(&ring, &self.registry.children(self.config.full_scan_limit()));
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
        step.fx.push(Effect::ViewChanged { hub: Some(self.config.id.clone()) });
        self.begin_to_mark(step);
        self.requests.wake_unacked();
        self.greet_admitted(step);
        true
    }

    /// Speeds up the ring of a view in which this node places children. A view whose mark is held will probably pass.
    pub(super) fn tabulate_ring(&mut self) {
        if !self.view.is_mark_held() || site!(self).is_autonomous() {
            self.view.tabulate(self.registry.len() > self.config.full_scan_limit());
        }
    }

    fn join_stage(&self) -> JoinStage {
        match (self.phase, self.presence.announced_phase(self.phase)) {
            (Phase::Joining, _) => JoinStage::Joining,
            (_, Phase::Joining) => JoinStage::New,
            _ => JoinStage::Settled,
        }
    }

    /// Adopts a higher epoch if another member has announced the same set of members under that epoch.
    pub(super) fn follow_epoch(&mut self, step: &mut Step<'_>) {
        self.view.review_hold(&self.peers);
        if let Some(epoch) = self.view.epoch_to_follow(&self.peers) {
            reached!(EpochFollowed);
            self.renew_view(step, epoch);
        }
    }

    /// Installs the same members under a higher epoch.
    pub(super) fn renew_view(&mut self, step: &mut Step<'_>, epoch: u64) {
        self.view.follow_epoch(epoch, step.now + self.barrier_timeout());
        self.begin_to_mark(step);
    }

    /// Marks the view whose mark this node has held.
    pub(super) fn release_mark(&mut self, step: &mut Step<'_>) {
        reached!(HeldMarkReleased);
        self.view.release_mark(&self.peers, step.now + self.barrier_timeout());
        self.begin_to_mark(step);
    }

    /// Makes the view incomplete again, so that this node waits for all members to announce that they have installed
    /// it. The timeout for that wait restarts, unless the view was incomplete already.
    pub(super) fn reopen_view(&mut self, step: &Step<'_>) {
        self.view.reopen(step.now + self.barrier_timeout());
    }

    /// Handles a member that has dropped this node or restarted its stream of updates, and so may have acted in views
    /// that this node never saw. Until the member announces the view again, this node loses its right to start children
    /// in an incomplete view ("continuity", rule H4 in `docs/internals/placement.md`).
    pub(super) fn break_continuity(&mut self, step: &Step<'_>, member: &NodeId) {
        if self.view.members().contains_key(member) {
            self.view.break_continuity(step.now + self.barrier_timeout());
        }
    }

    /// How long a member may take to announce that it has installed a view. With leases this includes the fence (the
    /// wait for a lost node's lease to expire), which may have to pass first.
    fn barrier_timeout(&self) -> core::time::Duration {
        self.config.barrier_timeout + self.quorum.fence()
    }

    /// Sends a hello to newly admitted members whose batches of updates this node has dropped, so that they send those
    /// batches again.
    fn greet_admitted(&mut self, step: &mut Step<'_>) {
        let admitted = |peer: &Peer| {
            peer.channel.has_dropped_batches() && self.quorum.has_room_for(topology!(self), &peer.member.node, 0)
        };
        self.peers.names(admitted).iter().for_each(|node| self.send_hello(step, node, false));
    }

    /// Cancels the grants of the previous view. Then begins to publish this node's claims on children, which must all
    /// precede its announcement of the new view.
    fn begin_to_mark(&mut self, step: &mut Step<'_>) {
        for (key, may_have_started) in self.placement.end_view() {
            self.work.await_view(&key);
            if may_have_started {
                reached!(ViewEndsGrantToRun);
                self.view.note_possibly_running(&key);
            }
        }
        self.quorum.unmark();
        self.view.set_claim_cursor(Some(0));
        self.claim_starting(step);
    }

    /// Publishes the claims of starting instances, a slice at a time, and then marks the view. The mark announces that
    /// this node has installed the view, and has published all its claims.
    fn claim_starting(&mut self, step: &mut Step<'_>) {
        let Some(from) = self.view.claim_cursor().filter(|_| !self.view.is_mark_held()) else { return };
        let starting = self.supervisor.starting_after(from).take(self.config.slice_len());
        let starting: Vec<(u64, Key)> = starting.map(|(sequence, key)| (sequence, key.clone())).collect();
        self.view.set_claim_cursor(
            starting.last().filter(|_| starting.len() == self.config.slice_len()).map(|(last, _)| *last),
        );
        reached!(ClaimsInSlices, if self.view.claim_cursor().is_some());
        for (_, key) in starting {
            self.publish_row_once(&key);
        }
        if self.view.claim_cursor().is_none() {
            self.mark_view(step);
        }
    }

    /// Whether claims of starting instances remain to be published, and the outbox has room for them.
    pub(super) fn has_claims_to_publish(&self) -> bool {
        self.view.claim_cursor().is_some() && !self.view.is_mark_held() && !self.outbox.is_full()
    }

    pub(super) fn continue_claiming(&mut self, step: &mut Step<'_>) {
        if !step.has_new_view && self.has_claims_to_publish() {
            self.claim_starting(step);
        }
    }

    /// Completes the view once every member has announced that it installed it, and queues the children that the view
    /// may move.
    pub(super) fn complete_view(&mut self, step: &mut Step<'_>) {
        let is_marked = !self.view.is_complete()
            && self.view.claim_cursor().is_none()
            && self.view.awaited_members(&self.peers, &self.settings).next().is_none();
        if is_marked && self.quorum.is_leased() {
            // These comparisons take the same round trip as the confirmation.
            self.sync.pulls_mut().recheck(&self.view);
        }
        if is_marked && !self.presence.may_have_cofounder(&self.peers) && self.confirms_view(step) {
            let agrees = |peer: &Peer| peer.mark_of(&self.view).is_some() && self.settings.has_my_settings(peer);
            invariant!(topology!(self).view_peers().all(agrees), "[complete] a member disagrees with a complete view");
            self.presence.end_founding();
            self.requests.wake_unacked();
            let ranges = self.view.set_complete(&self.registry.children(self.config.full_scan_limit()));
            self.migrations.note_complete_view(site!(self), &mut self.work);
            let waiting = self.work.take_awaiting_view().into_iter().chain(self.work.take_misplaced());
            self.work.add_ranges(ranges.into_iter().chain(waiting), Job::Reconcile);
            if self.config.redundancy.is_several() && self.requests.awaits_starts() {
                // Check every child again: a start request that waits for all copies may need fewer of them in this
                // view.
                self.work.reconcile_all();
            }
        }
        self.sync.pulls_mut().clear_newly_met(&self.view);
        if self.view.is_complete()
            && self.work.is_done()
            && self.view.is_redistributing()
            && !self.placement.grants().are_expected()
        {
            self.view.announce_redistributed(step);
        }
    }

    /// Handles the timeout for marking the view. Members that have not marked it are dropped from it until their next
    /// hello, unless their marks may still be in transit.
    pub(super) fn expire_view(&mut self, step: &mut Step<'_>) {
        self.presence.end_founding();
        if self.view.stretch_barrier(step.now, &self.config, &self.peers) {
            // The acknowledgements renew the round trips, so that the stretch ends with the load.
            self.outbox.probe(self.phase);
            return;
        }
        let next_round = step.now + self.barrier_timeout();
        let (late, spared) = self.view.find_late(step.now, &self.config, &self.peers, &self.settings, next_round);
        for node in late {
            reached!(SilentMemberDropped);
            self.reset_peer(step.now, &node);
            self.send_hello(step, &node, true);
        }
        if let Some(spared) = spared {
            self.view.await_overdue_marks(step.now, &self.config, self.phase, &mut self.outbox, spared);
        }
        self.refresh_view(step);
    }
}
