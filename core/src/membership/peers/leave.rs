//! Leaving a hub. A leaving node owns no children, and its instances end once the other members know that.

use crate::membership::peers::peer::Peer;
use crate::membership::peers::{Peers, Presence, Topology};
use crate::quorum::Quorum;
use crate::registry::Registry;
use crate::step::outbox::Outbox;
use crate::wire::protocol::Phase;

impl Presence {
    pub(crate) fn lingers(&self) -> bool {
        self.lingers
    }

    pub(crate) fn set_lingering(&mut self, lingers: bool) {
        self.lingers = lingers;
    }

    /// Returns whether this node may begin to leave now.
    pub(crate) fn begin_leave(&mut self, topology: &Topology, quorum: &Quorum, outbox: &Outbox) -> bool {
        // Defer the leave while a joining node needs the list of children from this node. This node stays ready
        // meanwhile, and its children move like any others.
        self.leave_deferred =
            topology.phase == Phase::Ready && self.is_needed_by_joiner(&topology.peers, quorum, outbox);
        if self.leave_deferred {
            reached!(LeaveDeferred);
            return false;
        }

        self.searches_until = None;
        true
    }

    /// Whether a leave was deferred, and no joiner needs this node any more.
    pub(crate) fn may_resume_leave(&self, peers: &Peers, quorum: &Quorum, outbox: &Outbox) -> bool {
        self.leave_deferred && !self.is_needed_by_joiner(peers, quorum, outbox)
    }

    /// Whether this node has a list of children for which its leave should wait. A node that has never joined has one
    /// only from a disk, and an obstacle that kept this node from joining may keep the other nodes waiting for ever.
    pub(crate) fn has_registry_to_share(&self, registry: &Registry) -> bool {
        self.has_joined() || (self.founding_obstacle.is_none() && !registry.is_blank())
    }

    /// Whether a joining node needs the hub's list of children, and no other ready member can send it. The phase alone
    /// does not show that: a node that waits for a quorum stays `Joining` even when it has the list.
    pub(crate) fn is_needed_by_joiner(&self, peers: &Peers, quorum: &Quorum, outbox: &Outbox) -> bool {
        let has_all = |peer: &Peer| quorum.is_locked() && peer.was_in_sync && peer.acked_op() >= outbox.op();
        let learns = |peer: &Peer| peer.phase() == Some(Phase::Joining) && !has_all(peer);
        peers.values().any(learns) && !peers.values().any(|peer| peer.phase() == Some(Phase::Ready))
    }

    /// Whether all other members of the view are leaving too. If so, no child can still start and then need a rollback.
    pub(crate) fn all_view_peers_leave(&self, topology: &Topology) -> bool {
        !self.lost_peer_while_leaving && topology.view_peers().all(|peer| peer.phase() == Some(Phase::Leaving))
    }

    /// Whether all other members are leaving too, so that none remains to confirm a view or take over a child's saved
    /// state.
    pub(crate) fn all_peers_leave(&self, peers: &Peers) -> bool {
        !self.lost_peer_while_leaving && peers.values().all(|peer| peer.phase() == Some(Phase::Leaving))
    }
}
