//! Carries to all parts that a member comes, sends a hello, becomes reachable again, or goes.

use alloc::vec::Vec;

use crate::coordinator::Hub;
use crate::hook::HookEvent;
use crate::id::{Member, NodeId};
use crate::peers::peer::Peer;
use crate::protocol::{Hello, HubMessage, Phase, WireLife, WireTerms};
use crate::settings::Difference;
use crate::step::{Delivery, Step};
use crate::sync::stream::Outbound;
use crate::time::Time;

/// The state in which a peer's hello finds this node's stream to that peer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StreamState {
    /// The peer receives all that this node has sent.
    Intact,
    /// The peer may have dropped messages, and the stream still has the batches among them.
    Resumable,
    /// The stream does not exist, or cannot continue from the peer's position.
    Broken,
}

impl Hub {
    /// Handles a member that came up: sends it a hello to find out whether it runs this hub.
    pub(super) fn member_up(&mut self, step: &mut Step<'_>, member: Member) {
        if member.node == self.site.membership.topology.me.node {
            return;
        }
        if self.site.membership.presence.has_withdrawn() {
            return step.send(&member, HubMessage::Bye);
        }
        match self.site.membership.topology.peers.get(&member.node) {
            Some(peer) if peer.member.boot >= member.boot => return,
            Some(peer) => {
                let before = peer.member.clone();
                self.drop_peer(step, &before);
            }
            None => {}
        }
        let node = member.node.clone();
        self.site.membership.topology.peers.insert(Peer::new(member, step.now));
        if sabotaged!(self, RetractInsteadOfFilter) {
            self.resume_retracted(&node);
        }
        self.send_hello(step, &node, true);
        step.last_member_up = Some(node);
        self.refresh_view(step);
    }

    /// Handles a member that is down: hides its instances in the registry, and switches to a view without it.
    pub(super) fn member_down(&mut self, step: &mut Step<'_>, member: &Member) {
        if self.drop_peer(step, member) {
            self.refresh_view(step);
        }
    }

    /// Treats a member as having left gracefully, even if its `Leaving` phase reached only other nodes.
    pub(super) fn member_left(&mut self, step: &mut Step<'_>, member: &Member) {
        if let Some(peer) = self.site.membership.topology.peers.of_mut(member) {
            peer.advance_phase(Phase::Leaving, false);
        }
        // The quorum allows a limited number of node names. Release any place among them that was reserved for this
        // member.
        self.site.membership.quorum.return_place(member);
        self.member_down(step, member);
        self.site.membership.quorum.note_leavers(core::slice::from_ref(member));
        self.review_leavers(step);
        // The member that shrinks the quorum may have missed the goodbye.
        if let Some(first) = self
            .site
            .membership
            .topology
            .view
            .first_ready()
            .and_then(|node| self.site.membership.topology.peers.get(node))
        {
            self.site.membership.quorum.send_leavers(step, &self.site.membership.topology, &first.member);
        }
    }

    pub(super) fn drop_peer(&mut self, step: &mut Step<'_>, member: &Member) -> bool {
        if self.site.membership.topology.peers.of(member).is_none() {
            return false;
        }
        self.requests.fail_unacked_stops(&self.site.membership.topology, &member.node);
        let Some(peer) = self.site.membership.topology.peers.remove(&member.node) else { return false };
        self.site.membership.presence.peer_dropped(
            self.site.membership.topology.phase,
            &mut self.site.membership.topology.peers,
            &peer,
        );
        self.site.membership.presence.count_crash(step.now, &self.site.membership.quorum, &peer);
        if sabotaged!(self, RetractInsteadOfFilter) {
            self.defects.lost_stream_positions.insert(member.clone(), peer.channel.inbound().clone());
        }
        self.hide_peer_rows(peer.channel.inbound(), member);
        if sabotaged!(self, CountBrokenOff) {
            self.inject_count_broken_off(&member.node);
        }
        self.site.sync.forget(&member.node);
        self.placement.forget_load(&member.node);
        self.calls.member_down(step, member);
        self.requests.wake_unacked();
        true
    }

