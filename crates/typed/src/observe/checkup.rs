//! A node's report on itself: the facts that its peers cannot see.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use process_hub_core::id::{Addr, ChildId, HubId, NodeId};
use serde::{Deserialize, Serialize};

/// The condition of a node. Returned by [`NodeHandle::checkup`](crate::NodeHandle::checkup). All counts are totals
/// since the node started.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Checkup {
    /// The node's wall clock.
    pub clock: SystemTime,
    /// The period in which peers accept the node's certificate. `None` if the node's transport has no certificate.
    pub certificate: Option<Range<SystemTime>>,
    /// Whether the node is configured with at least one address at which to join a cluster.
    pub joins: bool,
    /// The addresses at which the node joins a cluster, as configured.
    pub join_addresses: Vec<Addr>,
    /// An address that has accepted a connection from this node in the last 20 s, and has sent nothing.
    pub silent_address: Option<Addr>,
    /// Whether the node also accepts the previous cookie (the cluster's secret), as it does while the secret is being
    /// rotated.
    pub has_previous_cookie: bool,
    /// Whether the node accepts a cookie that is short enough to be guessed.
    pub has_weak_cookie: bool,
    /// Whether the node has storage, such as a data directory, in which it saves its hubs.
    pub has_data_dir: bool,
    /// How many times the node has stalled for a second or more, for example because its process was suspended or its
    /// thread was blocked.
    pub stalls: u64,
    /// The duration of the node's longest stall.
    pub longest_stall: Duration,
    /// The node's hubs, sorted by name.
    pub hubs: Vec<HubCheckup>,
}

/// The condition of one instance.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct InstanceCheckup {
    /// Whether the child's `start` has yet to return.
    pub starting: bool,
    /// The time since the node first saw the running callback. `None` if no callback runs.
    pub callback_seconds: Option<u32>,
    /// Whether that callback is old enough for a finding.
    pub hangs: bool,
    /// How many messages are queued.
    pub mailbox: usize,
}

/// The condition of one hub on one node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HubCheckup {
    /// The hub's name.
    pub id: HubId,
    /// How many times the hub has lost its quorum on this node.
    pub locks: u64,
    /// How many times this node has had to drop a child's state that should have been handed over.
    pub lost_states: u64,
    /// How many instances this node has stopped because the same child was also serving on another node. Configured
    /// replicas do not count.
    pub duplicates: u64,
    /// How many children of the whole hub should be running, but have run nowhere for about ten seconds. Zero while the
    /// hub is locked (has no quorum).
    pub down_children: usize,
    /// One of the children counted in `down_children`, as an example.
    pub down_child: Option<ChildId>,
    /// How long the hub's oldest unsaved change has been waiting to be saved.
    pub unsaved: Duration,
    /// A warning that includes a remedy, if the number of nodes that the hub remembers is close to a limit.
    pub crowded: Option<String>,
    /// The number of forgotten node names, if a new node can be ready before it has fetched them all.
    pub many_forgotten: Option<usize>,
    /// The protocol version of each node that the hub remembers, or 0 if the node is down.
    pub(crate) protocols: BTreeMap<NodeId, u16>,
}

impl HubCheckup {
    /// The nodes that are not known to speak `protocol`: members that announce an older one, and nodes that are down
    /// and have not been forgotten.
    pub fn nodes_below(&self, protocol: u16) -> impl Iterator<Item = &NodeId> {
        self.protocols
            .iter()
            .filter(move |(_, version)| **version < protocol)
            .map(|(node, _)| node)
    }
}
