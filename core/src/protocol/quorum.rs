//! The parts of messages that quorums need.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::id::NodeId;
use crate::wire::bounded;

/// A member's statement that it has installed a view, and that all its claims precede this in its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Mark {
    /// The view's hash.
    pub view: u64,
    /// The epoch under which it is installed: a view that the members come back to has another.
    pub number: u64,
    /// The highest ballot of tokens that it has recorded.
    pub ballot: u64,
}

/// Whether a member counts towards a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Standing {
    /// It counts.
    Counted,
    /// It does not: leases that an earlier incarnation granted may still last.
    Waiting,
    /// Those leases have expired, but it does not count until it has recovered its memory.
    Waited,
}

/// What a member knows of the cluster for its quorum. Of two the larger holds, field by field; `size` only within one
/// epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Known {
    /// How often an operator has reset the cluster's size.
    pub epoch: u32,
    /// The size that the cluster is known to have had.
    pub size: u32,
    /// The lineage of its tokens.
    pub lineage: u32,
    /// The highest ballot of tokens.
    pub ballot: u64,
}

/// A member that was lost.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireLoss {
    /// Its name.
    pub node: NodeId,
    /// How long ago, in microseconds.
    pub ago: u64,
}

/// What a member remembers of the cluster for its quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireMemory {
    /// In brief.
    pub known: Known,
    /// The names that were members in that epoch.
    #[serde(with = "bounded::list")]
    pub names: Vec<NodeId>,
    /// The members that were lost recently, where that counts.
    #[serde(with = "bounded::list")]
    pub losses: Vec<WireLoss>,
}
