//! The entries of batches and listings: starts, stops, pins and rows.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::HealRank;
use crate::id::{ChildId, NodeId};
use crate::spec::{ChildSpec, Role};
use crate::wire::bounded;

/// The unique id (dot) of one start of a child: the member that issued the start, and that member's counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WireDot {
    /// The member that issued the start, as an index into the enclosing message's `origins`.
    pub origin: u16,
    /// The start's number among all starts that this member issued.
    pub counter: u64,
}

/// One start of a child, with its spec.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireEntry {
    /// The id of the start.
    pub dot: WireDot,
    /// The spec that the start declared.
    #[serde(with = "bounded::spec")]
    pub spec: Arc<ChildSpec>,
}

/// Whether rebalancing is paused in the whole hub. In a conflict, every node keeps the greater value, compared field by
/// field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pause {
    /// Each change increments the version of the value that it replaces.
    pub version: u64,
    /// The node that wrote this value.
    pub by: NodeId,
    /// Whether rebalancing is paused: running copies stay on their nodes even if they now belong elsewhere.
    pub paused: bool,
}

/// A pin: the nodes to which the caller, the load balancer or an operator has assigned a start, first owner first.
///
/// In a conflict, every node keeps the greater value, compared field by field. A pin is removed together with its
/// start.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Assignment {
    /// 0 if the pin was made with the start. Each change increments the version of the pin that it replaces.
    pub version: u64,
    /// The node that wrote this pin.
    pub by: NodeId,
    /// The assigned nodes. Placement skips those that cannot own children in the current view. An empty list stands for
    /// a removed pin: it outranks the earlier pins, and leaves all copies to the distribution.
    #[serde(with = "bounded::list")]
    pub nodes: Vec<NodeId>,
    /// Whether the pin was written under a distribution that replaces absent nodes. Under the guided distribution,
    /// where callers choose the nodes, such a pin does not count as a caller's choice.
    pub is_preference: bool,
}

impl Assignment {
    /// The approximate size of this pin in a message, in bytes.
    pub(crate) fn size(&self) -> usize {
        let names = self.nodes.iter().map(|node| node.as_str().len() + 1);
        names.sum::<usize>() + self.by.as_str().len() + 12
    }
}

/// An assignment, with the start that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireAssign {
    /// The child.
    pub id: ChildId,
    /// The id of the start.
    pub dot: WireDot,
    /// The nodes to which the start is pinned.
    pub assignment: Assignment,
}

/// One stop of a child. It removes the starts that the stopping node knew of.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireStop {
    /// The child.
    pub id: ChildId,
    /// The ids of the starts to remove.
    #[serde(with = "bounded::list")]
    pub dots: Vec<WireDot>,
}

/// The lifecycle state of one of the sender's instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RowState {
    /// The instance is not up yet. This state is broadcast only when other members must know that the sender is
    /// starting the child.
    Starting,
    /// The instance serves.
    Running,
    /// The instance was asked to stop.
    Stopping,
    /// The instance is up but handles no messages: it waits for its predecessor's state.
    Standby,
    /// The instance has ended, and its state is kept for its successor.
    Kept,
}

/// A registry row: one instance of a child on the sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireRow {
    /// The child.
    pub id: ChildId,
    /// The id of the start that this instance runs.
    pub dot: WireDot,
    /// The instance's sequence number on the sender.
    pub sequence: u64,
    /// The lineage (the most significant part) of the instance's fencing token.
    pub lineage: u32,
    /// The counter of the instance's fencing token; 0 while the instance waits for the end of a back-off.
    pub token: u64,
    /// The instance's role: active or passive.
    pub role: Role,
    /// The instance's lifecycle state.
    pub state: RowState,
    /// The copy's rank in a heal, if it has rivals.
    pub rank: Option<HealRank>,
    /// Whether the row stands for a deposit, or for its holder.
    pub is_deposit: bool,
    /// Whether the instance is the restart of a child that exited on its own.
    pub is_restart: bool,
}

/// A removed registry row: an instance on the sender that no longer exists.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireGone {
    /// The child.
    pub id: ChildId,
    /// The instance's sequence number on the sender.
    pub sequence: u64,
}

/// A start that failed on the sender, which owns the child.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireFailure {
    /// The child.
    pub id: ChildId,
    /// The id of the start.
    pub dot: WireDot,
    /// The reason for the failure.
    pub reason: SmolStr,
}

/// A child whose start may kill its node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireSuspect {
    /// The child.
    pub id: ChildId,
    /// How many nodes were lost while they started the child.
    pub losses: u8,
    /// The time until the next try.
    pub wait: core::time::Duration,
}
