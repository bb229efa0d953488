//! Grants: the orders that a child's home, the member that decides its placement, sends to other members.

use serde::{Deserialize, Serialize};

use super::{RowState, WireDot};
use crate::driver::StopReason;
use crate::id::{ChildId, NodeId};
use crate::spec::Role;

/// A grant (an order from the member that decides a child's placement), or its withdrawal. It travels in that member's
/// stream of changes to all members, but only `to` obeys it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireGrant {
    /// The child.
    pub id: ChildId,
    /// The id of the child's start. If the child was declared more than once, this is the start that the grant's sender
    /// considers the winner.
    pub dot: WireDot,
    /// The member that must carry out the grant.
    pub to: NodeId,
    /// The hash and the epoch of the view in which the grant is valid.
    pub view: (u64, u64),
    /// Increases with each of the sender's grants. The receiver uses it to detect duplicates, since under gossip a
    /// batch of changes can be applied twice.
    pub number: u64,
    /// The highest fencing token counter that the sender has seen.
    pub token: u64,
    /// The state of the child's instance on `to`, if there is one, as the sender saw it. The grant expires when that
    /// state changes.
    pub claim: Option<Stamp>,
    /// The action to carry out; `None` withdraws the last grant for this child.
    pub act: Option<Act>,
}

impl WireGrant {
    /// The total length of the node names in this grant, in bytes.
    pub(crate) fn names_len(&self) -> usize {
        match &self.act {
            Some(Act::HandOver(node, _) | Act::Merge(node, _)) => self.to.as_str().len() + node.as_str().len(),
            _ => self.to.as_str().len(),
        }
    }
}

/// The state of a member's instance of a child (its claim on the child) at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// The instance's sequence number on its node.
    pub sequence: u64,
    /// The instance's lifecycle state.
    pub state: RowState,
    /// The instance's role: active or passive.
    pub role: Role,
}

/// The action that a grant orders.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Act {
    /// Start an instance that serves, with the state that this member has kept, if any.
    Run,
    /// Start a serving instance while its predecessor still runs: hot swap without handover.
    Replace,
    /// Start an instance that waits for the state of its predecessor.
    StandBy {
        /// The predecessor has ended, and its node keeps the state.
        inherits: bool,
    },
    /// Make the standby serve without waiting for a state, because its predecessor is gone.
    Serve,
    /// End the instance, or drop the state that it left.
    End(StopReason),
    /// Take a snapshot, end the instance, and keep the snapshot.
    Keep {
        /// True if another copy already serves, so this copy ends even if its snapshot fails.
        yields: bool,
    },
    /// Send the child's state to the standby instance with this node and sequence number, and let the standby serve.
    HandOver(NodeId, u64),
    /// Send the kept state to the serving instance with this node and sequence number, which merges it into its own
    /// state.
    Merge(NodeId, u64),
    /// Make the local copy active.
    Promote,
    /// Make the local copy passive.
    Demote,
    /// Take a leaving member's state as a deposit, without running user code. A standby on this member gives way.
    Hold,
}
