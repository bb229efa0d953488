//! Another member comes, sends a hello or a message, or goes.

use alloc::vec::Vec;

use crate::api::status::Difference;
use crate::hook::HookEvent;
use crate::id::{Member, NodeId};
use crate::membership::peers::peer::Peer;
use crate::membership::{Membership, Update};
use crate::quorum::LeaseAnswer;
use crate::site::supervision::Supervisor;
use crate::step::{Delivery, Step};
use crate::wire::protocol::{Batch, Hello, HubMessage, Phase, Snapshot, WireLife};

impl Membership {
    /// Adds a member that has come up, in place of its earlier incarnation. Returns whether the member is a new peer.
    pub(crate) fn add_peer(&mut self, update: &mut Update<'_, '_>, member: Member) -> bool {
        if member.node == self.topology.me.node {
            return false;
        }
        if self.presence.has_withdrawn() {
            update.step.send(&member, HubMessage::Bye);
            return false;
        }

        if let Some(known) = self.topology.peers.get(&member.node).map(|peer| peer.member.clone()) {
            if known.boot >= member.boot {
                return false;
            }
            self.drop_peer(update, &known);
        }

        self.topology.peers.insert(Peer::new(member, update.step.now));
        true
    }

    /// Handles a member that is down: drops the peer, and switches to a view without it.
    pub(crate) fn member_down(&mut self, update: &mut Update<'_, '_>, member: &Member) {
        if self.drop_peer(update, member) {
            self.refresh_view(update);
        }
    }

    /// Treats a member as having left gracefully, even if its `Leaving` phase reached only other nodes.
    pub(crate) fn member_left(&mut self, update: &mut Update<'_, '_>, member: &Member) {
        if let Some(peer) = self.topology.peers.of_mut(member) {
            peer.advance_phase(Phase::Leaving, false);
        }

        // The quorum allows a limited number of node names. Release any place among them that was reserved for this
        // member.
        self.quorum.return_place(member);
        self.member_down(update, member);
        self.quorum.note_leavers(core::slice::from_ref(member));
        self.review_leavers(update.step);

        // The member that shrinks the quorum may have missed the goodbye.
        if let Some(first) = self.topology.view.first_ready().and_then(|node| self.topology.peers.get(node)) {
            self.quorum.send_leavers(update.step, &first.member);
        }
    }

    /// Accepts a peer whose hello has compatible settings.
    pub(crate) fn accept_peer(&mut self, supervisor: &Supervisor, from: &NodeId, hello: &Hello, delivery: Delivery) {
        if let Some(peer) = self.topology.peers.get_mut(from) {
            self.presence.accept(supervisor, peer, hello, delivery);
        }
    }

    /// Takes an accepted peer into the view, if the peer has joined and the quorum has a place for its name.
    pub(crate) fn admit_peer(&mut self, update: &mut Update<'_, '_>, from: &NodeId, hello: &Hello) {
        if self.shares_quorum_rule(from) {
            self.merge_quorum_memory(update, from, &hello.memory);
        }
        self.refuse_joiner(update.step, from);
        self.refresh_view(update);
    }

    /// Handles a peer that had accepted this node, and has dropped this node since.
    pub(crate) fn handle_dropped_by_peer(&mut self, step: &Step<'_>, peer: &NodeId) {
        self.break_continuity(step, peer);
        self.presence.forget_lone_instances(&mut self.topology.peers);
    }

    /// Applies the pause, mark, attributes and phase in a peer's batch. Returns whether the peer's phase has advanced.
    pub(crate) fn apply_peer_state(&mut self, update: &mut Update<'_, '_>, from: &NodeId, batch: &Batch) -> bool {
        self.record_token(batch.token);
        let has_new_pause = match &batch.pause {
            Some(pause) => self.apply_pause(update, pause.clone()),
            None => false,
        };

        let may_hold_marks = self.may_hold_marks();
        let Some(peer) = self.topology.peers.get_mut(from) else { return false };
        if batch.installed.is_some() {
            peer.channel.replace_mark(batch.installed);
        }
        if may_hold_marks {
            peer.channel.note_mark_request(batch);
        }
        let has_new_attributes = batch.attributes.as_ref().is_some_and(|new| peer.update_attributes(new.clone()));

        // A peer's phase only advances, since the initial listing of its stream may be older than a batch received by
        // gossip. A peer that is already ready in that listing became ready before it knew of this node.
        let knew = batch.snapshot == Snapshot::Not && self.presence.is_known_to(peer);
        let has_advanced = batch.phase.is_some_and(|phase| peer.advance_phase(phase, !knew));

        if has_new_pause || has_new_attributes || has_advanced {
            self.refresh_view(update);
        } else if batch.installed.is_some() {
            self.follow_epoch(update);
        }

        has_advanced
    }

