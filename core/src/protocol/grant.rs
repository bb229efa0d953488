//! What the home of a child tells one member to do with it.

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
    /// The start that the home takes for the winner.
    pub dot: WireDot,
    /// The member that is to obey.
    pub to: NodeId,
    /// The hash and the epoch of the view in which it holds.
    pub view: (u64, u64),
    /// Grows with each grant of the sender: under gossip a batch can be applied twice.
    pub number: u64,
    /// The highest token that the home has seen.
    pub token: u64,
    /// The member's claim as the home saw it. The grant is over once the claim is another.
    pub claim: Option<Stamp>,
    /// What to do; `None` withdraws the last grant for this child.
    pub act: Option<Act>,
}

impl WireGrant {
    /// Bytes of the names of nodes in it.
    pub(crate) fn names_len(&self) -> usize {
        match &self.act {
            Some(Act::HandOver(node, _) | Act::Merge(node, _)) => self.to.as_str().len() + node.as_str().len(),
            _ => self.to.as_str().len(),
        }
    }
}

/// A claim at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// The sequence of its instance.
    pub sequence: u64,
    /// What the instance is doing.
    pub state: RowState,
    /// Its role.
    pub role: Role,
}

/// What a grant asks for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Act {
    /// Start an instance that serves, with the state that this member has kept, if any.
    Run,
    /// Start an instance that serves beside one that ends for it: hot swap without handover.
    Replace,
    /// Start an instance that waits for the state of its predecessor.
    StandBy {
        /// The predecessor has ended, and its node keeps the state.
        inherits: bool,
    },
    /// Stop waiting: the predecessor is gone.
    Serve,
    /// End the instance, or drop the state that it left.
    End(StopReason),
    /// Take a snapshot, end the instance, and keep the snapshot.
    Keep {
        /// Another copy serves: this one ends even if it gives no snapshot.
        yields: bool,
    },
    /// Send the state to this standby, named by node and sequence, and let it serve.
    HandOver(NodeId, u64),
    /// Send the state that is kept to this instance, which serves and merges it.
    Merge(NodeId, u64),
    /// Be the active copy.
    Promote,
    /// Be a passive copy.
    Demote,
}
