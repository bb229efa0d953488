//! Hello messages, with which two members check that their hubs are compatible, and exchange their positions in each
//! other's streams of changes.

use alloc::vec::Vec;

use crate::hook::HookEvent;
use crate::hub::{Delivery, Hub, Step};
use crate::id::{Member, NodeId};
use crate::peers::incarnations::Incarnation;
use crate::peers::peer::Peer;
use crate::protocol::{Hello, HubMessage, Phase, WireTerms};
use crate::settings::Difference;
use crate::time::Time;

impl Hub {
    /// Handles the report that a relay could not forward a message to `to`. The message may have been a hello, so the
    /// next hello is sent sooner.
    pub(crate) fn relay_failed(&mut self, now: Time, to: &Member) {
        if let Some(peer) = self.peers.get_mut(&to.node).filter(|peer| peer.member == *to) {
            peer.hello_lost(now);
        }
    }

    pub(crate) fn send_hello(&mut self, step: &mut Step<'_>, to: &NodeId, answer: bool) {
        // Close the current batch, so that later changes go into a later batch. The peer can then detect whether they
        // have overtaken this hello.
        self.outbox.close();
        let (unsent, phase, is_fixed) = (self.outbox.batches(), self.greeting_phase(), self.has_fixed_settings());
        let Some(peer) = self.peers.get_mut(to) else { return };
        peer.hello_sent(step.now);
        peer.missed = false;
        // The hello acknowledges the peer's changes, and this node's reactions to them may still be in the outbox. So
        // the stream position that the hello announces (`told`) includes the unsent batches.
        let (member, position, told) = (peer.member.clone(), peer.inb.position(), peer.position_after(unsent));
        let (config, terms) = self.settings.for_hello(peer.terms.as_ref(), is_fixed);
        let hello = Hello {
            config,
            terms: WireTerms { protocol: self.protocol_for_hello(), lone: self.lone_for_hello(), ..terms },
            phase,
            minted: self.presence.pid_boot,
            position,
            told,
            answer,
            attributes: self.attributes.clone(),
            memory: self.quorum.wire_memory(step.now),
            known: self.presence.incarnations.past(&member),
        };
        step.send(&member, HubMessage::Hello(hello.into()));
    }

    /// The phase to announce in hellos and at the start of a stream: `Joining` until this node may have started a
    /// child. The change to `Ready` follows in the stream. Peers thus know that this node has started nothing without
    /// their knowledge, so they may keep starting children before all members have confirmed the view (rule H4 in
    /// `docs/placement.md`).
    pub(crate) fn greeting_phase(&self) -> Phase {
        match self.phase {
            Phase::Ready if self.presence.acts_since.is_none() => Phase::Joining,
            phase => phase,
        }
    }

    pub(crate) fn hello(&mut self, step: &mut Step<'_>, from: &NodeId, hello: Hello, delivery: Delivery) {
        if let Some(known) = &hello.known {
            return self.handle_rejection(step, from, known);
        }
        let Some(peer) = self.peers.get_mut(from) else { return };
        peer.protocol = super::protocol::announced(&hello);
        // Batches that are gossiped or relayed can overtake a direct hello. Such a hello may be stale, so treat it like
        // a relayed hello.
        let is_overtaken = peer.inb.position().is_some_and(|position| position > hello.told);
        let delivery = if is_overtaken { Delivery::Relayed } else { delivery };
        if let Err(differing) = self.meet_settings(step, from, &hello, delivery) {
            return self.refuse(step, from, &hello, differing);
        }
        self.end_solitude();
        let Some(peer) = self.peers.get_mut(from) else { return };
        peer.lone = hello.terms.lone;
        // A relayed hello may be stale, so never move the peer's phase backwards. If the peer became ready after it
        // learned of this node, it has announced that in its stream of changes.
        peer.advance_phase(hello.phase, true);
        peer.minted = hello.minted;
        let incarnation = Incarnation { boot: peer.member.boot, mints: hello.minted, forgotten: false };
        self.presence.incarnations.meet(from, incarnation);
        match delivery {
            // A direct hello's attributes apply regardless of their version: a forged relayed hello may have used the
            // highest version.
            Delivery::Direct => peer.attributes = hello.attributes,
            Delivery::Relayed => {
                peer.update_attributes(hello.attributes);
            }
        }
        if hello.position.is_none() && peer.inb.installed.take().is_some() {
            // The peer had accepted this node, and has dropped it since.
            self.doubt_view(step, from);
            self.forget_lone_instances();
        }
        let Some(peer) = self.peers.get_mut(from) else { return };
        let resumed = match (&mut peer.out, hello.position) {
            (Some(out), Some((epoch, expected))) => out.resume(epoch, expected, hello.told, step.now),
            _ => false,
        };
        if hello.answer {
            self.send_hello(step, from, false);
        }
        if resumed {
            self.settle_acks(from);
            self.resend(step, from);
        } else {
            self.begin_epoch(step, from, hello.position.map_or(0, |(epoch, _)| epoch));
        }
        // The peer has dropped any request for a registry comparison (pull) that arrived before it accepted this node,
        // so ask again.
        self.sync.pulls.again(from);
        self.sync.pulls.want(from);
        if self.peers.get(from).is_some_and(|peer| self.has_my_rule(peer)) {
            self.remember(step, from, &hello.memory);
        }
        self.refuse_joiner(step, from);
        self.refresh_view(step);
    }

    /// Reports, once, a joining node that would exceed the number of node names that the quorum allows. That node stays
    /// out of the view.
    fn refuse_joiner(&mut self, step: &mut Step<'_>, from: &NodeId) {
        if self.peers.get(from).is_some_and(Peer::takes_part) && !self.quorum.has_place_for(from, 0) {
            self.report_refused(step, from);
        }
    }

    pub(crate) fn report_refused(&mut self, step: &mut Step<'_>, from: &NodeId) {
        let Some(peer) = self.peers.get_mut(from).filter(|peer| !peer.refused) else { return };
        peer.refused = true;
        let node = peer.member.clone();
        let names = u32::try_from(self.quorum.places_taken()).unwrap_or(u32::MAX);
        step.hook(HookEvent::JoinerRefused { node, names });
    }

    /// Keeps a member with settings that cannot be reconciled out of the view, and reports the fields by a hook.
    fn refuse(&mut self, step: &mut Step<'_>, from: &NodeId, hello: &Hello, fields: Vec<Difference>) {
        if self.peers.get(from).is_some_and(Peer::is_accepted) {
            self.reset_peer(step.now, from);
            self.refresh_view(step);
        }
        let Some(peer) = self.peers.get_mut(from) else { return };
        if peer.reject(fields.clone(), hello.phase) {
            step.hook(HookEvent::ConfigMismatch { node: peer.member.clone(), fields });
            self.send_hello(step, from, false);
        }
    }
}
