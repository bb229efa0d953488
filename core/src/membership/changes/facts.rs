//! The facts that the membership returns to the hub.

use alloc::vec::Vec;

use crate::hashing::Ring;
use crate::id::{Member, NodeId};
use crate::membership::peers::peer::Peer;
use crate::site::supervision::Supervisor;
use crate::step::Step;
use crate::step::outbox::Outbox;
use crate::sync::stream::Inbound;

/// How the members of a view differ from those of the previous view.
pub(crate) struct ViewChange {
    pub(crate) members_before: usize,
    pub(crate) was_complete: bool,
    pub(crate) was_locked: bool,
    /// The members that are gone without a leave.
    pub(crate) lost: Vec<NodeId>,
    /// The new members that have run children without this node.
    pub(crate) met: Vec<NodeId>,
    /// The other new members.
    pub(crate) joined: Vec<NodeId>,
}

/// A change of the membership that concerns other parts. `Hub::apply_fact` (`coordinator/facts.rs`) acts on each.
pub(crate) enum Fact {
    /// A peer will acknowledge no change after `acked_op`. `could_own` is whether the peer was ready and in the view.
    AcksEnded { node: NodeId, acked_op: u64, could_own: bool },
    /// A peer is ignored until its next hello. `inbound` was the peer's stream.
    PeerReset { member: Member, inbound: Inbound },
    /// A peer is down, has left, or has a later incarnation.
    PeerDropped(Peer),
    /// A view with other members, attributes or another pause is installed. `EpochBegan` follows.
    ViewInstalled { previous_ring: Ring, change: ViewChange },
    /// The grants of the previous epoch are void, and this node owes its claims and its mark.
    EpochBegan,
    /// This node may no longer serve.
    Locked,
    /// This node may serve again.
    Unlocked { in_complete_view: bool },
    /// Other nodes, or another number of nodes, now make a quorum.
    QuorumChanged,
    /// Rebalancing was paused or resumed.
    PauseToggled,
    /// This node has become ready.
    Joined,
    /// This node has begun to leave before it was ready.
    JoinAbandoned,
}

/// One change of the membership: where its effects and broadcasts go, and its facts so far.
pub(crate) struct Update<'u, 's> {
    pub(super) step: &'u mut Step<'s>,
    pub(super) outbox: &'u mut Outbox,
    /// A hello names the last instance that this node started alone.
    pub(super) supervisor: &'u Supervisor,
    facts: Vec<Fact>,
}

impl<'u, 's> Update<'u, 's> {
    pub(crate) fn new(step: &'u mut Step<'s>, outbox: &'u mut Outbox, supervisor: &'u Supervisor) -> Self {
        Self { step, outbox, supervisor, facts: Vec::new() }
    }

    pub(super) fn push_fact(&mut self, fact: Fact) {
        self.facts.push(fact);
    }

    /// The facts, in the order in which they came about.
    pub(crate) fn into_facts(self) -> Vec<Fact> {
        self.facts
    }
}
