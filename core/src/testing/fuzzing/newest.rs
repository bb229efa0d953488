//! Checks invariant NEWEST of `simtests/README.md`: while a hub's view is unchanged, the registry never reverts to an
//! older instance of a child on the same member. Also checks that the cluster size on which leases rest shrinks only
//! because of a message or an operator's request.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::panic::AssertUnwindSafe;

use crate::config::Partition;
use crate::driver::{Input, Packet, Request};
use crate::id::{Boot, ChildId, HubId, NodeId};
use crate::wire::protocol::{HubMessage, Message};
use crate::{Hub, Node};

/// Checks that a node's registry never reverts to an older instance of a child on an honest member (one whose messages
/// the test does not forge).
#[derive(Debug, Default)]
pub struct Newest {
    /// The nodes in whose name no message was forged. Only their rows are checked, since a forged message may retract a
    /// row.
    unforged_nodes: BTreeSet<NodeId>,
    views: BTreeMap<HubId, u64>,
    rows: BTreeMap<(HubId, ChildId, NodeId), (Boot, u64)>,
    /// Each hub's partition rule, and the cluster size under that rule. A custom rule is only compared, never run.
    cluster_sizes: AssertUnwindSafe<BTreeMap<HubId, (Partition, u32)>>,
}

/// The nodes that a relayed or gossiped message names as its original sender.
fn claimed_origins(message: &Message) -> Vec<&NodeId> {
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
    /// Marks a node as honest, so that the registry's records of its instances are checked.
    pub fn trust(&mut self, node: &NodeId) {
        self.unforged_nodes.insert(node.clone());
    }

    /// Records a message from an untrusted member. The message may be forged, so the nodes that it names as its
    /// original sender are no longer checked.
    pub fn distrust(&mut self, message: &Packet) {
        for node in claimed_origins(&message.0) {
            self.unforged_nodes.remove(node);
        }
    }

    /// Checks the invariant after `node` has handled an input. `may_shrink` comes from [`Newest::can_shrink`].
    pub fn look(&mut self, node: &Node, may_shrink: bool) {
        for hub in node.hubs() {
            let id = &hub.config().id;
            let view = hub.view_hash();
            self.check_cluster_size(hub, may_shrink);
            if self.views.insert(id.clone(), view) != Some(view) {
                self.rows.retain(|(of, _, _), _| of != id);
            }

            for (child, lookup) in hub.registry().iter() {
                for pid in lookup.placements.into_iter().map(|placement| placement.pid) {
                    if self.unforged_nodes.contains(&pid.node) {
                        let instance = (pid.boot, pid.sequence);
                        let before = self.rows.insert((id.clone(), child.clone(), pid.node.clone()), instance);
                        assert!(
                            before.is_none_or(|before| before <= instance),
                            "{pid} of {child} after {before:?} (NEWEST)"
                        );
                    }
                }
            }
        }
    }

    /// A size that fell by itself could give two sides of a partition a lease each. A rule without leases computes
    /// nothing from the size, and drops a forgotten node with any later view. A new rule begins with its own size.
    fn check_cluster_size(&mut self, hub: &Hub, may_shrink: bool) {
        let rule = &hub.config().partition;
        let size = hub.cluster_size();
        let before = self.cluster_sizes.insert(hub.config().id.clone(), (rule.clone(), size));
        if let Some((_, before)) = before.filter(|(earlier, _)| earlier == rule && hub.epoch().is_some()) {
            assert!(
                may_shrink || before <= size,
                "under {rule}, the cluster size falls from {before} to {size} without a message or an operator (SIZE)"
            );
        }
    }

    /// Whether this input may legitimately reduce the known cluster size.
    pub fn can_shrink(input: &Input) -> bool {
        match input {
            Input::Message { .. } | Input::Frame { .. } => true,
            Input::Request { request, .. } => !matches!(request, Request::Start { .. } | Request::Stop { .. }),
            _ => false,
        }
    }
}
