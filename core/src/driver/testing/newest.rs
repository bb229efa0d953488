//! S9: within one view, what a node shows of a member's row never goes back to an older instance; and how large it takes the
//! cluster to be shrinks only where somebody says so.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::Node;
use crate::driver::{Input, Packet, Request};
use crate::id::{Boot, ChildId, HubId, NodeId};
use crate::protocol::{HubMessage, Message};

/// Checks that a node's registry never goes back to an older instance of an honest member.
#[derive(Debug, Default)]
pub struct Newest {
    /// The nodes that nobody else has spoken for. Whoever lies may take back what he has said of himself.
    honest: BTreeSet<NodeId>,
    views: BTreeMap<HubId, u64>,
    rows: BTreeMap<(HubId, ChildId, NodeId), (Boot, u64)>,
    sizes: BTreeMap<HubId, u32>,
}

/// In whose name a message is, besides that of whoever sends it.
fn speaks_for(message: &Message) -> Vec<&NodeId> {
    let (origin, body) = match message {
        Message::Hub { body, .. } | Message::Relay { body, .. } => (None, body),
        Message::Relayed { origin, body, .. } => (Some(&origin.node), body),
        _ => return Vec::new(),
    };
    let rumor = match body {
        HubMessage::Rumor { origin, .. } => Some(&origin.node),
        _ => None,
    };
    origin.into_iter().chain(rumor).collect()
}

impl Newest {
    /// That node says nothing but what is so.
    pub fn trust(&mut self, node: &NodeId) {
        self.honest.insert(node.clone());
    }

    /// A member that may lie has sent this message.
    pub fn distrust(&mut self, message: &Packet) {
        for node in speaks_for(&message.0) {
            self.honest.remove(node);
        }
    }

    /// A node has handled an input.
    pub fn look(&mut self, node: &Node, may_shrink: bool) {
        for hub in node.hubs() {
            let (id, view) = (&hub.config().id, hub.view_hash());
            let before = self.sizes.insert(id.clone(), hub.cluster_size()).unwrap_or_default();
            assert!(may_shrink || before <= hub.cluster_size(), "{before} nodes, now {} (S9)", hub.cluster_size());
            if self.views.insert(id.clone(), view) != Some(view) {
                self.rows.retain(|(of, _, _), _| of != id);
            }
            for (child, lookup) in hub.registry().iter() {
                for pid in lookup.placements.into_iter().map(|placement| placement.pid) {
                    if self.honest.contains(&pid.node) {
                        let instance = (pid.boot, pid.sequence);
                        let before = self.rows.insert((id.clone(), child.clone(), pid.node.clone()), instance);
                        assert!(
                            before.is_none_or(|before| before <= instance),
                            "{pid} of {child} after {before:?} (S9)"
                        );
                    }
                }
            }
        }
    }

    /// Whether an input may say that the cluster is smaller than it was.
    pub fn can_shrink(input: &Input) -> bool {
        match input {
            Input::Message { .. } | Input::Frame { .. } => true,
            Input::Request { request, .. } => !matches!(request, Request::Start { .. } | Request::Stop { .. }),
            _ => false,
        }
    }
}
