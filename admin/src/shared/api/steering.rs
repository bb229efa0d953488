//! The JSON of steering: where children run, and why.

use std::collections::BTreeMap;

use process_hub_core::request::Status;
use process_hub_core::spec::Role;
use serde::{Deserialize, Serialize};

use super::DifferenceRow;

/// `GET /v1/hubs/{hub}/steering`
#[derive(Debug, Serialize, Deserialize)]
pub struct SteeringRow {
    /// Present where each start must name the nodes of its children.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub guided: bool,
    /// Whether copies stay where they are although they belong elsewhere.
    pub paused: bool,
    /// How many children may be on their way from a node to others at one time.
    pub concurrent_moves: u32,
    pub nodes: BTreeMap<String, NodeRow>,
}

/// `GET /v1/hubs/{hub}/settings`, and the answer to a `POST` there.
#[derive(Debug, Serialize, Deserialize)]
pub struct SettingsRow {
    /// The settings that all members follow, by name.
    pub effective: BTreeMap<String, String>,
    /// The values that nodes wish for instead, by node and name.
    pub waiting: BTreeMap<String, BTreeMap<String, String>>,
    /// Why the wish of the node that was asked waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hindrance: Option<String>,
    /// The nodes that have yet to follow the last change.
    pub behind: Vec<String>,
}

/// `POST /v1/hubs/{hub}/settings`
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SettingBody {
    pub name: String,
    pub value: String,
}

/// A node's weight, labels, cordon and drain.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeRow {
    pub weight: u32,
    pub labels: Vec<String>,
    /// It gets no new children.
    pub cordoned: bool,
    /// It gets no children, and its own move away.
    pub draining: bool,
}

/// The response to an operation that has finished.
#[derive(Debug, Serialize, Deserialize)]
pub struct Done {
    pub status: Status,
    /// The node that was asked.
    pub node: String,
}

/// `POST /v1/hubs/{hub}/children/{id}/migrate`
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MigrateBody {
    pub to: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// A child that was given to a node, and runs there.
#[derive(Debug, Serialize, Deserialize)]
pub struct MigratedRow {
    pub status: Status,
    pub id: String,
    pub node: String,
    pub pid: String,
}

/// The outcome of `POST /v1/hubs/{hub}/drain` or `/leave`
#[derive(Debug, Serialize, Deserialize)]
pub struct DrainedRow {
    /// An error where some are left.
    pub status: Status,
    /// The node that was asked.
    pub node: String,
    /// How many children still run there; at a leave, how many were ended because they had not moved in time.
    pub left: u64,
}

/// `POST /v1/hubs/{hub}/weight`
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WeightBody {
    pub weight: u32,
}

/// `POST /v1/hubs/{hub}/labels`
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LabelsBody {
    pub labels: Vec<String>,
}

/// `POST /v1/hubs/{hub}/forget`
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForgetBody {
    pub node: String,
}

/// `POST /v1/hubs/{hub}/cluster-size`
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SizeBody {
    pub size: u32,
}

/// `POST /v1/hubs/{hub}/plan`: one change. The answer is the core's `Plan`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum PlanBody {
    Join {
        node: String,
        #[serde(default = "normal")]
        weight: u32,
        #[serde(default)]
        labels: Vec<String>,
    },
    Leave {
        node: String,
    },
    Weight {
        node: String,
        weight: u32,
    },
}

fn normal() -> u32 {
    1
}

/// `GET /v1/hubs/{hub}/children/{id}/explain`
#[derive(Debug, Serialize, Deserialize)]
pub struct ExplanationRow {
    pub id: String,
    pub rule: RuleRow,
    /// The nodes it belongs to, the first owner first.
    pub owners: Vec<String>,
    pub copies: Vec<CopyRow>,
    /// What keeps it from being where it belongs.
    pub obstacles: Vec<ObstacleRow>,
}

/// What decides where a child belongs.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "by", rename_all = "snake_case")]
pub enum RuleRow {
    /// Its hash, in hexadecimal, and the members of the view.
    ConsistentHashing { hash: String },
    /// The nodes that the caller of its start named.
    Mapping { nodes: Vec<String> },
    /// The nodes that the load balancer chose.
    LoadBalancer { nodes: Vec<String> },
    /// The nodes that an operator, or a cordon, gave it to, and through which node.
    Assigned { nodes: Vec<String>, through: String },
    /// The load balancer has yet to choose.
    Unassigned,
    /// A custom strategy.
    Custom,
}

/// One copy of a child, starting or ending ones included.
#[derive(Debug, Serialize, Deserialize)]
pub struct CopyRow {
    pub node: String,
    pub pid: String,
    pub role: Role,
    pub serves: bool,
}

/// What keeps a child from being where it belongs.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum ObstacleRow {
    NoOwner,
    ViewIncomplete {
        nodes: Vec<String>,
    },
    Paused,
    Held,
    Occupied {
        node: String,
    },
    BackOff,
    Deferred,
    Queued,
    Locked,
    Starting {
        node: String,
    },
    Failed {
        node: String,
        reason: String,
    },
    OtherSettings {
        node: String,
        differs: Vec<DifferenceRow>,
    },
    AwaitsNode {
        node: String,
    },
    /// One that this program does not know.
    #[serde(other)]
    Other,
}
