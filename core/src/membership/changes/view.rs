//! Installs, marks and completes views, and locks or unlocks the hub. A view can cause a lock, and a lock causes a view.

use alloc::vec::Vec;

use crate::driver::Effect;
use crate::hook::HookEvent;
use crate::id::{Member, NodeId};
use crate::membership::peers::peer::Peer;
use crate::membership::view::{ChildSummary, JoinStage, Members, eligible_members};
use crate::membership::{Fact, Membership, Update, ViewChange};
use crate::quorum::LockChange;
use crate::registry::Key;
use crate::step::Step;
use crate::step::outbox::Outbox;
use crate::time::Time;
use crate::wire::protocol::{Pause, Phase};

/// A pause with this version or a higher one is ignored, so that adding one to a version cannot overflow.
pub(super) const PAUSE_VERSION_END: u64 = 1 << 48;

impl Membership {
    /// Installs and announces a new view if the members have changed, or if rebalancing was paused or resumed. Repeats
    /// as long as the new view locks or unlocks the hub.
    pub(crate) fn refresh_view(&mut self, update: &mut Update<'_, '_>) {
        while self.install_view(update) {
            let has_lock_changed = self.apply_quorum_verdict(update);
            if !has_lock_changed {
                break;
            }
        }
    }

    /// Re-evaluates the quorum, and refreshes the view if the hub locks or unlocks. Called first in each step, and
    /// whenever anything that the quorum depends on has changed.
    pub(crate) fn review_quorum(&mut self, update: &mut Update<'_, '_>) {
        if self.apply_quorum_verdict(update) {
            self.refresh_view(update);
        }
    }

    /// Installs a new view if the members have changed, or if rebalancing was paused or resumed. Returns whether it
    /// installed one.
    fn install_view(&mut self, update: &mut Update<'_, '_>) -> bool {
        let members = eligible_members(&self.topology, &self.quorum);
        if self.topology.view.matches(&members, self.pause()) {
            self.follow_epoch(update);
            self.greet_admitted(update);
            return false;
        }

        self.topology.view.announce_owner_change(update.step, &members);

        let lost = self.topology.view.lost_members(&members);
        let is_displaced = |node: &&NodeId| {
            !members.contains_key(*node) && self.topology.peers.get(*node).is_some_and(Peer::takes_part)
        };
        let displaced: Vec<NodeId> = self.topology.view.members().keys().filter(is_displaced).cloned().collect();
        for node in &displaced {
            self.report_end_of_acks(update, node);
        }

        let change = self.compare_members(&members, &lost);
        let previous_ring = self.topology.view.ring().clone();
        let now = update.step.now;
        let deadline = now + self.barrier_timeout();
        let stage = self.join_stage();
        self.topology.view.install_next(
            (now, deadline),
            &self.config,
            &self.topology.peers,
            members,
            &self.pause,
            stage,
        );
        update.push_fact(Fact::ViewInstalled { previous_ring, change });
        self.note_members(update, &lost);

        // The quorum has given these members' places to other nodes. Their updates are now dropped, so without a reset
        // their rows would stay in the registry for ever.
        for node in &displaced {
            self.reset_peer(update, node);
        }

        update.step.fx.push(Effect::ViewChanged { hub: Some(self.config.id.clone()) });
        self.begin_to_mark(update);
        self.greet_admitted(update);
        true
    }

    fn compare_members(&self, members: &Members, lost: &[Member]) -> ViewChange {
        let before = self.topology.view.members();
        let new = members.keys().filter(|node| !before.contains_key(*node));
        let was_apart = |node: &NodeId| {
            self.topology.phase != Phase::Joining && self.topology.peers.get(node).is_some_and(Peer::has_acted)
        };
        let (met, joined) = new.cloned().partition(was_apart);

        let lost = lost.iter().map(|member| member.node.clone()).collect();
        ViewChange {
            members_before: before.len(),
            was_complete: self.topology.view.is_complete(),
            was_locked: self.quorum.is_locked(),
            lost,
            met,
            joined,
        }
    }

    fn join_stage(&self) -> JoinStage {
        match (self.topology.phase, self.presence.announced_phase(self.topology.phase)) {
            (Phase::Joining, _) => JoinStage::Joining,
            (_, Phase::Joining) => JoinStage::New,
            _ => JoinStage::Settled,
        }
    }

    pub(super) fn note_members(&mut self, update: &mut Update<'_, '_>, lost: &[Member]) {
        let has_changed = self
            .quorum
            .note_members(update.step, &self.topology, self.presence.incarnations(), lost);
        if has_changed {
            update.push_fact(Fact::QuorumChanged);
        }
    }

    /// Sends a hello to newly admitted members whose batches of updates this node has dropped, so that they send those
    /// batches again.
    fn greet_admitted(&mut self, update: &mut Update<'_, '_>) {
        let admitted =
            |peer: &Peer| peer.channel.has_dropped_batches() && self.quorum.has_room_for(&peer.member.node, 0);
        for node in &self.topology.peers.names(admitted) {
            self.send_hello(update, node, false);
        }
    }

