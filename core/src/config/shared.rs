//! What nodes must agree on to share a hub. All else may differ, for as long as it takes to change it node by node.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use smol_str::SmolStr;

use super::{Distribution, HubConfig, LoadBalancer, Migration, Partition, Redundancy, Signal, Synchronization};

impl HubConfig {
    /// What two nodes must agree on to share the hub, by the names of the fields, with values as text: where children run, how many
    /// copies, how they move, how changes spread, and who serves during a partition. Of a strategy's options only those are in
    /// the text that decide this.
    ///
    /// Under a quorum with leases, a node that takes over children relies on the timeouts of the node that had them. So these are
    /// shared there, and nowhere else.
    #[must_use]
    pub fn shared_fields(&self) -> Vec<(SmolStr, SmolStr)> {
        let field = |name: &str, value: String| (SmolStr::new(name), SmolStr::new(value));
        let mut shared = alloc::vec![
            field("distribution", self.distribution.shared().to_string()),
            field("redundancy", self.redundancy.shared().to_string()),
            field("migration", self.migration.shared().to_string()),
            field("synchronization", self.synchronization.shared().to_string()),
            field("partition", self.partition.shared().to_string()),
        ];
        if self.partition.is_leased() {
            shared.extend([
                field("lease", format!("{:?}", self.lease)),
                field("stop_timeout", format!("{:?}", self.stop_timeout)),
                field("pause_bound", format!("{:?}", self.pause_bound)),
                field("clock_drift_ppm", self.clock_drift_ppm.to_string()),
            ]);
        }
        shared
    }
}

/// Each strategy with its nodes' own options at their defaults, which a text leaves out.
impl Distribution {
    /// Each node tells its load as often as it likes, and the one that leads scores by its own options.
    fn shared(&self) -> Self {
        match self {
            Distribution::CentralizedLoadBalancer(_) => Distribution::CentralizedLoadBalancer(LoadBalancer::default()),
            other => other.clone(),
        }
    }
}

impl Redundancy {
    /// A node tells its own copies their roles, or not.
    fn shared(&self) -> Self {
        match self {
            Redundancy::Replication { factor, model, .. } => {
                Redundancy::Replication { factor: *factor, model: *model, signal: Signal::default() }
            }
            other => other.clone(),
        }
    }
}

impl Migration {
    /// Both ends of a move have their own timeouts: when one gives up, it notifies the other.
    fn shared(&self) -> Self {
        let usual = match self {
            Migration::ColdSwap { .. } => Migration::cold_swap(),
            Migration::HotSwap { .. } => Migration::hot_swap(),
            other => return other.clone(),
        };
        if self.hands_over() { usual.with_handover() } else { usual }
    }
}

impl Synchronization {
    /// A node compares, and tells others, as often and as widely as it likes.
    fn shared(&self) -> Self {
        match self {
            Synchronization::PubSub { .. } => Synchronization::default(),
            Synchronization::Gossip { .. } => Synchronization::gossip(),
            other @ Synchronization::Custom(_) => other.clone(),
        }
    }
}

impl Partition {
    /// Nodes send the age of a loss, so each can forget it after its own time.
    fn shared(&self) -> Self {
        match self {
            Partition::DynamicQuorum { quorum_size, .. } => {
                Partition::DynamicQuorum { quorum_size: *quorum_size, threshold_time: Partition::THRESHOLD_TIME }
            }
            other => other.clone(),
        }
    }
}
