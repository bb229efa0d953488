//! A node that starts alone may have failed to find its cluster. The children that it starts may then duplicate
//! children that already run there, so the cluster's copies must win when the two meet (`docs/internals/ALGORITHM.md`, "A node
//! that began alone").

use crate::config::HubConfig;
use crate::id::{Boot, NodeId};
use crate::membership::peers::{Peers, Presence};
use crate::registry::{Dot, Row};
use crate::site::supervision::Supervisor;
use crate::time::Time;

/// The lowest counter in the id of a child start that a node accepts before it has met another node. Ordinary counters,
/// which begin at 1, never get this high.
const FIRST_LONE_COUNTER: u64 = Dot::COUNTER_END / 2;

/// Whether this node has met another node in the hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PeerContact {
    /// The node has been alone since it opened the hub at this time.
    AloneSince(Time),
    /// The node has met another. `last_lone_sequence` identifies the last instance that it started before then.
    Met { last_lone_sequence: u64 },
}

/// The counter for the id of a child start that a node accepts while it is alone, `millis` after its boot. If `boot`
/// comes from the wall clock (milliseconds, shifted by 20 bits), the counter follows that clock too. So if two lone
/// nodes start the same child, the earlier start wins.
fn lone_counter(boot: Boot, millis: u128) -> u64 {
    let elapsed = u64::try_from(millis << 4).unwrap_or(u64::MAX).min(FIRST_LONE_COUNTER / 4);
    FIRST_LONE_COUNTER + (boot.min(Boot::MAX).0 >> 16) + elapsed
}

impl Presence {
    /// The counter above which this node numbers its starts, if it has met no other node.
    pub(crate) fn lone_counter(&self, now: Time) -> Option<u64> {
        let PeerContact::AloneSince(opened) = self.peer_contact else { return None };
        Some(lone_counter(self.pid_boot, now.since(opened).as_millis()))
    }

    /// Records that this node has accepted another's hello.
    pub(super) fn note_peer_met(&mut self, supervisor: &Supervisor) {
        if let PeerContact::AloneSince(_) = self.peer_contact {
            self.peer_contact = PeerContact::Met { last_lone_sequence: supervisor.last_sequence() };
        }
    }

    /// The sequence number of the last instance that this node started before it met another node, as announced in its
    /// hellos; 0 if there is none.
    pub(crate) fn last_lone_sequence(&self, supervisor: &Supervisor) -> u64 {
        match self.peer_contact {
            PeerContact::AloneSince(_) => supervisor.last_sequence(),
            PeerContact::Met { last_lone_sequence: lone } => lone,
        }
    }

    /// Forgets which instances were started before their node had met another. Called when this node and a member lose
    /// each other: later duplicates come from one taking over the other's children, and the original instances on a
    /// cluster's first node must not lose to such duplicates.
    pub(crate) fn forget_lone_instances(&mut self, peers: &mut Peers) {
        if let PeerContact::Met { last_lone_sequence: lone } = &mut self.peer_contact {
            *lone = 0;
        }
        for peer in peers.values_mut() {
            peer.last_lone_sequence = 0;
        }
    }

    /// The boot of `node`, if it started the instance that `row` describes before it had met another node. Always
    /// `None` with leases, where fencing tokens show which instance is the later one.
    pub(crate) fn started_alone(
        &self,
        config: &HubConfig,
        peers: &Peers,
        supervisor: &Supervisor,
        node: &NodeId,
        row: &Row,
    ) -> Option<Boot> {
        let (lone, boot) = match peers.get(node) {
            Some(peer) => (peer.last_lone_sequence, peer.pid_boot),
            None => (self.last_lone_sequence(supervisor), self.pid_boot),
        };
        (lone > 0 && row.sequence <= lone && !config.partition.is_leased()).then_some(boot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lone_counters_follow_the_wall_clock() {
        let boot = |millis: u64| Boot((1_800_000_000_000 + millis) << 20);
        assert!(lone_counter(boot(0), 5_000) < lone_counter(boot(4_000), 1_001));
        assert!(lone_counter(boot(0), 5_000) > lone_counter(boot(4_000), 999));
        assert!(lone_counter(Boot(u64::MAX), u128::from(u64::MAX)) <= Dot::COUNTER_END - (1 << 45));
    }
}
