//! Traits for custom strategies.
//!
//! A strategy must be a pure function of its arguments: every node calls it repeatedly, and all must get the same
//! result. Nodes compare strategies by name and version, so raise the version when the results change.
//!
//! A strategy must not panic. If it does, the crate `process-hub` catches and logs the panic, and uses the fallback
//! documented on the method. The core alone does not catch panics.

use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use crate::config::{Migration, Model, Signal};
use crate::id::{Member, NodeId};
use crate::spec::{ChildSpec, Labels};

/// A member that can own children.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Candidate {
    /// Its name.
    pub node: NodeId,
    /// Its share of the children, relative to other members. The normal weight is 1. A distribution is never offered a
    /// member of weight 0.
    pub weight: u32,
    /// Its labels.
    pub labels: Labels,
}

/// A custom distribution strategy: chooses the nodes that own a child.
pub trait Distribute: Send + Sync {
    /// Its name. Nodes compare strategies by name and version.
    fn name(&self) -> &str;

    /// Its version. Default 1.
    fn version(&self) -> u32 {
        1
    }

    /// Chooses a child's owners from `members`, which are sorted by name. The first `copies` entries of the result are
    /// used, and the first of them is the primary owner. Duplicates, non-members and nodes without a required label are
    /// skipped. If no entry remains, or if this method panics, the child waits for an owner.
    fn owners(&self, child: &ChildSpec, members: &[Candidate], copies: usize) -> Vec<NodeId>;
}

/// A custom redundancy strategy: how many copies of a child run, and which of them serve.
pub trait Replicate: Send + Sync {
    /// Its name. Nodes compare strategies by name and version.
    fn name(&self) -> &str;

    /// Its version. Default 1.
    fn version(&self) -> u32 {
        1
    }

    /// The number of copies to run, given how many members can own children. The result is clamped to between 1 and
    /// `members`. If this method panics, one copy runs.
    fn copies(&self, members: usize) -> usize;

    /// Which copies serve. Default all.
    fn model(&self) -> Model {
        Model::ActiveActive
    }

    /// Which copies are notified of their role (active or passive) when they start. Default none.
    fn signal(&self) -> Signal {
        Signal::None
    }
}

/// A custom partition strategy: decides whether one side of a partition may serve.
pub trait Tolerate: Send + Sync {
    /// Its name. Nodes compare strategies by name and version.
    fn name(&self) -> &str;

    /// Its version. Default 1.
    fn version(&self) -> u32 {
        1
    }

    /// Whether the part of the cluster with these members may serve. `lost` lists members that vanished without leaving
    /// and have not returned. Both are sorted by name. After a panic the part does not serve.
    ///
    /// Under a custom rule, nodes do not need leases (time-limited permissions to serve) from each other. Two parts may
    /// therefore both serve until they notice the partition.
    fn holds(&self, members: &[Member], lost: &[Member]) -> bool;
}

/// A custom synchronization strategy: chooses how changes reach the other members.
///
/// A node sends each batch of changes to some members, which forward it. The first sender later resends the batch to
/// members that missed it, and members periodically compare and repair their registries (anti-entropy). A strategy can
/// therefore delay changes but not lose them.
pub trait Synchronize: Send + Sync {
    /// Its name. Nodes compare strategies by name and version.
    fn name(&self) -> &str;

    /// Its version. Default 1.
    fn version(&self) -> u32 {
        1
    }

    /// How often members compare and repair their registries (anti-entropy). Must be constant and above zero. Default
    /// 15 s.
    fn sync_interval(&self) -> Duration {
        Duration::from_secs(15)
    }

    /// Chooses the members to which this node, `teller`, sends a change. `open` lists the members not known to have the
    /// change, sorted by name. `change` is a number that differs for each change that a node makes. Duplicates and
    /// nodes outside `open` are skipped. If this method panics, the node sends to no member.
    fn recipients(&self, teller: &Candidate, change: u64, open: &[Candidate]) -> Vec<NodeId>;
}

/// A custom migration strategy: chooses how each child moves.
pub trait Migrate: Send + Sync {
    /// Its name. Nodes compare strategies by name and version.
    fn name(&self) -> &str;

    /// Its version. Default 1.
    fn version(&self) -> u32 {
        1
    }

    /// How this child moves: `ColdSwap` or `HotSwap`, with any options. Any other result, or a panic, means cold swap
    /// without handover. A zero timeout counts as one millisecond. Handover is ignored if several copies run.
    fn way(&self, child: &ChildSpec) -> Migration;
}

macro_rules! known_by_name {
    ($strategy:ident) => {
        impl fmt::Debug for dyn $strategy {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{} v{}", self.name(), self.version())
            }
        }

        impl PartialEq for dyn $strategy {
            fn eq(&self, other: &Self) -> bool {
                (self.name(), self.version()) == (other.name(), other.version())
            }
        }

        impl Eq for dyn $strategy {}

        impl Hash for dyn $strategy {
            fn hash<H: Hasher>(&self, state: &mut H) {
                (self.name(), self.version()).hash(state);
            }
        }
    };
}

known_by_name!(Distribute);
known_by_name!(Replicate);
known_by_name!(Migrate);
known_by_name!(Tolerate);
known_by_name!(Synchronize);
