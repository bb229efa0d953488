//! Hello messages, with which two members check that their hubs are compatible, and exchange their positions in each
//! other's streams of changes.

use crate::membership::peers::Presence;
use crate::membership::peers::incarnations::Incarnation;
use crate::membership::peers::peer::Peer;
use crate::site::supervision::Supervisor;
use crate::step::Delivery;
use crate::wire::protocol::{Hello, Phase};
use crate::wire::version::OLDEST;

impl Peer {
    /// Records the protocol version in a hello. Returns the delivery as which to treat the hello.
    pub(crate) fn hello_arrived(&mut self, hello: &Hello, delivery: Delivery) -> Delivery {
        self.protocol = Some(hello.terms.protocol.max(OLDEST));
        self.hello_sent_at = None;

        // Batches that are gossiped or relayed can overtake a direct hello. Such a hello may be stale, so treat it like
        // a relayed hello.
        let is_overtaken = self.channel.inbound().position().is_some_and(|position| position > hello.told);
        if is_overtaken { Delivery::Relayed } else { delivery }
    }
}

impl Presence {
    /// The phase to announce in hellos and at the start of a stream: `Joining` until this node may have started a
    /// child. The change to `Ready` follows in the stream. Peers thus know that this node has started nothing without
    /// their knowledge, so they may keep starting children before all members have confirmed the view (rule H4 in
    /// `docs/internals/placement.md`).
    pub(crate) fn announced_phase(&self, phase: Phase) -> Phase {
        match phase {
            Phase::Ready if self.acts_since.is_none() => Phase::Joining,
            phase => phase,
        }
    }

    /// Accepts a peer whose hello shows compatible settings.
    pub(crate) fn accept(&mut self, supervisor: &Supervisor, peer: &mut Peer, hello: &Hello, delivery: Delivery) {
        self.note_peer_met(supervisor);
        peer.last_lone_sequence = hello.terms.lone;

        // A relayed hello may be stale, so never move the peer's phase backwards. If the peer became ready after it
        // learned of this node, it has announced that in its stream of changes.
        peer.advance_phase(hello.phase, true);
        peer.pid_boot = hello.minted;

        let incarnation = Incarnation { boot: peer.member.boot, start_boot: hello.minted, forgotten: false };
        self.incarnations.record(&peer.member.node, incarnation);

        match delivery {
            // A direct hello's attributes apply regardless of their version: a forged relayed hello may have used the
            // highest version.
            Delivery::Direct => peer.attributes = hello.attributes.clone(),
            Delivery::Relayed => {
                peer.update_attributes(hello.attributes.clone());
            }
        }
    }
}