    /// Ignores a peer until its next hello, and hides its instances in the registry.
    pub(super) fn reset_peer(&mut self, now: Time, node: &NodeId) {
        self.requests.fail_unacked_stops(&self.site.membership.topology, node);
        let Some(peer) = self.site.membership.topology.peers.get_mut(node) else { return };
        let (rows, member) = (peer.reset(now), peer.member.clone());
        self.hide_peer_rows(&rows, &member);
        self.site.membership.presence.forget_lone_instances(&mut self.site.membership.topology.peers);
    }

    /// Repeats the hellos and stream messages that peers have not answered in time.
    pub(super) fn retransmit_to_peers(&mut self, step: &mut Step<'_>) {
        let is_due = |deadline: Option<Time>| deadline.is_some_and(|deadline| deadline <= step.now);
        let due = self.site.membership.topology.peers.values().filter(|peer| is_due(peer.deadline()));
        let due: Vec<_> = due.map(|peer| (peer.member.node.clone(), is_due(peer.hello_deadline()))).collect();
        for (node, greets) in due {
            if greets {
                self.send_hello(step, &node, true);
            }
            if self
                .site
                .membership
                .topology
                .peers
                .channel_mut(&node)
                .is_some_and(|channel| channel.expire(step.now) && !channel.probe_tail(step))
            {
                self.retransmit(step, &node);
            }
        }
    }

    /// Handles a new route to a member: retransmits at once the messages that the old route may have lost.
    pub(super) fn peer_reachable(&mut self, step: &mut Step<'_>, member: &Member) {
        let Some(peer) = self.site.membership.topology.peers.of(member) else { return };
        // A member often comes up together with its link. Only a hello of the same step is sure to take the new link.
        let is_repeat = step.last_member_up.as_ref() == Some(&member.node);
        let (is_accepted, greets) = (peer.is_accepted(), peer.hello_deadline().is_some() && !is_repeat);
        if greets {
            self.send_hello(step, &member.node, true);
        }
        if is_accepted && let Some(channel) = self.site.membership.topology.peers.channel_mut(&member.node) {
            channel.set_congested(false);
            channel.resend(step);
            self.site.sync.restart_comparison(&member.node);
            self.migrations.resend_to(member, step.now);
            if self.site.membership.quorum.votes_needed().is_some() {
                // Resend the quorum's list of node names. Changes to it are sent only once, outside the retransmitted
                // stream, so they may have been lost too.
                self.site.membership.quorum.send_memory(step, member);
                self.site.membership.quorum.ask_member(step, &self.site.membership.topology, &member.node);
            }
        }
        self.calls.inquire_after_reconnect(step, &self.site.membership.topology, member);
    }

    /// Records which peers have an open link. A hub that never learns this repeats its messages as if through relays.
    pub(crate) fn note_links(&mut self, has_link: impl Fn(&Member) -> bool) {
        self.site
            .membership
            .topology
            .peers
            .values_mut()
            .for_each(|peer| peer.channel.set_linked(has_link(&peer.member)));
    }

    /// Pauses the stream of changes to a member whose link is congested and drops messages.
    pub(super) fn link_congested(&mut self, member: &Member) {
        if let Some(peer) = self.site.membership.topology.peers.of_mut(member) {
            peer.channel.set_congested(true);
        }
    }

    /// Resumes the stream to a member after congestion, and repeats the hello or the acknowledgement that the link may
    /// have dropped.
    pub(super) fn link_drained(&mut self, step: &mut Step<'_>, member: &Member) {
        if let Some(peer) =
            self.site.membership.topology.peers.of_mut(member).filter(|peer| peer.channel.is_congested())
        {
            peer.channel.set_congested(false);
            if let Some((epoch, expected @ 1..)) = peer.channel.inbound().position() {
                self.site.sync.acknowledge(peer, (epoch, expected - 1));
            }
            let asks = peer.hello_deadline().is_some();
            if asks || peer.channel.outbound().is_some_and(Outbound::is_unanswered) {
                self.send_hello(step, &member.node, asks);
            }
            self.retransmit(step, &member.node);
        }
        self.calls.inquire(step, &self.site.membership.topology, member);
    }

