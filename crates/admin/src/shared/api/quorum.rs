//! The JSON that describes a hub's quorum.

use process_hub_core::steering::Plan;
use serde::{Deserialize, Serialize};

/// The nodes on which a hub's quorum depends, as the queried node sees them.
#[derive(Debug, Serialize, Deserialize)]
pub struct QuorumRow {
    /// How many nodes make a quorum.
    pub needed: u32,
    /// How many more nodes may fail before the quorum is lost. A negative value is the number of nodes missing for a
    /// quorum.
    pub margin: i64,
    /// The nodes that count towards the quorum and are not leaving.
    pub counting: Vec<String>,
    /// The nodes that are leaving. They count towards the quorum until they have left.
    pub leaving: Vec<String>,
    /// The nodes that are up but do not count towards the quorum yet, because they have just started.
    pub waiting: Vec<String>,
    /// The nodes that are included when the quorum's size is calculated, but are not connected.
    pub absent: Vec<String>,
}

/// Why a hub is locked (has stopped serving for lack of a quorum), and how to unlock it.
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
    /// If the plan is for a node to leave a hub that has a quorum: how many more nodes could fail afterwards. If
    /// negative, the hub would lose its quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub margin: Option<i64>,
    /// If the plan is for a node to leave a hub that has a quorum: the current state of that quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum: Option<QuorumRow>,
}
