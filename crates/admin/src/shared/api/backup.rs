//! The JSON of the routes for backups and maintenance. Digests are text, because some JSON parsers would round them.

use process_hub_durable::__private::OperatorSettings;
use process_hub_durable::backup::{Maintenance, VersionPage};
use serde::{Deserialize, Serialize};

use super::ErrorRow;
pub use super::checkup::Reason;
use super::durable::RecordRow;

impl From<Reason> for Maintenance {
    fn from(reason: Reason) -> Self {
        match reason {
            Reason::Backup => Self::Backup,
            Reason::Restore => Self::Restore,
            Reason::Moved => Self::Moved,
            Reason::Held => Self::Held,
        }
    }
}

impl From<Maintenance> for Reason {
    fn from(maintenance: Maintenance) -> Self {
        match maintenance {
            Maintenance::Backup => Self::Backup,
            Maintenance::Moved => Self::Moved,
            Maintenance::Held => Self::Held,
            _ => Self::Restore,
        }
    }
}

#[derive(Debug, Deserialize, Serialize)]
pub struct MaintenanceRow {
    pub reason: Option<Reason>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct BeginBody {
    pub purpose: Reason,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct PauseRow {
    pub token: u64,
    pub kinds: Vec<String>,
    /// The kinds among them that only the store has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<String>,
    pub origin: Vec<u8>,
    /// Always set, and never read: the program of the previous release requires the field.
    #[serde(default)]
    pub events: bool,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct HoldBody {
    pub token: u64,
    pub reason: Reason,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct EndBody {
    pub token: Option<u64>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct ExportRow {
    pub records: Vec<RecordRow>,
    #[serde(default)]
    pub unreadable: Vec<String>,
    pub digest: String,
    pub next: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct VersionsRow {
    pub ids: Vec<String>,
    pub digest: String,
    pub next: Option<String>,
}

impl From<VersionPage> for VersionsRow {
    fn from(page: VersionPage) -> Self {
        let ids = page.ids.iter().map(ToString::to_string).collect();
        Self { ids, digest: page.digest.to_string(), next: page.next.map(|id| id.to_string()) }
    }
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct EraseBody {
    pub ids: Vec<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct ArchiveRow {
    pub kinds: Vec<String>,
    /// The store's identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    pub settings: OperatorSettings,
}

/// An event of a snapshot's stream. Only a stream that ends with `End` is complete.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotEvent {
    Page { kind: String, page: ExportRow },
    Error(ErrorRow),
    End,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RetireBody {
    #[serde(default)]
    pub erase: bool,
    /// The `next` of the previous response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct RetiredRow {
    pub shards: usize,
    /// False if children are left to erase, so that the request must be repeated.
    pub finished: bool,
    /// Where the repeated request goes on.
    pub next: Option<String>,
}
