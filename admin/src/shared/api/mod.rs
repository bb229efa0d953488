//! The JSON of the admin API, as its server writes it and its client reads it.

pub mod steering;

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::MemberState;
use process_hub_core::request::{OnFailure, Status};
use process_hub_core::spec::{Restart, Role};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The largest body of a request, in bytes: a hundred thousand children with arguments of a few hundred bytes.
pub const LARGEST_BODY: usize = 64 << 20;

/// How often an idle event stream sends a comment.
pub const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The digits of arguments that are shown as `{"hex":"…"}`.
#[must_use]
pub fn hex_args(args: &Value) -> Option<&str> {
    args.as_object().filter(|object| object.len() == 1)?.get("hex")?.as_str()
}

/// `GET /v1/health`
#[derive(Debug, Serialize, Deserialize)]
pub struct Health {
    pub status: String,
    pub node: String,
    /// A number, as text: it does not fit every JSON reader's numbers.
    pub boot: String,
    pub cluster: String,
    pub hubs: Vec<String>,
}

/// One of `GET /v1/members`
#[derive(Debug, Serialize, Deserialize)]
pub struct MemberRow {
    pub name: String,
    pub boot: String,
    pub state: MemberState,
    /// The highest protocol version that it speaks. Present where it shares a hub with the asked node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<u16>,
    /// Hubs that it does not share with the asked node, and what differs. Present where there are some.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub other_settings: BTreeMap<String, Vec<DifferenceRow>>,
}

/// A setting of a hub that must be equal on all its nodes and is not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferenceRow {
    pub setting: String,
    /// Its value on the asked node.
    pub here: String,
    /// Its value on the other.
    pub there: String,
}

/// One of `GET /v1/hubs`
#[derive(Debug, Serialize, Deserialize)]
pub struct HubRow {
    pub name: String,
    /// The hub's nodes, as this node sees them.
    pub nodes: Vec<String>,
    /// How many children it has, as this node sees it.
    pub children: usize,
    /// How many copies run on each node, as this node sees it.
    pub running: BTreeMap<String, usize>,
    /// Present if the hub has no quorum: nothing runs here, starts and stops are rejected, and lookups may be stale.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub locked: bool,
    /// Nodes that run it with other settings and do not share it with the asked node, and what differs. Present where there are some.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub other_settings: BTreeMap<String, Vec<DifferenceRow>>,
}

/// `GET /v1/hubs/{hub}/children/{id}`, and each value of `GET /v1/hubs/{hub}/registry`
#[derive(Debug, Serialize, Deserialize)]
pub struct ChildRow {
    /// Absent once the child was stopped and a copy of it is still ending.
    pub spec: Option<SpecRow>,
    pub metadata: Map<String, Value>,
    pub placements: Vec<PlacementRow>,
    /// Present where the hub is locked, so that all of this may be out of date.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}

/// A child's spec.
#[derive(Debug, Serialize, Deserialize)]
pub struct SpecRow {
    pub id: String,
    pub kind: String,
    pub args: Value,
    pub restart: Restart,
    /// The labels that a node needs to run it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requires: Vec<String>,
}

/// One running copy.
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
    /// In place of `args`: their encoded bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub args_hex: Option<String>,
    #[serde(default)]
    pub restart: Restart,
    #[serde(default)]
    pub metadata: Map<String, Value>,
    /// The labels that a node needs to run it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requires: Vec<String>,
}

/// In a guided hub: the nodes of each child, first owner first.
pub type Mapping = BTreeMap<String, Vec<String>>;

/// `POST /v1/hubs/{hub}/children`
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StartBody {
    pub children: Vec<NewChild>,
    #[serde(default)]
    pub on_failure: OnFailure,
    #[serde(default = "yes")]
    pub check_existing: bool,
    /// Leave children that do not start out of the node's log.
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
    /// Children to be started with the defaults of the API.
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

/// `DELETE /v1/hubs/{hub}/children`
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

/// One child that runs.
#[derive(Debug, Serialize, Deserialize)]
pub struct StartedRow {
    pub id: String,
    pub placements: Vec<Place>,
}

/// Where it runs.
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

/// A start or stop that is not awaited.
#[derive(Debug, Serialize, Deserialize)]
pub struct Initiated {
    /// `initiated`
    pub status: String,
}

/// Every error of the API.
#[derive(Debug, Serialize, Deserialize)]
pub struct ErrorBody {
    pub error: ErrorRow,
}

/// What went wrong, for programs (`code`) and for people.
#[derive(Debug, Serialize, Deserialize)]
pub struct ErrorRow {
    pub code: String,
    pub message: String,
    pub hint: String,
    /// The child of a batch that is at fault, if it is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub child: Option<String>,
}