    /// Locks the hub if it may no longer serve, or unlocks it if it may serve again. Returns whether it did either.
    /// Both change the view: locking raises this node's `term` attribute, which is part of the view, and unlocking may
    /// admit new members.
    fn apply_quorum_verdict(&mut self, update: &mut Update<'_, '_>) -> bool {
        match self.quorum.update_lock(update.step.now) {
            Some(LockChange::Locked) => self.lock(update),
            Some(LockChange::Unlocked) => self.unlock(update),
            None => return false,
        }
        true
    }

    /// Raises this node's `term`, which is part of a view's hash, so that all members install and mark a new view: this
    /// node's record of their instances may be stale by the time that it serves again.
    fn lock(&mut self, update: &mut Update<'_, '_>) {
        reached!(Locked);
        update.push_fact(Fact::Locked);
        update.step.emit_hook(HookEvent::QuorumLost {
            members: self.quorum.connected_count(),
            needed: self.quorum.votes_needed(),
        });
        update.step.fx.push(Effect::ViewChanged { hub: Some(self.config.id.clone()) });

        self.topology.view.clear_history();
        self.topology.attributes.term += 1;
        self.topology.attributes.version += 1;
        update.outbox.set_attributes(self.topology.attributes.clone());
    }

    fn unlock(&mut self, update: &mut Update<'_, '_>) {
        update.push_fact(Fact::Unlocked { in_complete_view: self.topology.view.is_complete() });
        update
            .step
            .emit_hook(HookEvent::QuorumRegained { members: self.quorum.connected_count() });
        update.step.fx.push(Effect::ViewChanged { hub: Some(self.config.id.clone()) });

        if !self.topology.view.is_complete() {
            // Nothing could start in a view that completed while the hub was locked, so make the next complete view
            // reconcile all children.
            self.topology.view.clear_history();
        }
    }

    /// Adopts a higher epoch if another member has announced the same set of members under that epoch.
    pub(super) fn follow_epoch(&mut self, update: &mut Update<'_, '_>) {
        self.topology.view.review_hold(&self.topology.peers);
        if let Some(epoch) = self.topology.view.epoch_to_follow(&self.topology.peers) {
            reached!(EpochFollowed);
            self.renew_view(update, epoch);
        }
    }

    /// Installs the same members under a higher epoch.
    pub(crate) fn renew_view(&mut self, update: &mut Update<'_, '_>, epoch: u64) {
        self.topology.view.follow_epoch(epoch, update.step.now + self.barrier_timeout());
        self.begin_to_mark(update);
    }

    /// Whether enough nodes are up that members may hold their marks.
    pub(super) fn may_hold_marks(&self) -> bool {
        self.config.size_if_large(self.topology.peers.len() + 1).is_some()
    }

    /// Whether this node can speed an incomplete view up now: by ending its own hold, or by asking for the members'
    /// marks. The request needs this node's mark, which may still wait for claims or for leases to expire.
    pub(crate) fn can_hasten_view(&self) -> bool {
        let view = &self.topology.view;
        self.topology.phase != Phase::Joining
            && self.may_hold_marks()
            && (view.is_mark_held() || self.quorum.own_mark().is_some())
            && view.may_request_marks(&self.topology.peers)
    }

    /// Asks the members for their marks of the view, if this node has marked the view.
    pub(crate) fn request_marks(&mut self, outbox: &mut Outbox) {
        if let Some(mark) = self.quorum.own_mark() {
            self.topology.view.request_marks(outbox, mark, self.topology.phase);
        }
    }

    /// Marks the view whose mark this node has held.
    pub(crate) fn send_held_mark(&mut self, update: &mut Update<'_, '_>) {
        reached!(HeldMarkReleased);
        self.topology
            .view
            .end_mark_hold(&self.topology.peers, update.step.now + self.barrier_timeout());
        self.begin_to_mark(update);
    }

    /// Withdraws the mark of the previous epoch. The next mark follows once the hub has published all claims.
    fn begin_to_mark(&mut self, update: &mut Update<'_, '_>) {
        self.quorum.unmark();
        self.topology.view.set_claim_cursor(Some(0));
        update.push_fact(Fact::EpochBegan);
    }

    /// Records that the claims are published up to the instance `cursor`. After the last claim, marks the view.
    pub(crate) fn claims_published(&mut self, now: Time, outbox: &mut Outbox, cursor: Option<u64>) {
        self.topology.view.set_claim_cursor(cursor);
        if cursor.is_none() {
            self.mark_view(now, outbox);
        }
    }

    /// Announces that this node has installed the view, as soon as the quorum allows it.
    pub(super) fn mark_view(&mut self, now: Time, outbox: &mut Outbox) {
        invariant!(self.topology.view.claim_cursor().is_none(), "[claims-first] a mark overtakes claims");
        if let Some(mark) = self.quorum.mark(now, &self.topology.view) {
            outbox.set_mark(mark);
        }
    }