    /// Sends a peer that begins a comparison its back-off, if any, and the nodes that have left. A joiner compares
    /// before it becomes ready, so both arrive in time.
    pub(crate) fn send_join_conditions(&mut self, step: &mut Step<'_>, to: &Member) {
        self.presence.ask_to_back_off(step, &self.topology, &self.quorum, to);
        self.quorum.send_leavers(step, to);
    }

    /// Handles a message that concerns only the membership.
    pub(crate) fn receive(&mut self, update: &mut Update<'_, '_>, from: &Member, body: HubMessage) {
        match body {
            HubMessage::Bye => self.member_left(update, from),
            HubMessage::LeaseGrant { round, granted, mark, standing, known } => {
                let answer = LeaseAnswer { round, granted, marked_epoch: mark, standing, known };
                self.receive_lease_answer(update, from, answer);
            }
            HubMessage::LeaseRelease { round } => self.receive_lease_release(update, from, round),
            HubMessage::Memory(memory) => self.merge_quorum_memory(update, &from.node, &memory),
            HubMessage::Reset(memory) => {
                self.merge_quorum_memory(update, &from.node, &memory);
                self.quorum.note_size_reset(memory.known.epoch);
            }
            HubMessage::Departure { ticket, clock, answer } => {
                self.presence
                    .receive_departure(update.step, &self.topology, from, (ticket, clock), answer);
            }
            HubMessage::Retire { epoch, node } => self.quorum.receive_retire(&self.topology, epoch, &node),
            HubMessage::Leavers { members, epoch, size } => {
                self.quorum.merge_leavers(&members, epoch, size);
                self.review_leavers(update.step);
            }
            HubMessage::BackOff { span } => {
                self.presence.back_off(update.step.now, self.topology.phase, &self.quorum, span)
            }
            _ => invariant!(false, "the hub routes another part's message to the membership"),
        }
    }

    /// Reports, once, a joining node that would exceed the number of node names that the quorum allows. That node stays
    /// out of the view.
    fn refuse_joiner(&mut self, step: &mut Step<'_>, from: &NodeId) {
        if self.topology.peers.get(from).is_some_and(Peer::takes_part) && !self.quorum.has_place_for(from, 0) {
            self.report_refused(step, from);
        }
    }

    /// Keeps a member with settings that cannot be reconciled out of the view, and reports the fields by a hook.
    pub(crate) fn refuse_incompatible(
        &mut self,
        update: &mut Update<'_, '_>,
        from: &NodeId,
        hello: &Hello,
        fields: Vec<Difference>,
    ) {
        if self.topology.peers.get(from).is_some_and(Peer::is_accepted) {
            self.reset_peer(update, from);
            self.refresh_view(update);
        }

        let Some(peer) = self.topology.peers.get_mut(from) else { return };
        if peer.record_incompatible(fields.clone(), hello.phase) {
            update
                .step
                .emit_hook(HookEvent::ConfigMismatch { node: peer.member.clone(), fields });
            self.send_hello(update, from, false);
        }
    }

    /// Drops a message from an incarnation that is superseded, or that an operator has forgotten. If the message is a
    /// hello, replies with the reason. If the sender has forgotten this node too, the side without a majority accepts
    /// the rejection, since neither would otherwise learn why they stay apart. Both sides have a majority if a third
    /// member accepts both, so in the end a majority accepts the rejection too.
    pub(crate) fn reject_past_incarnation(&mut self, update: &mut Update<'_, '_>, from: &Member, body: &HubMessage) {
        let HubMessage::Hello(hello) = body else { return };
        if hello.answer {
            self.send_hello(update, &from.node, false);
        }

        let is_forgotten = self.presence.incarnations().is_forgotten(&from.node);
        let Some(known) = hello.known.as_ref().filter(|_| is_forgotten) else { return };
        let is_mutual = known.forgotten && known.member == self.topology.me && hello.phase != Phase::Leaving;
        let has_waited = is_mutual && self.presence.note_standoff(update.step.now);

        // Both counts include this node.
        let on_this_side = self.topology.peers.accepted().count() + 1;
        let all = self.topology.peers.len() + 1;
        let has_majority = 2 * on_this_side > all;
        if !has_majority || has_waited {
            self.receive_rejection(update, &from.node, known);
        }
    }

    /// Handles a member's report that this node's incarnation is superseded or forgotten.
    pub(crate) fn receive_rejection(&mut self, update: &mut Update<'_, '_>, by: &NodeId, known: &WireLife) {
        if self.presence.handle_rejection(update.step, &self.topology, by, known) {
            self.withdraw_forgotten(update);
        }
    }
}
