//! This node among its peers.

use alloc::collections::BTreeMap;

use super::Peers;
use super::peer::Peer;
use crate::id::{Member, NodeId};
use crate::membership::view::View;
use crate::step::Step;
use crate::wire::protocol::{Attributes, HubMessage, Phase};
use crate::wire::version::OLDEST;

/// This node, its peers and the installed view. Only the membership changes these.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Topology {
    pub(crate) me: Member,
    pub(crate) phase: Phase,
    pub(crate) attributes: Attributes,
    pub(crate) max_protocol: u16,
    pub(crate) peers: Peers,
    pub(crate) view: View,
}

impl Topology {
    /// The other members of the view, which excludes peers that were not admitted.
    pub(crate) fn view_peers(&self) -> impl Iterator<Item = &Peer> {
        self.peers
            .values()
            .filter(|peer| peer.takes_part() && self.view.has_member(&peer.member))
    }

    /// Whether every other member of the view has acknowledged operation `op`.
    pub(crate) fn is_acked_by_all(&self, op: u64) -> bool {
        self.view_peers().all(|peer| peer.acked_op() >= op)
    }

    /// Whether this member is up, and its link has room.
    pub(crate) fn can_call(&self, to: &Member) -> bool {
        self.peers.of(to).is_some_and(|peer| !peer.channel.is_congested())
    }

    /// Sends a message to every peer whose hello was accepted, through the link's priority queue.
    pub(crate) fn send_to_all(&self, step: &mut Step<'_>, body: &HubMessage) {
        for peer in self.peers.accepted() {
            step.send_priority(&peer.member, body.clone());
        }
    }

    /// Whether this node takes part in the hub, or did before it began to leave.
    pub(crate) fn has_taken_part(&self) -> bool {
        self.phase == Phase::Ready || self.attributes.seniority > 0
    }

    /// The highest protocol version that a node is known to speak. Until its hello arrives, the oldest is assumed.
    pub(crate) fn protocol_of(&self, node: &NodeId) -> u16 {
        if *node == self.me.node {
            return self.max_protocol;
        }
        self.peers.get(node).and_then(|peer| peer.protocol).unwrap_or(OLDEST)
    }

    /// The highest protocol version that all members of the view speak.
    pub(crate) fn protocol(&self) -> u16 {
        self.view
            .members()
            .keys()
            .map(|node| self.protocol_of(node))
            .fold(self.max_protocol, u16::min)
    }

    /// See [`Hub::protocols`](crate::Hub::protocols).
    pub(crate) fn protocols(&self) -> BTreeMap<NodeId, u16> {
        let nodes = self.view.members().keys().chain([&self.me.node]);
        nodes.map(|node| (node.clone(), self.protocol_of(node))).collect()
    }
}
