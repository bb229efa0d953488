//! The JSON of the admin API, as its server writes it and its client reads it.

#[cfg(feature = "durable")]
pub mod activities;
#[cfg(feature = "durable")]
pub mod backup;
pub mod checkup;
#[cfg(feature = "durable")]
pub mod durable;
#[cfg(feature = "durable")]
pub mod inbox;
pub mod quorum;
pub mod remaining;
pub mod steering;
pub mod traffic;

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::id::NodeId;
use process_hub_core::request::{OnFailure, Status};
use process_hub_core::spec::{Restart, Role};
use process_hub_core::status::MemberState;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The maximum size of a request body, in bytes. It is enough for a hundred thousand children with arguments of a few
/// hundred bytes.
pub const LARGEST_BODY: usize = 64 << 20;

/// The most memory that a request may take once parsed, as estimated by [`in_memory`](super::size::in_memory). It is
/// enough for a million children.
pub const LARGEST_PARSED: usize = 1 << 30;

/// Like `LARGEST_PARSED`, for one message or one child. The largest array of numbers that fits into a message takes a
/// seventh of this limit.
pub const LARGEST_PARSED_VALUE: usize = 128 << 20;

/// How often an idle event stream sends a comment.
pub const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Returns the hex digits if `args` has the form `{"hex":"…"}`.
#[must_use]
pub fn hex_args(args: &Value) -> Option<&str> {
    args.as_object().filter(|object| object.len() == 1)?.get("hex")?.as_str()
}

/// The response to `GET /v1/health`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Health {
    pub status: String,
    pub node: String,
    /// The node's boot number, which increases with each restart. It is a string because some JSON parsers would round
    /// it.
    pub boot: String,
    pub cluster: String,
    pub hubs: Vec<String>,
}

/// An element of the response to `GET /v1/members`.
#[derive(Debug, Serialize, Deserialize)]
pub struct MemberRow {
    pub name: String,
    pub boot: String,
    pub state: MemberState,
    /// The member's highest protocol version. Present only if it shares a hub with the queried node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<u16>,
    /// The member's settings that differ from the queried node's, by hub. Because of these differences, the two nodes
    /// do not run those hubs together.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub other_settings: BTreeMap<String, Vec<DifferenceRow>>,
}

/// A hub setting that must be equal on all nodes, but differs between two.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferenceRow {
    pub setting: String,
    /// The value on the queried node.
    pub here: String,
    /// The value on the other node.
    pub there: String,
}

/// Describes the differences between two nodes' settings for a hub.
#[must_use]
pub fn differences(rows: &[DifferenceRow]) -> String {
    let words = |row: &DifferenceRow| format!("{} is {} here and {} there", row.setting, row.here, row.there);
    rows.iter().map(words).collect::<Vec<_>>().join(", ")
}

/// An element of the response to `GET /v1/hubs`.
#[derive(Debug, Serialize, Deserialize)]
pub struct HubRow {
    pub name: String,
    /// The hub's nodes, as this node sees them.
    pub nodes: Vec<String>,
    /// The number of children in the hub, as this node sees it.
    pub children: usize,
    /// How many instances of children run on each node, as this node sees it.
    pub running: BTreeMap<String, usize>,
    /// Present if the hub has no quorum: nothing runs here, starts and stops are rejected, and lookups may be stale.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub locked: bool,
    /// Why the hub is locked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<quorum::LockRow>,
    /// The state of the hub's quorum. Present if the hub's partition strategy is based on counting nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum: Option<quorum::QuorumRow>,
    /// The settings that differ from the queried node's, by node. Because of these differences, those nodes do not run
    /// the hub together with the queried node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub other_settings: BTreeMap<String, Vec<DifferenceRow>>,
}

/// The response to `GET /v1/hubs/{hub}/children/{id}`, and each value in the response to `GET /v1/hubs/{hub}/registry`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ChildRow {
    /// Absent if the child was stopped but one of its copies is still shutting down.
    pub spec: Option<SpecRow>,
    pub metadata: Map<String, Value>,
    pub placements: Vec<PlacementRow>,
    /// Present if the hub is locked (has no quorum), in which case this entry may be out of date.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// Present if the child is a shard, which hosts durable children.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shard: bool,
}

