//! The JSON of what still runs on a draining node, and the rule for when that node is drained.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What all hubs still have on one node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RemainingRow {
    pub hubs: BTreeMap<String, HubRemainingRow>,
    /// The instances that have not ended. Unlike a hub's counts, this includes those whose successors serve already.
    pub instances: u64,
}

/// What one hub still has on one node. This is also the response to `GET /v1/hubs/{hub}/drain`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HubRemainingRow {
    pub children: usize,
    pub shards: usize,
    /// The running attempts of activities.
    pub attempts: usize,
    /// The first children that a drain does not move.
    pub staying: Vec<StayingRow>,
    /// How many such children were found.
    pub staying_total: usize,
}

/// A child that a drain does not move.
#[derive(Debug, Serialize, Deserialize)]
pub struct StayingRow {
    pub id: String,
    pub reason: String,
}

impl RemainingRow {
    /// The reasons why the node cannot be switched off. The node is drained if there are none.
    #[must_use]
    pub fn reasons(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        for (hub, left) in &self.hubs {
            let counts = [
                (left.children, "child", "children"),
                (left.shards, "shard", "shards"),
                (left.attempts, "running activity", "running activities"),
            ];
            let present = counts.into_iter().filter(|(count, ..)| *count > 0);
            let parts = present.map(|(count, one, many)| format!("{count} {}", if count == 1 { one } else { many }));
            let parts = Vec::from_iter(parts);
            if !parts.is_empty() {
                reasons.push(format!("hub {hub} still has {} there", parts.join(" and ")));
            }

            for StayingRow { id, reason } in &left.staying {
                reasons.push(format!("{id} stays, because {reason}"));
            }
        }

        if reasons.is_empty() && self.instances > 0 {
            reasons.push("instances are still stopping there".to_owned());
        }
        reasons
    }
}