    /// Handles the report that a relay could not forward a message to `to`. The message may have been a hello, so the
    /// next hello is sent sooner.
    pub(crate) fn relay_failed(&mut self, now: Time, to: &Member) {
        if let Some(peer) = self.site.membership.topology.peers.of_mut(to) {
            peer.hello_lost(now);
        }
    }

    pub(super) fn send_hello(&mut self, step: &mut Step<'_>, to: &NodeId, answer: bool) {
        // Close the current batch, so that later changes go into a later batch. The peer can then detect whether they
        // have overtaken this hello.
        self.outbox.close();
        let Some(peer) = self.site.membership.topology.peers.get_mut(to) else { return };
        peer.hello_sent(step.now);
        let (member, (position, stream_position)) =
            (peer.member.clone(), peer.channel.hello_positions(self.outbox.batches()));
        let (config, terms) = self.site.membership.settings.for_hello(
            &self.site.membership.topology,
            self.site.membership.topology.peers.get(to).and_then(|peer| peer.settings.as_ref()),
        );
        // The hellos of version 2 carry no version.
        let protocol = Some(self.max_protocol()).filter(|version| *version > 2);
        let hello = Hello {
            config,
            terms: WireTerms {
                protocol,
                lone: self
                    .site
                    .membership
                    .presence
                    .announced_lone_sequence(&self.site.membership.topology, &self.site.supervisor),
                ..terms
            },
            phase: self.site.membership.presence.announced_phase(self.site.membership.topology.phase),
            minted: self.site.membership.presence.pid_boot(),
            position,
            told: stream_position,
            answer,
            attributes: self.site.membership.topology.attributes.clone(),
            memory: self.site.membership.quorum.wire_memory(step.now),
            known: self.site.membership.presence.incarnations().newest_if_past(&member),
        };
        step.send(&member, HubMessage::Hello(hello.into()));
    }

    pub(super) fn receive_hello(&mut self, step: &mut Step<'_>, from: &NodeId, hello: Hello, delivery: Delivery) {
        if let Some(known) = &hello.known {
            return self.receive_rejection(step, from, known);
        }
        let Some(peer) = self.site.membership.topology.peers.get_mut(from) else { return };
        let delivery = peer.hello_arrived(&hello, delivery);
        if let Err(differing) = self.merge_peer_settings(step, from, &hello, delivery) {
            return self.refuse_incompatible(step, from, &hello, differing);
        }
        let Some(peer) = self.site.membership.topology.peers.get_mut(from) else { return };
        self.site.membership.presence.accept(&self.site.supervisor, peer, &hello, delivery);
        let stream = self.align_stream(step, from, &hello, delivery);
        // The answer goes ahead of the stream, because a peer drops the batches of a node that it has not accepted.
        if hello.answer {
            self.send_hello(step, from, false);
        }
        self.repair_stream(step, from, &hello, stream);
        if self
            .site
            .membership
            .topology
            .peers
            .get(from)
            .is_some_and(|peer| self.site.membership.settings.has_my_quorum_rule(peer))
        {
            self.merge_quorum_memory(step, from, &hello.memory);
        }
        self.refuse_joiner(step, from);
        self.refresh_view(step);
    }

    /// Reports, once, a joining node that would exceed the number of node names that the quorum allows. That node stays
    /// out of the view.
    fn refuse_joiner(&mut self, step: &mut Step<'_>, from: &NodeId) {
        if self.site.membership.topology.peers.get(from).is_some_and(Peer::takes_part)
            && !self.site.membership.quorum.has_place_for(from, 0)
        {
            self.report_refused(step, from);
        }
    }

    pub(super) fn report_refused(&mut self, step: &mut Step<'_>, from: &NodeId) {
        if let Some(peer) = self.site.membership.topology.peers.get_mut(from) {
            peer.report_refused(step, self.site.membership.quorum.places_taken());
        }
    }

