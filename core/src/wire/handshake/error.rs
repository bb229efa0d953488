//! Why a handshake failed. The reason is for the local log; the peer does not learn it.

use core::ops::RangeInclusive;

use smol_str::SmolStr;

use crate::id::{Addr, Boot, Member, NodeId};

/// Why a handshake failed. Send the [`refusal`](super::Handshake::refusal), if there is one, and close the stream.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HandshakeError {
    /// The peer uses another protocol.
    #[error("the other side does not speak this protocol: is another service listening there?")]
    Stranger,
    /// The nodes have no protocol version in common.
    #[error(
        "the other side speaks protocol versions {} to {}, this node {} to {}: upgrade the older one, by one version at a \
         time, or remove its max_protocol",
        theirs.start(), theirs.end(), ours.start(), ours.end()
    )]
    Version {
        /// The versions of this node.
        ours: RangeInclusive<u16>,
        /// The versions of the other side.
        theirs: RangeInclusive<u16>,
    },
    /// The peer belongs to another cluster.
    #[error("node `{node}` belongs to cluster `{theirs}`, this node to `{ours}`: give both the same cluster name")]
    Cluster {
        /// The name that the peer claims.
        node: NodeId,
        /// The cluster of this node.
        ours: SmolStr,
        /// The cluster of the other side.
        theirs: SmolStr,
    },
    /// The peer was built with different size limits, so one node would reject the other's messages.
    #[error("node `{node}` was built with other size limits: run the same build on both")]
    Limits {
        /// The name that the peer claims.
        node: NodeId,
    },
    /// The peer has none of this node's cookies (the cluster's shared secrets), or the handshake was altered in
    /// transit.
    #[error("node `{node}` does not know this cluster's cookie: give both nodes the same one")]
    Cookie {
        /// The name that the peer claims.
        node: NodeId,
    },
    /// The peer's certificate does not cover its name.
    #[error("node `{node}` has a certificate for another name or cluster: have one made for it")]
    Certificate {
        /// The name that the peer claims.
        node: NodeId,
    },
    /// The other side is this very node, in this incarnation.
    #[error("the other side is this node itself")]
    Myself,
    /// Another process uses this node's name.
    #[error("another process is called `{node}` too (boot {boot}): give each node of a cluster a name of its own")]
    SameName {
        /// The name that both processes use.
        node: NodeId,
        /// The other process's incarnation.
        boot: Boot,
    },
    /// An authenticated member reports that an older process holds this node's name.
    #[error(
        "the name `{}` belongs to another process, at {addr}: give this node another name, or stop that process first",
        holder.node
    )]
    NameTaken {
        /// The process that holds the name.
        holder: Member,
        /// The address of the process that holds the name.
        addr: Addr,
        /// The reporting member, which may be the holder.
        by: Member,
    },
    /// The other side sent this node's own message back to it.
    #[error("the other side echoes this node's handshake: check the address and any proxy in between")]
    Reflected,
    /// The peer rejected the handshake. The reason is only in the peer's log.
    #[error(
        "the other side refused this node: the cluster name, the cookie or the certificate is not the right one, its log says which"
    )]
    Refused,
    /// A message is malformed or out of order.
    #[error("the other side sent an invalid handshake: {0}")]
    Malformed(&'static str),
    /// The handshake has already ended.
    #[error("the handshake has already ended")]
    Over,
}

crate::debug_as_sentence!(HandshakeError);

impl HandshakeError {
    /// Whether the cause is a difference in the two nodes' settings.
    #[must_use]
    pub fn is_setting(&self) -> bool {
        use HandshakeError::{Certificate, Cluster, Cookie, Limits, NameTaken, SameName, Version};

        matches!(
            self,
            Version { .. }
                | Cluster { .. }
                | Limits { .. }
                | Cookie { .. }
                | Certificate { .. }
                | SameName { .. }
                | NameTaken { .. }
        )
    }
}