/// The response to `GET /v1/hubs/{hub}/counts`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    pub children: Count,
    pub shards: Count,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Count {
    pub total: usize,
    pub running: usize,
    /// The instances by node. Present only in a hub with shards, where [`HubRow::running`] counts both sorts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<BTreeMap<NodeId, usize>>,
}

/// The specification from which a child is started.
#[derive(Debug, Serialize, Deserialize)]
pub struct SpecRow {
    pub id: String,
    pub kind: String,
    pub args: Value,
    pub restart: Restart,
    /// The labels that a node needs to run the child.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requires: Vec<String>,
}

/// One running instance of a child.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementRow {
    pub node: String,
    pub pid: String,
    pub role: Role,
    pub token: String,
}

/// The whole registry, by id.
pub type RegistryRows = BTreeMap<String, ChildRow>;

/// One child to start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewChild {
    pub id: String,
    pub kind: String,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub args: Value,
    /// The encoded arguments in hex, as an alternative to `args`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub args_hex: Option<String>,
    /// The child's restart rule. If absent, the default of the child's kind applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<Restart>,
    #[serde(default)]
    pub metadata: Map<String, Value>,
    /// The labels that a node needs to run the child.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requires: Vec<String>,
}

/// The nodes on which each child is to run, by child id, in order of priority. Only for a guided hub, in which the
/// caller places the children.
pub type Mapping = BTreeMap<String, Vec<String>>;

/// The request body of `POST /v1/hubs/{hub}/children`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StartBody {
    pub children: Vec<NewChild>,
    #[serde(default)]
    pub on_failure: OnFailure,
    #[serde(default = "yes")]
    pub check_existing: bool,
    /// Do not log children that fail to start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disable_logging: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub child_mapping: Option<Mapping>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    #[serde(default = "yes", rename = "await")]
    pub wait: bool,
}

impl StartBody {
    /// Creates a request that starts `children` with the API's default options.
    pub fn of(children: Vec<NewChild>) -> Self {
        Self {
            children,
            on_failure: OnFailure::default(),
            check_existing: true,
            disable_logging: false,
            child_mapping: None,
            timeout_ms: None,
            wait: true,
        }
    }
}

/// The request body of `DELETE /v1/hubs/{hub}/children`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StopBody {
    pub ids: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    #[serde(default = "yes", rename = "await")]
    pub wait: bool,
}

fn yes() -> bool {
    true
}

/// The outcome of a start.
#[derive(Debug, Serialize, Deserialize)]
pub struct StartResultRow {
    pub status: Status,
    pub started: Vec<StartedRow>,
    pub errors: Vec<FailureRow>,
    pub rollback: bool,
}

/// A child that was started.
#[derive(Debug, Serialize, Deserialize)]
pub struct StartedRow {
    pub id: String,
    pub placements: Vec<Place>,
}

/// The node and pid of a started copy.
#[derive(Debug, Serialize, Deserialize)]
pub struct Place {
    pub node: String,
    pub pid: String,
}

/// One child that did not start or stop.
#[derive(Debug, Serialize, Deserialize)]
pub struct FailureRow {
    pub id: String,
    pub node: Option<String>,
    pub reason: String,
}

/// The outcome of a stop.
#[derive(Debug, Serialize, Deserialize)]
pub struct StopResultRow {
    pub status: Status,
    pub stopped: Vec<StoppedRow>,
    pub errors: Vec<FailureRow>,
}

/// A stopped child, and the nodes that confirmed the stop.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoppedRow {
    pub id: String,
    pub nodes: Vec<String>,
}

/// The response to a start or stop that is not awaited.
#[derive(Debug, Serialize, Deserialize)]
pub struct Initiated {
    /// Always `initiated`.
    pub status: String,
}

/// The body of every error response.
#[derive(Debug, Serialize, Deserialize)]
pub struct ErrorBody {
    pub error: ErrorRow,
}

/// An error: a `code` for programs, and a message and hint for people.
#[derive(Debug, Serialize, Deserialize)]
pub struct ErrorRow {
    pub code: String,
    pub message: String,
    pub hint: String,
    /// The id of the child that caused the error, if one child of a batch did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub child: Option<String>,
    /// For a call: whether the child may have handled the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub may_have_been_handled: Option<bool>,
}

/// The request body of `POST /v1/hubs/{hub}/children/{id}/metadata`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MetadataBody {
    pub set: Map<String, Value>,
    pub remove: Vec<String>,
}
