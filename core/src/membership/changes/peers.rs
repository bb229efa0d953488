//! Greets, resets and drops one peer.

use crate::id::{Member, NodeId};
use crate::membership::{Fact, Membership, Update};
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{Hello, HubMessage, Phase, WireTerms};

impl Membership {
    /// Sends a hello. With `answer`, the peer is asked for a hello in return.
    pub(crate) fn send_hello(&mut self, update: &mut Update<'_, '_>, to: &NodeId, answer: bool) {
        // Close the current batch, so that later changes go into a later batch. The peer can then detect whether they
        // have overtaken this hello.
        update.outbox.close_batch();
        let Some(peer) = self.topology.peers.get_mut(to) else { return };
        peer.hello_sent(update.step.now);

        let member = peer.member.clone();
        let (position, stream_position) = peer.channel.hello_positions(update.outbox.batch_count());
        let (config, terms) = self.settings.for_hello(peer.settings.as_ref());

        let hello = Hello {
            config,
            terms: WireTerms {
                protocol: self.topology.max_protocol,
                lone: self.presence.last_lone_sequence(update.supervisor),
                ..terms
            },
            phase: self.presence.announced_phase(self.topology.phase),
            minted: self.presence.pid_boot(),
            position,
            told: stream_position,
            answer,
            attributes: self.topology.attributes.clone(),
            memory: self.quorum.wire_memory(update.step.now),
            known: self.presence.incarnations().newest_if_past(&member),
        };

        update.step.send(&member, HubMessage::Hello(hello.into()));
    }

    /// Removes a peer, and returns whether it was one. The caller refreshes the view.
    pub(super) fn drop_peer(&mut self, update: &mut Update<'_, '_>, member: &Member) -> bool {
        if self.topology.peers.of(member).is_none() {
            return false;
        }

        self.report_end_of_acks(update, &member.node);
        let Some(peer) = self.topology.peers.remove(&member.node) else { return false };
        self.presence.peer_dropped(self.topology.phase, &mut self.topology.peers, &peer);
        self.presence.count_crash(update.step.now, &self.quorum, &peer);
        update.push_fact(Fact::PeerDropped(peer));
        true
    }

    /// Ignores a peer until its next hello.
    pub(super) fn reset_peer(&mut self, update: &mut Update<'_, '_>, node: &NodeId) {
        self.report_end_of_acks(update, node);
        let Some(peer) = self.topology.peers.get_mut(node) else { return };
        let inbound = peer.reset(update.step.now);
        update.push_fact(Fact::PeerReset { member: peer.member.clone(), inbound });
        self.presence.forget_lone_instances(&mut self.topology.peers);
    }

    pub(super) fn report_refused(&mut self, step: &mut Step<'_>, from: &NodeId) {
        if let Some(peer) = self.topology.peers.get_mut(from) {
            peer.report_refused(step, self.quorum.places_taken());
        }
    }

    /// Records which peers have an open link. A hub that never learns this repeats its messages as if through relays.
    pub(crate) fn note_links(&mut self, has_link: impl Fn(&Member) -> bool) {
        for peer in self.topology.peers.values_mut() {
            peer.channel.set_linked(has_link(&peer.member));
        }
    }

    /// Handles the report that a relay could not forward a message to `to`. The message may have been a hello, so the
    /// next hello is sent sooner.
    pub(crate) fn relay_failed(&mut self, now: Time, to: &Member) {
        if let Some(peer) = self.topology.peers.of_mut(to) {
            peer.hello_lost(now);
        }
    }

    /// Reports how far a peer has acknowledged. `could_own` reads the installed view, so a displaced member is
    /// reported before the next view.
    pub(super) fn report_end_of_acks(&self, update: &mut Update<'_, '_>, node: &NodeId) {
        let Some(peer) = self.topology.peers.get(node) else { return };
        let could_own = peer.phase() == Some(Phase::Ready) && self.topology.view.has_member(&peer.member);
        update.push_fact(Fact::AcksEnded { node: node.clone(), acked_op: peer.acked_op(), could_own });
    }
}
