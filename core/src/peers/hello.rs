//! Hellos: two members check that their hubs are compatible, and exchange their stream positions.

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
    /// Handles the report that a relay could not forward a message to `to`. That may have been a hello.
    pub(crate) fn relay_failed(&mut self, now: Time, to: &Member) {
        if let Some(peer) = self.peers.get_mut(&to.node).filter(|peer| peer.member == *to) {
            peer.hello_lost(now);
        }
    }

    pub(crate) fn send_hello(&mut self, step: &mut Step<'_>, to: &NodeId, answer: bool) {
        // Later changes go into a later batch, so that the peer can tell whether they have overtaken this hello.
        self.outbox.close();
        let (unsent, phase, is_fixed) = (self.outbox.batches(), self.greeting_phase(), self.has_fixed_settings());
        let Some(peer) = self.peers.get_mut(to) else { return };
        peer.hello_sent(step.now);
        peer.missed = false;
        // The hello acknowledges changes whose consequences may still be in the outbox, so the stream position that it
        // announces (`told`) includes the unsent batches.
        let (member, position, told) = (peer.member.clone(), peer.inb.position(), peer.position_after(unsent));
        let (config, terms) = self.settings.for_hello(peer.terms.as_ref(), is_fixed);
        let hello = Hello {
            config,
            terms: WireTerms { protocol: self.protocol_for_hello(), lone: self.lone_for_hello(), ..terms },
            phase,
            minted: self.part.pid_boot,
            position,
            told,
            answer,
            attributes: self.attributes.clone(),
            memory: self.wire_memory(step.now),
            known: self.part.incarnations.past(&member),
        };
        self.send(step, &member, HubMessage::Hello(hello.into()));
    }

    /// The phase for hellos and stream openings: `Joining` until this node may have started something. The change to
    /// `Ready` follows in the stream. Peers can thus tell that this node has started nothing without their knowledge,
    /// and may keep starting children in an incomplete view (rule H4 in `docs/placement.md`).
    pub(crate) fn greeting_phase(&self) -> Phase {
        match self.phase {
            Phase::Ready if self.part.acts_since.is_none() => Phase::Joining,
            phase => phase,
        }
    }

    pub(crate) fn hello(&mut self, step: &mut Step<'_>, from: &NodeId, hello: Hello, delivery: Delivery) {
        if let Some(known) = &hello.known {
            return self.handle_rejection(step, from, known);
        }
        let Some(peer) = self.peers.get_mut(from) else { return };
        peer.protocol = super::protocol::announced(&hello);
        // Rumors and relayed batches can overtake a direct hello. It may then be as stale as a relayed one.
        let is_overtaken = peer.inb.position().is_some_and(|position| position > hello.told);
        let delivery = if is_overtaken { Delivery::Relayed } else { delivery };
        if let Err(differing) = self.meet_settings(step, from, &hello, delivery) {
            return self.refuse(step, from, &hello, differing);
        }
        self.end_solitude();
        let Some(peer) = self.peers.get_mut(from) else { return };
        (peer.mismatch, peer.has_other_settings, peer.lone) = (None, false, hello.terms.lone);
        // A relayed hello may be stale, so the phase only advances. A member that became ready after it knew of this
        // node has announced that in its stream.
        peer.advance_phase(hello.phase, true);
        peer.minted = hello.minted;
        let incarnation = Incarnation { boot: peer.member.boot, mints: hello.minted, forgotten: false };
        self.part.incarnations.meet(from, incarnation);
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
        // The peer has dropped any pull request that arrived before it accepted this node, so ask again.
        self.replication.pulls.again(from);
        self.replication.pulls.want(from);
        if self.peers.get(from).is_some_and(|peer| self.has_my_rule(peer)) {
            self.remember(step, from, &hello.memory);
        }
        self.refuse_joiner(step, from);
        self.refresh_view(step);
    }

    /// Reports a joiner for which the quorum has no place, once. It stays out of the view.
    fn refuse_joiner(&mut self, step: &mut Step<'_>, from: &NodeId) {
        if self.peers.get(from).is_some_and(Peer::takes_part) && !self.quorum.has_room_for(from, 0) {
            self.report_refused(step, from);
        }
    }

    pub(crate) fn report_refused(&mut self, step: &mut Step<'_>, from: &NodeId) {
        let Some(peer) = self.peers.get_mut(from).filter(|peer| !peer.refused) else { return };
        peer.refused = true;
        let node = peer.member.clone();
        let names = u32::try_from(self.quorum.memory.taken()).unwrap_or(u32::MAX);
        self.hook(step, HookEvent::JoinerRefused { node, names });
    }

    /// Keeps a member with settings that cannot be reconciled out of the view, and reports the fields by a hook.
    fn refuse(&mut self, step: &mut Step<'_>, from: &NodeId, hello: &Hello, fields: Vec<Difference>) {
        if self.peers.get(from).is_some_and(Peer::is_accepted) {
            self.reset_peer(step.now, from);
            self.refresh_view(step);
        }
        let Some(peer) = self.peers.get_mut(from) else { return };
        peer.has_other_settings = hello.phase != Phase::Joining;
        if peer.mismatch.as_ref() == Some(&fields) {
            return;
        }
        peer.mismatch = Some(fields.clone());
        let node = peer.member.clone();
        self.hook(step, HookEvent::ConfigMismatch { node, fields });
        self.send_hello(step, from, false);
    }
}