    /// Keeps a member with settings that cannot be reconciled out of the view, and reports the fields by a hook.
    fn refuse_incompatible(&mut self, step: &mut Step<'_>, from: &NodeId, hello: &Hello, fields: Vec<Difference>) {
        if self.site.membership.topology.peers.get(from).is_some_and(Peer::is_accepted) {
            self.reset_peer(step.now, from);
            self.refresh_view(step);
        }
        let Some(peer) = self.site.membership.topology.peers.get_mut(from) else { return };
        if peer.reject(fields.clone(), hello.phase) {
            step.hook(HookEvent::ConfigMismatch { node: peer.member.clone(), fields });
            self.send_hello(step, from, false);
        }
    }

    /// Drops a message from an incarnation that is superseded, or that an operator has forgotten. If the message is a
    /// hello, replies with the reason. If the sender has forgotten this node too, the side without a majority accepts
    /// the rejection, since neither would otherwise learn why they stay apart.
    pub(super) fn reject_past_incarnation(&mut self, step: &mut Step<'_>, from: &Member, body: &HubMessage) {
        let HubMessage::Hello(hello) = body else { return };
        if hello.answer {
            self.send_hello(step, &from.node, false);
        }
        let has_majority = 2 * (self.site.membership.topology.peers.accepted().count() + 1)
            > self.site.membership.topology.peers.len() + 1;
        let gives_way = !has_majority && self.site.membership.presence.incarnations().is_forgotten(&from.node);
        if let Some(known) = hello.known.as_ref().filter(|_| gives_way) {
            self.receive_rejection(step, &from.node, known);
        }
    }

    /// Handles a member's report that this node's incarnation is superseded or forgotten.
    fn receive_rejection(&mut self, step: &mut Step<'_>, by: &NodeId, known: &WireLife) {
        if self.site.membership.presence.handle_rejection(step, &self.site.membership.topology, by, known) {
            self.withdraw_forgotten(step);
        }
    }

    /// Moves this node's stream to the position in a peer's hello, if the stream can continue there.
    fn align_stream(&mut self, step: &Step<'_>, from: &NodeId, hello: &Hello, delivery: Delivery) -> StreamState {
        let Some(channel) = self.site.membership.topology.peers.channel_mut(from) else { return StreamState::Broken };
        if channel.raced_with_hello(hello) && !self.placement.grants().has_exchanged_with(from) {
            // The peer sent such an answer as it accepted this node, so the peer takes all that follows on the link.
            let is_first_answer = !hello.answer && hello.told == (0, 0);
            let is_ordered = delivery == Delivery::Direct && channel.is_linked();
            return if is_first_answer && is_ordered { StreamState::Intact } else { StreamState::Resumable };
        }
        let has_dropped_this_node = hello.position.is_none() && channel.replace_mark(None).is_some();
        let state = if channel.resume(step.now, hello) { StreamState::Resumable } else { StreamState::Broken };
        if has_dropped_this_node {
            self.break_continuity(step, from);
            self.site.membership.presence.forget_lone_instances(&mut self.site.membership.topology.peers);
        }
        state
    }

    /// Sends a peer all that the peer may have dropped before it accepted this node.
    fn repair_stream(&mut self, step: &mut Step<'_>, to: &NodeId, hello: &Hello, state: StreamState) {
        match state {
            StreamState::Intact => return,
            StreamState::Resumable => {
                self.propagate_acks(to);
                self.site
                    .membership
                    .topology
                    .peers
                    .channel_mut(to)
                    .into_iter()
                    .for_each(|channel| channel.resend(step));
            }
            StreamState::Broken => {
                self.begin_stream(step, to, hello.position.map_or(0, |(epoch, _)| epoch));
                // The peer enters the view before its stream begins.
                self.site.sync.pulls_mut().note_gap(step.now, to);
            }
        }
        // Requests for a comparison travel outside the stream.
        self.site.sync.restart_comparison(to);
        self.site.sync.compare_with(to);
    }
}
