//! The parts of messages that quorums need.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::id::NodeId;
use crate::wire::bounded;

/// A member's statement that it has installed a view, and that it has reported all its instances earlier in its stream
/// of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Mark {
    /// The view's hash.
    pub view: u64,
    /// A hash of only the names and incarnations in the view; 0 if it is unknown.
    pub roster: u64,
    /// The epoch under which the view is installed. If the same members form a view again later, it has a new epoch.
    pub number: u64,
    /// The highest ballot that the member has recorded. A ballot is the part of a fencing token that grows with each
    /// view that a quorum confirms.
    pub ballot: u64,
}

impl Mark {
    /// Stands for a mark that its sender holds back. It matches no view, since epochs start at 1. A receiver needs some
    /// mark in a stream to notice later that the sender has dropped it (rule H4 in `docs/internals/placement.md`).
    pub(crate) const HELD: Self = Self { view: 0, roster: 0, number: 0, ballot: 0 };
}

/// Whether a member counts towards a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Standing {
    /// The member counts.
    Counted,
    /// The member does not count, because leases that its earlier incarnation granted may still be valid.
    Waiting,
    /// Leases from its earlier incarnation have expired, but the member counts only once it has recovered the quorum
    /// state ([`WireMemory`]) that it lost in the restart.
    Waited,
}

/// A member's quorum state. Merging two keeps the larger value of each field, except that `size` is compared only
/// within one epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Known {
    /// Increases whenever the cluster's size may fall: with an operator's reset, a change of the partition strategy, or
    /// the removal of nodes from the quorum.
    pub epoch: u32,
    /// The largest known cluster size in this epoch.
    pub size: u32,
    /// The most significant part of the hub's fencing tokens: see [`Token::lineage`](crate::id::Token::lineage).
    pub lineage: u32,
    /// The highest known ballot, the part of a fencing token that grows with each confirmed view: see [`Mark::ballot`].
    pub ballot: u64,
}

/// A member that was recently lost from the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireLoss {
    /// Its name.
    pub node: NodeId,
    /// How long ago the member was lost, in microseconds.
    pub ago: u64,
}

/// A member's quorum memory: the cluster's size, member names and recent losses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireMemory {
    /// The cluster size, with its epoch and the state of fencing tokens.
    pub known: Known,
    /// The node names that have been members in the epoch of `known`.
    #[serde(with = "bounded::list")]
    pub names: Vec<NodeId>,
    /// The members that were lost recently, if the partition strategy tracks losses.
    #[serde(with = "bounded::list")]
    pub losses: Vec<WireLoss>,
}