    /// Whether the view is incomplete although all its members have marked it.
    pub(crate) fn awaits_confirmation(&self) -> bool {
        let view = &self.topology.view;
        if view.is_complete() || view.claim_cursor().is_some() {
            return false;
        }

        view.awaited_members(&self.topology.peers, &self.settings).next().is_none()
    }

    /// Completes the view. Returns the hash ranges of the children whose owners may have changed.
    pub(crate) fn complete_view(&mut self, children: &ChildSummary) -> Vec<(u64, u64)> {
        let agrees = |peer: &Peer| peer.mark_of(&self.topology.view).is_some() && self.settings.has_my_settings(peer);
        invariant!(self.view_peers().all(agrees), "[complete] a member disagrees with a complete view");
        self.presence.end_founding();
        self.topology.view.set_complete(children)
    }

    pub(crate) fn announce_redistributed(&mut self, step: &mut Step<'_>) {
        self.topology.view.announce_redistributed(step);
    }

    /// Keeps a child from starting until the view is complete, because a copy may run that the registry does not show.
    pub(crate) fn note_possibly_running(&mut self, key: &Key) {
        self.topology.view.note_possibly_running(key);
    }

    pub(crate) fn tabulate_ring(&mut self, has_many_children: bool) {
        self.topology.view.build_ring_table(has_many_children);
    }

    /// Passes a peer's acknowledgement to the barrier, which probes the members whose marks are late.
    pub(crate) fn note_acked(&mut self, node: &NodeId, acked_op: u64) {
        self.topology.view.check_probe(node, acked_op);
    }

    /// Makes the view incomplete again, so that this node waits for all members to announce that they have installed
    /// it. The timeout for that wait restarts, unless the view was incomplete already.
    pub(crate) fn reopen_view(&mut self, step: &Step<'_>) {
        self.topology.view.reopen(step.now + self.barrier_timeout());
    }

    /// Handles a member that has dropped this node or restarted its stream of updates, and so may have acted in views
    /// that this node never saw. Until the member announces the view again, this node loses its right to start children
    /// in an incomplete view ("continuity", rule H4 in `docs/internals/placement.md`).
    pub(crate) fn break_continuity(&mut self, step: &Step<'_>, member: &NodeId) {
        if self.topology.view.members().contains_key(member) {
            self.topology.view.break_continuity(step.now + self.barrier_timeout());
        }
    }

    /// How long a member may take to announce that it has installed a view. With leases this includes the fence (the
    /// wait for a lost node's lease to expire), which may have to pass first.
    fn barrier_timeout(&self) -> core::time::Duration {
        self.config.barrier_timeout + self.quorum.fence_duration()
    }

    /// Handles the timeout for marking the view. Members that have not marked it are dropped from it until their next
    /// hello, unless their marks may still be in transit.
    pub(crate) fn handle_barrier_timeout(&mut self, update: &mut Update<'_, '_>) {
        self.presence.end_founding();

        let is_stretched = self
            .topology
            .view
            .stretch_barrier(update.step.now, &self.config, &self.topology.peers);
        if is_stretched {
            // The acknowledgements renew the round trips, so that the stretch ends with the load.
            update.outbox.probe(self.topology.phase);
            return;
        }

        let next_round = update.step.now + self.barrier_timeout();
        let protocol = self.topology.protocol();
        let (late, spared) = self.topology.view.split_late_members(
            update.step.now,
            &self.config,
            &self.topology.peers,
            &self.settings,
            protocol,
            next_round,
        );

        for node in late {
            reached!(SilentMemberDropped);
            self.reset_peer(update, &node);
            self.send_hello(update, &node, true);
        }

        if let Some(spared) = spared {
            self.topology
                .view
                .await_overdue_marks(update.step.now, self.topology.phase, update.outbox, spared);
        }

        self.refresh_view(update);
    }

    /// Pauses or resumes rebalancing on all members.
    pub(crate) fn set_pause(&mut self, update: &mut Update<'_, '_>, paused: bool) {
        if self.is_paused() == paused {
            return;
        }

        let version = self.pause().as_ref().map_or(0, |pause| pause.version + 1);
        self.apply_pause(update, Pause { version, by: self.topology.me.node.clone(), paused });
        self.refresh_view(update);
    }

    /// Applies a pause or resume, and returns whether it is new, which changes the view. Each member rebroadcasts it
    /// once, since its author may fail before it reaches all.
    pub(super) fn apply_pause(&mut self, update: &mut Update<'_, '_>, pause: Pause) -> bool {
        let is_outdated = self.pause.as_ref().is_some_and(|known| *known >= pause);
        if is_outdated || pause.version >= PAUSE_VERSION_END {
            return false;
        }

        if pause.paused != self.is_paused() {
            update.push_fact(Fact::PauseToggled);
        }

        update.outbox.set_pause(pause.clone());
        self.pause = Some(pause);
        self.persist(update.step);
        true
    }
}
