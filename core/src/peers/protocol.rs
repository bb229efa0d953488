//! The protocol version of a hub: the highest that all members of the view speak.
//!
//! Each member announces its highest version in its hellos, which also reach members that it has no link to. So the
//! hub's version rises as soon as the last node with an older version leaves the view, and falls again if such a node
//! joins.

use alloc::collections::BTreeMap;

use crate::hub::Hub;
use crate::id::NodeId;
use crate::protocol::Hello;
use crate::wire::version::{OLDEST, PROTOCOL};

/// The highest version that the sender of a hello speaks.
pub(super) fn announced(hello: &Hello) -> u16 {
    hello.terms.protocol.map_or(OLDEST, |version| version.max(OLDEST))
}

impl Hub {
    /// Limits a new hub to protocol versions up to `max_protocol`, which is clamped to
    /// [`VERSIONS`](crate::wire::VERSIONS).
    #[must_use]
    pub fn with_max_protocol(mut self, max_protocol: u16) -> Hub {
        self.options.max_protocol = max_protocol.clamp(OLDEST, PROTOCOL);
        self
    }

    /// The highest protocol version that this node speaks.
    #[must_use]
    pub fn max_protocol(&self) -> u16 {
        self.options.max_protocol
    }

    /// The protocol version that the hub uses: the highest that all members of the installed view speak.
    #[must_use]
    pub fn protocol(&self) -> u16 {
        topology!(self).protocol()
    }

    /// The highest protocol version of each member of the installed view, and of this node.
    #[must_use]
    pub fn protocols(&self) -> BTreeMap<NodeId, u16> {
        let nodes = self.view.members().keys().chain([&self.me.node]);
        nodes.map(|node| (node.clone(), topology!(self).protocol_of(node))).collect()
    }

    /// The nodes that the hub has had and no operator has forgotten. Those that are down may return with any release.
    pub fn remembered_nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.presence.incarnations.remembered()
    }

    /// The version to announce in a hello; `None` for version 2, whose hellos carry none.
    pub(super) fn protocol_for_hello(&self) -> Option<u16> {
        Some(self.max_protocol()).filter(|version| *version > 2)
    }
}
