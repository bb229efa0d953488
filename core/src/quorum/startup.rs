//! Keeps a new hub locked, and this node joining, until [`HubOptions::startup_nodes`] nodes are up.
//!
//! The minimum is a latch: it applies from the opening of the hub until it is met once. A peer that has joined shows
//! that the hub is not new, and so meets any minimum. Members therefore need not agree on the number.
//!
//! [`HubOptions::startup_nodes`]: crate::config::HubOptions::startup_nodes

use super::Quorum;
use super::margin::Lock;
use crate::membership::peers::Peers;
use crate::membership::peers::peer::Peer;
use crate::wire::protocol::Phase;

/// How many nodes wait to begin the hub, including this one.
fn joining_count(peers: &Peers) -> u32 {
    let others = peers.values().filter(|peer| peer.phase() == Some(Phase::Joining)).count();
    u32::try_from(others + 1).unwrap_or(u32::MAX)
}

impl Quorum {
    /// Sets the minimum, before the hub's first step. This node alone meets a minimum of 1.
    pub(crate) fn set_startup_minimum(&mut self, nodes: u32) {
        if nodes > 1 {
            self.startup_nodes = Some(nodes);
            self.locked = true;
        }
    }

    pub(crate) fn awaits_startup(&self) -> bool {
        self.startup_nodes.is_some()
    }

    /// Drops the minimum for good if it is met. Returns whether it did.
    pub(crate) fn end_startup(&mut self, peers: &Peers) -> bool {
        let is_met = |needed: &mut u32| joining_count(peers) >= *needed || peers.values().any(Peer::has_declared_set);
        self.startup_nodes.take_if(is_met).is_some()
    }

    pub(super) fn startup_lock(&self, peers: &Peers) -> Option<Lock> {
        self.startup_nodes
            .map(|needed| Lock::Startup { needed, up: joining_count(peers) })
    }
}
