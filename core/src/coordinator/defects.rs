//! The state of the deliberate defects ([`Sabotage`]), and the defects that change only a table. Tests switch defects on
//! to show that the checks catch them.

use alloc::collections::BTreeMap;

use crate::coordinator::Hub;
use crate::id::{Member, NodeId};
use crate::node::Node;
use crate::registry::{Dot, Key};
use crate::util::sabotage::Sabotage;
use crate::wire::protocol::HubMessage;

/// State that some of the deliberate defects need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Defects {
    /// For `RetractInsteadOfFilter`: how far each lost member's stream of changes had been received.
    pub(super) lost_stream_positions: BTreeMap<Member, crate::sync::stream::Inbound>,
    /// For `AcceptOldBoot`: each member's last batch of rows, which is replayed after the member restarts.
    pub(super) batches_to_replay:
        BTreeMap<crate::id::NodeId, (crate::id::Boot, alloc::sync::Arc<crate::wire::protocol::Batch>)>,
    pub(super) leaked_messages: alloc::vec::Vec<HubMessage>,
    /// Consecutive anti-entropy rounds during which the hub was settled.
    pub(super) settled_rounds: u32,
}

impl Node {
    /// Whether a deliberate defect is switched on in any of this node's hubs.
    pub(crate) fn is_sabotaged(&self, by: Sabotage) -> bool {
        self.hubs().any(|hub| hub.is_sabotaged(by))
    }
}

impl Hub {
    pub(crate) fn is_sabotaged(&self, by: Sabotage) -> bool {
        self.site.config().is_sabotaged(by)
    }

    /// Injects `RetractInsteadOfFilter`: resumes the stream of a member that has returned, without its former rows.
    pub(super) fn resume_retracted(&mut self, node: &NodeId) {
        let Some(peer) = self.site.membership.peers_mut().get_mut(node) else { return };
        let Some(inbound) = self.defects.lost_stream_positions.remove(&peer.member) else { return };

        let host = self.site.registry.add_host(peer.member.clone(), peer.member.boot);
        peer.channel.skip_listing(inbound, host);
    }

    /// Injects `StopUnseen`: when the start with the id `dot` is removed, also removes all other starts of the same
    /// child.
    pub(super) fn inject_stop_unseen(&mut self, key: &Key, dot: Dot) {
        let starts = self.site.registry.record(key).map_or(&[][..], |record| record.starts());
        let others: alloc::vec::Vec<Dot> = starts.iter().map(|start| start.dot).filter(|other| *other != dot).collect();
        for other in others {
            self.site.registry.remove(key, other);
        }
    }

    /// Injects `CountBrokenOff`: when a member is lost during a registry comparison, counts all child starts that it
    /// has seen as seen here too, as if the comparison had finished.
    pub(super) fn inject_count_broken_off(&mut self, node: &NodeId) {
        if let Some(round) = self.site.sync.pulls().comparison_with(node)
            && let Some(seen) = &round.context
        {
            self.site.registry.join_context(seen);
        }
    }
}
