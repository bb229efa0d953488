//! The protocol version of a hub: the highest that all members of the view speak.
//!
//! Each member names its highest in its hellos, which also reach members that it has no link to. So the version rises
//! with the first view that lacks the last older node, and falls with the first view that has one again.

use alloc::collections::BTreeMap;

use smol_str::{SmolStr, ToSmolStr};

use crate::hub::Hub;
use crate::id::NodeId;
use crate::message::Hello;
use crate::wire::version::{PREVIOUS, PROTOCOL};

/// The field of a hello that names the sender's highest version. Version 2 has none, and ignores it.
const FIELD: &str = "protocol";

/// The highest version that the sender of a hello speaks.
pub(super) fn announced(hello: &Hello) -> u16 {
    let field = hello.fields.iter().rfind(|(name, _)| name == FIELD);
    field.and_then(|(_, version)| version.parse().ok()).map_or(PREVIOUS, |version: u16| version.max(PREVIOUS))
}

impl Hub {
    /// Makes a new hub use no protocol version above this one, which is clamped to [`VERSIONS`](crate::wire::VERSIONS).
    #[must_use]
    pub fn with_max_protocol(mut self, max_protocol: u16) -> Hub {
        self.part.max_protocol = max_protocol.clamp(PREVIOUS, PROTOCOL);
        self
    }

    /// The highest protocol version that this node speaks.
    #[must_use]
    pub fn max_protocol(&self) -> u16 {
        self.part.max_protocol
    }

    /// The protocol version that the hub uses: the highest that all members of the installed view speak.
    #[must_use]
    pub fn protocol(&self) -> u16 {
        self.view.members().keys().map(|node| self.protocol_of(node)).fold(self.max_protocol(), u16::min)
    }

    /// The highest protocol version of each member of the installed view, and of this node.
    #[must_use]
    pub fn protocols(&self) -> BTreeMap<NodeId, u16> {
        let nodes = self.view.members().keys().chain([&self.me.node]);
        nodes.map(|node| (node.clone(), self.protocol_of(node))).collect()
    }

    /// The highest version that a node is known to speak: the oldest until its hello has come.
    pub(crate) fn protocol_of(&self, node: &NodeId) -> u16 {
        if *node == self.me.node {
            return self.max_protocol();
        }
        self.peers.get(node).map_or(PREVIOUS, |peer| peer.protocol)
    }

    /// Adds this node's highest version to a hello.
    pub(super) fn with_protocol(&self, mut hello: Hello) -> Hello {
        if self.max_protocol() > 2 {
            hello.fields.push((SmolStr::new_static(FIELD), self.max_protocol().to_smolstr()));
        }
        hello
    }
}
