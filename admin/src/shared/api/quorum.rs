//! The JSON that describes a hub's quorum.

use process_hub_core::steering::Plan;
use serde::{Deserialize, Serialize};

/// The nodes on which a hub's quorum depends, as the queried node sees them.
#[derive(Debug, Serialize, Deserialize)]
pub struct QuorumRow {
    /// How many nodes make a quorum.
    pub needed: u32,
    /// How many more nodes may fail. If negative, that many are lacking.
    pub margin: i64,
    /// The nodes that count and stay.
    pub counting: Vec<String>,
    /// The nodes that count until they have left.
    pub leaving: Vec<String>,
    /// The nodes that are up but do not count yet.
    pub waiting: Vec<String>,
    /// The names that the quorum's size includes, but whose nodes are not connected.
    pub absent: Vec<String>,
}

/// Why a hub is locked, and how to end that.
#[derive(Debug, Serialize, Deserialize)]
pub struct LockRow {
    pub cause: String,
    pub message: String,
    pub hint: String,
}

/// The response to `POST /v1/hubs/{hub}/plan`.
#[derive(Debug, Serialize, Deserialize)]
pub struct PlanRow {
    #[serde(flatten)]
    pub plan: Plan,
    /// For a leave under a quorum: how many more nodes could fail afterwards. If negative, the leave ends the quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub margin: Option<i64>,
    /// For a leave under a quorum: the quorum as it is now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum: Option<QuorumRow>,
}
