//! The JSON of `GET /v1/checkup`. A missing field takes its default, so that `doctor` can read the reports of nodes
//! that run other releases.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::backup::Reason;

/// A node's report on itself. Times are milliseconds since 1970, and counts begin with the node's start.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckupRow {
    pub version: String,
    /// The highest protocol version that the node's release supports, regardless of `--max-protocol`.
    pub protocol: u16,
    pub clock_ms: u64,
    pub listen: String,
    /// The address of each member that is up.
    pub addresses: BTreeMap<String, String>,
    pub certificate: Option<CertificateRow>,
    /// Whether the node has an address to join.
    pub joins: bool,
    pub previous_cookie: bool,
    pub data_dir: bool,
    pub stalls: u64,
    pub longest_stall_ms: u64,
    pub timeout_factor: u64,
    pub blocked_children: u64,
    pub hubs: BTreeMap<String, HubCheckupRow>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct CertificateRow {
    pub from_ms: u64,
    pub until_ms: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HubCheckupRow {
    pub not_ready: Option<NotReadyRow>,
    pub first_start: bool,
    pub locks: u64,
    pub lost_states: u64,
    pub duplicates: u64,
    pub down_children: usize,
    /// One of the children that are down.
    pub down_child: Option<String>,
    pub unsaved_ms: u64,
    /// A warning, present if the hub remembers so many past and present nodes that it is nearing a limit.
    pub crowded: Option<String>,
    pub store_failure: Option<String>,
    /// Evidence, from the last hour, that the store has gone back in time.
    pub lost_writes: Option<String>,
    /// How long the oldest due alarm or unsent message of this node's durable children has been overdue.
    pub overdue_ms: u64,
    /// The age of the oldest message of this node's durable children whose delivery has failed.
    pub oldest_unsent_ms: u64,
    pub parked_messages: u64,
    pub maintenance: Option<Reason>,
    /// The nodes because of which durable children get no rows, and park no message.
    pub rows_held_by: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NotReadyRow {
    pub code: String,
    pub message: String,
    pub hint: String,
}
