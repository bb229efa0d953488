//! The JSON types of the steering routes, which control and explain where children run.

use std::collections::BTreeMap;

use process_hub_core::request::Status;
use process_hub_core::spec::Role;
use serde::{Deserialize, Serialize};

use super::DifferenceRow;

/// The response to `GET /v1/hubs/{hub}/steering`.
#[derive(Debug, Serialize, Deserialize)]
pub struct SteeringRow {
    /// Present if the hub is guided: each start must name the nodes of its children.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub guided: bool,
    /// Whether migration is paused. If so, running children stay on their nodes even if the hub would now place them
    /// elsewhere.
    pub paused: bool,
    /// The maximum number of children that may migrate away from one node at a time.
    pub concurrent_moves: u32,
    pub nodes: BTreeMap<String, NodeRow>,
}

/// The response to `GET` and `POST` on `/v1/hubs/{hub}/settings`.
#[derive(Debug, Serialize, Deserialize)]
pub struct SettingsRow {
    /// The settings that all members follow, by name.
    pub effective: BTreeMap<String, String>,
    /// Proposed values that are not in effect yet, by node and setting name.
    pub waiting: BTreeMap<String, BTreeMap<String, String>>,
    /// Why the values that the queried node proposes are not in effect yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hindrance: Option<String>,
    /// The nodes that have not applied the last change yet.
    pub behind: Vec<String>,
    /// The settings whose effective value an operator has set at run time, overriding the nodes' configuration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ordered: Vec<String>,
    /// The configured values that an operator's run-time changes override, by node and setting name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub overridden: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether the queried node saves the settings on its disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub saved: bool,
}

/// The request body of `POST /v1/hubs/{hub}/settings`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SettingBody {
    pub name: String,
    pub value: String,
}

/// The request body of `POST /v1/hubs/{hub}/settings/unset`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UnsetBody {
    pub name: String,
}

/// A node's weight and labels, and whether it is cordoned or draining.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeRow {
    pub weight: u32,
    pub labels: Vec<String>,
    /// The node gets no new children.
    pub cordoned: bool,
    /// The node gets no new children, and its current children migrate away.
    pub draining: bool,
}

/// The response to an operation that has finished.
#[derive(Debug, Serialize, Deserialize)]
pub struct Done {
    pub status: Status,
    /// The node that handled the request.
    pub node: String,
}

/// The request body of `POST /v1/hubs/{hub}/children/{id}/migrate`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MigrateBody {
    pub to: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// The response to a migration: the child now runs on `node`.
#[derive(Debug, Serialize, Deserialize)]
pub struct MigratedRow {
    pub status: Status,
    pub id: String,
    pub node: String,
    pub pid: String,
}

/// How long a leave without force may take beyond its timeout, once the node's children have moved.
pub const LAST_STEP_OF_LEAVE: std::time::Duration = std::time::Duration::from_secs(60);

/// The outcome of `POST /v1/hubs/{hub}/drain` or `/leave`
#[derive(Debug, Serialize, Deserialize)]
pub struct DrainedRow {
    /// `Error` if `left` is not zero.
    pub status: Status,
    /// The node that handled the request.
    pub node: String,
    /// After a drain, the number of children still on the node. After a leave, the number that were stopped because
    /// they did not migrate in time.
    pub left: u64,
    /// After a drain, the reasons why the node cannot be switched off yet. They cover all its hubs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remaining: Vec<String>,
}

/// The request body of `POST /v1/hubs/{hub}/weight`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WeightBody {
    pub weight: u32,
}

/// The request body of `POST /v1/hubs/{hub}/labels`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LabelsBody {
    pub labels: Vec<String>,
}

/// The request body of `POST /v1/hubs/{hub}/drop-states`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DropStatesBody {
    pub kind: String,
}

/// The answer to `POST /v1/hubs/{hub}/drop-states`.
#[derive(Debug, Serialize, Deserialize)]
pub struct DroppedRow {
    pub status: Status,
    /// The node that handled the request.
    pub node: String,
    /// How many states have waited on that node, and are now lost.
    pub dropped: u64,
}

/// The request body of `POST /v1/hubs/{hub}/forget`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForgetBody {
    pub node: String,
}

/// The request body of `POST /v1/hubs/{hub}/cluster-size`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SizeBody {
    pub size: u32,
}

/// The request body of `POST /v1/hubs/{hub}/plan`: one change whose effects are to be previewed. The response is a
/// `PlanRow`.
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

/// The response to `GET /v1/hubs/{hub}/children/{id}/explain`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ExplanationRow {
    pub id: String,
    pub rule: RuleRow,
    /// The nodes on which the child should run, in order of priority.
    pub owners: Vec<String>,
    /// The labels that the child requires of a node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requires: Vec<String>,
    pub copies: Vec<CopyRow>,
    /// The running callback and the mailbox of each instance, by node.
    #[serde(default)]
    pub instances: BTreeMap<String, process_hub_typed::__private::layer::InstanceCheckup>,
    /// The nodes that were asked for their instance in vain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unchecked: Vec<String>,
    /// The reasons why the child does not run on its owners.
    pub obstacles: Vec<ObstacleRow>,
    /// The nodes on which the child has failed or cannot run, if it is assigned to others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub avoided: Vec<AvoidedRow>,
    /// For a durable child: the node that takes its calls while they cannot go through its shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served_by: Option<String>,
}

/// A node that a child is kept from, with that node's last reason.
#[derive(Debug, Serialize, Deserialize)]
pub struct AvoidedRow {
    pub node: String,
    pub reason: String,
}

/// The rule that chooses a child's owners (the nodes on which it should run).
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "by", rename_all = "snake_case")]
pub enum RuleRow {
    /// Consistent hashing over the hub's current members. `hash` is the child's hash in hexadecimal.
    ConsistentHashing { hash: String },
    /// The nodes named in the child's start request.
    Mapping { nodes: Vec<String> },
    /// The nodes that the load balancer chose.
    LoadBalancer { nodes: Vec<String> },
    /// The child was assigned to `nodes` by an operator, by a cordon (which closes a node to new children), or
    /// after failures. `through` is the node that made the assignment.
    Assigned { nodes: Vec<String>, through: String },
    /// The load balancer has yet to choose.
    Unassigned,
    /// A custom strategy.
    Custom,
}

/// One instance of a child. It may still be starting, or already be stopping.
#[derive(Debug, Serialize, Deserialize)]
pub struct CopyRow {
    pub node: String,
    pub pid: String,
    pub role: Role,
    pub serves: bool,
}

/// A reason why a child does not run on its owner (the node on which it should run).
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum ObstacleRow {
    NoOwner,
    ViewIncomplete {
        nodes: Vec<String>,
        /// In a hub with leases: for how long the members withhold their confirmation after the loss of a node.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        takeover_ms: Option<u64>,
    },
    Paused,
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
    HandoverFailed {
        node: String,
        reason: String,
    },
    /// An obstacle that this version does not know.
    #[serde(other)]
    Other,
}
