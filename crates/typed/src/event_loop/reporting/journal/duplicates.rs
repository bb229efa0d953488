//! Detects and logs children that have served on two nodes at once. A node can detect this only once it learns of the
//! other instance.

use process_hub_core::Hub;
use process_hub_core::config::Redundancy;
use process_hub_core::driver::StopReason;
use process_hub_core::id::{ChildId, HubId, NodeId};

/// The duplicates that have ended since the last log line.
#[derive(Debug, Default)]
pub(super) struct Duplicates {
    count: u64,
    /// The last duplicated child, and the node of its surviving instance.
    last: Option<(ChildId, NodeId)>,
}

/// If the local instance of `child` that is being stopped is a duplicate, returns the other node on which the child has
/// served at the same time. `counter` is the counter of the local instance's fencing token.
pub(super) fn other_host(hub: &Hub, child: &ChildId, why: StopReason, counter: u64) -> Option<NodeId> {
    let config = hub.config();
    let highest = match why {
        // Replicas serve side by side on purpose.
        _ if config.redundancy != Redundancy::Singularity => return None,
        StopReason::Superseded => u64::MAX,
        // Hot swap migration stops a duplicate with the reason `Moved` too. After a real move the other instance would
        // have a higher token counter. Skip this test under a quorum with leases: there a duplicate ends when its hub
        // loses the quorum, and counters may restart.
        StopReason::Moved if !config.partition.is_leased() => counter,
        _ => return None,
    };

    let others = hub.registry().lookup(child)?.placements;
    others
        .into_iter()
        .find(|other| other.token.counter <= highest)
        .map(|other| other.pid.node)
}

impl Duplicates {
    pub(super) fn record_end(&mut self, child: &ChildId, other: NodeId) {
        self.count += 1;
        self.last = Some((child.clone(), other));
    }

    pub(super) fn log(&mut self, hub: &HubId) {
        let Self { count, last: Some((id, also_on)) } = std::mem::take(self) else { return };
        crate::log::warn!(
            %hub,
            children = count,
            %id,
            %also_on,
            "children have run twice, as in a partition or a stall, and their instances here end; a quorum prevents that"
        );
    }
}
