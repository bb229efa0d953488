//! The JSON of `GET /v1/checkup`. A missing field takes its default, so that `doctor` can read the reports of nodes
//! that run other releases.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use process_hub_typed::__private::layer::Symptom;
use serde::{Deserialize, Serialize};

use super::remaining::RemainingRow;
use super::steering::{SettingsRow, SteeringRow};
use super::{Health, HubRow, MemberRow};

/// The response to `GET /v1/checkup/all`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Reports {
    /// The report of the asked node comes first.
    pub reports: Vec<Report>,
    /// The members that have not answered in time.
    pub silent: Vec<String>,
    /// The members that have answered that they have no admin service, as embedded nodes do.
    #[serde(default)]
    pub without_admin: Vec<String>,
}

/// All that the checks know of one node.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub health: Health,
    pub members: Vec<MemberRow>,
    pub hubs: Vec<HubReport>,
    pub checkup: CheckupRow,
    /// The lower and upper bound on how far the node's clock is ahead of the asker's, in milliseconds.
    pub ahead_ms: Option<[i64; 2]>,
}

/// One hub, as one node sees it.
#[derive(Debug, Serialize, Deserialize)]
pub struct HubReport {
    pub row: HubRow,
    pub settings: SettingsRow,
    pub steering: SteeringRow,
}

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
    pub join_addresses: Vec<String>,
    /// An address that accepts the node's connections, and sends nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_address: Option<String>,
    pub previous_cookie: bool,
    pub weak_cookie: bool,
    pub data_dir: bool,
    pub stalls: u64,
    pub longest_stall_ms: u64,
    pub timeout_factor: u64,
    pub blocked_children: u64,
    pub hubs: BTreeMap<String, HubCheckupRow>,
    /// Present while the node drains in some hub.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining: Option<RemainingRow>,
}

impl CheckupRow {
    /// The bounds for [`Report::ahead_ms`] of a checkup that was requested at `asked`, and has just arrived.
    #[must_use]
    pub fn ahead_ms(&self, asked: SystemTime) -> [i64; 2] {
        [SystemTime::now(), asked].map(|here| self.clock_ms.wrapping_sub(unix_ms(here)).cast_signed())
    }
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
    /// How many shards the node's durable kinds have.
    pub shards: usize,
    pub down_children: usize,
    /// How many of the children that are down are shards.
    pub down_shards: usize,
    /// One of the children that are down; a shard only if all are.
    pub down_child: Option<String>,
    pub unsaved_ms: u64,
    /// A warning, present if the hub remembers so many past and present nodes that it is nearing a limit.
    pub crowded: Option<String>,
    pub many_forgotten: Option<usize>,
    /// The options of the hub's builder that should be equal on all nodes.
    pub options: BTreeMap<String, String>,
    pub store_failure: Option<String>,
    /// Evidence, from the last hour, that the store has gone back in time.
    pub lost_writes: Option<String>,
    /// How long the oldest due alarm or unsent message of this node's durable children has been overdue.
    pub overdue_ms: u64,
    /// The age of the oldest message of this node's durable children whose delivery has failed.
    pub oldest_unsent_ms: u64,
    pub parked_messages: u64,
    pub maintenance: Option<Reason>,
    pub symptoms: Vec<Symptom>,
    /// This node's calls of the last seconds, by kind.
    pub calls: BTreeMap<String, RecentCalls>,
    /// Its turns, alarms and attempts of the last seconds.
    pub work: Vec<RecentWork>,
}

/// The reason of a maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    Backup,
    Restore,
    Moved,
    Held,
}

/// One sort of a durable kind's work.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentWork {
    pub kind: String,
    /// `turns`, `alarms` or `attempts`.
    pub sort: String,
    pub activity: Option<String>,
    pub recent: RecentCalls,
    /// The age of the oldest that waits.
    pub waiting_ms: u64,
    pub paused: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RecentCalls {
    pub calls: u64,
    pub errors: u64,
    pub last_error: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NotReadyRow {
    pub code: String,
    pub message: String,
    pub hint: String,
}

pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn unix_ms(at: SystemTime) -> u64 {
    millis(at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}
