//! The JSON of `GET /v1/hubs/{hub}/traffic`.

use process_hub_typed::__private::layer::Traffic;
use serde::{Deserialize, Serialize};

/// The calls that the hub's nodes have made lately.
#[derive(Debug, Serialize, Deserialize)]
pub struct TrafficRow {
    /// The time between two points of a history.
    pub period_ms: u64,
    pub kinds: Vec<KindTraffic>,
    /// The hub's nodes whose calls are not included.
    pub missing: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct KindTraffic {
    pub kind: String,
    pub durable: bool,
    /// The last two periods together.
    pub now: Point,
    /// The oldest first.
    pub history: Vec<Point>,
    pub busiest: Vec<BusyChild>,
    pub last_error: Option<String>,
    /// The work of a durable kind's children.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub work: Vec<WorkTraffic>,
}

/// The turns, the alarms, or the attempts of one activity. Its points count them as calls.
#[derive(Debug, Serialize, Deserialize)]
pub struct WorkTraffic {
    /// `turns`, `alarms` or `attempts`.
    pub sort: String,
    pub activity: Option<String>,
    pub now: Point,
    pub history: Vec<Point>,
    /// The age of the oldest that waits.
    pub waiting_ms: u64,
    pub paused: bool,
    pub last_error: Option<String>,
}

/// One sort of a kind's work on one node, as that node reports it to the others.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeWork {
    pub(crate) kind: String,
    pub(crate) sort: String,
    pub(crate) activity: Option<String>,
    /// `None` if none has ended lately.
    pub(crate) traffic: Option<Traffic>,
    pub(crate) waiting_ms: u64,
    pub(crate) is_paused: bool,
}

/// Calls and errors a second, and the latency if there were calls.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Point {
    pub calls: f64,
    pub errors: f64,
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct BusyChild {
    pub id: String,
    /// Calls a second.
    pub calls: f64,
}
