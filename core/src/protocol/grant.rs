//! Grants: the orders that a child's home, the member that decides its placement, sends to other members.

use serde::{Deserialize, Serialize};

use super::{RowState, WireDot};
use crate::driver::StopReason;
use crate::id::{ChildId, NodeId};
use crate::spec::Role;

/// A grant, or its withdrawal. It travels in the home's stream to all members, and only `to` obeys it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireGrant {
    /// The child.
    pub id: ChildId,
    /// The id of the child's start. If the child was declared more than once, it is the start that the home considers
    /// the winner.
    pub dot: WireDot,
    /// The member that must carry out the grant.
    pub to: NodeId,
    /// The hash and the epoch of the view in which the grant is valid.
    pub view: (u64, u64),
    /// Increases with each of the sender's grants. It reveals duplicates, since under gossip a batch can be applied
    /// twice.
    pub number: u64,
    /// The highest token that the home has seen.
    pub token: u64,
    /// The child's instance on `to` (that member's claim) as the home saw it, if any. The grant expires when that claim
    /// changes.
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
    /// The sequence of its instance.
    pub sequence: u64,
    /// The instance's lifecycle state.
    pub state: RowState,
    /// Its role.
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
    /// Send the state to this standby, named by node and sequence, and let it serve.
    HandOver(NodeId, u64),
    /// Send the kept state to this serving instance, named by node and sequence, which merges it.
    Merge(NodeId, u64),
    /// Make the local copy active.
    Promote,
    /// Make the local copy passive.
    Demote,
}
