//! A node's report on itself: the facts that its peers cannot see.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use process_hub_core::id::{ChildId, HubId};

/// The condition of a node. Returned by [`NodeHandle::checkup`](crate::NodeHandle::checkup). Counts begin with the
/// node's start.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Checkup {
    /// The node's wall clock.
    pub clock: SystemTime,
    /// When peers accept the node's certificate. `None` if its transport has none.
    pub certificate: Option<Range<SystemTime>>,
    /// Whether the node has an address to join.
    pub joins: bool,
    /// Whether the node accepts a previous cookie too.
    pub has_previous_cookie: bool,
    /// Whether the node saves its hubs.
    pub has_data_dir: bool,
    /// How often the node has stood still for a second or more.
    pub stalls: u64,
    /// The longest of these stalls.
    pub longest_stall: Duration,
    /// The node's hubs, sorted by name.
    pub hubs: Vec<HubCheckup>,
}

/// The condition of one hub on one node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HubCheckup {
    /// The hub's name.
    pub id: HubId,
    /// How often the hub has lost its quorum here.
    pub locks: u64,
    /// How many states of children with handover this node has dropped.
    pub lost_states: u64,
    /// The instances that this node has ended because their child served on another node too. Replicas do not count.
    pub duplicates: u64,
    /// The declared children of the whole hub that have run nowhere for about ten seconds. Zero while the hub is locked.
    pub down_children: usize,
    /// One of these children.
    pub down_child: Option<ChildId>,
    /// For how long a change has waited to be saved.
    pub unsaved: Duration,
    /// A warning with its remedy, if the hub remembers so many nodes that it nears a limit.
    pub crowded: Option<String>,
}
