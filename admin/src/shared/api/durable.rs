//! The JSON of the routes for durable children.

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Deserialize, Serialize)]
pub struct KindsRow {
    pub kinds: Vec<String>,
}

/// A page of child ids. Pass `next` as `after` to get the next page; it is `None` on the last page.
#[derive(Debug, Deserialize, Serialize)]
pub struct IdsRow {
    pub ids: Vec<String>,
    pub next: Option<String>,
}

/// A durable child as it is stored.
#[derive(Debug, Deserialize, Serialize)]
pub struct StoredRow {
    pub deleted: bool,
    /// Null for a deleted child, and for a state without a JSON form.
    pub state: Value,
    pub state_version: Option<u32>,
    pub alarms: Vec<AlarmRow>,
    pub keys: usize,
    pub unsent: usize,
    pub bytes: usize,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct AlarmRow {
    pub name: String,
    pub at_ms: u64,
    pub attempts: u32,
}

/// A page of an export, or the body of an import.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct RecordsRow {
    pub records: Vec<RecordRow>,
    #[serde(default)]
    pub next: Option<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct RecordRow {
    pub id: String,
    /// The child's stored record, in Base64.
    pub record: String,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct ImportedRow {
    pub written: usize,
    pub kept: Vec<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct AdoptedRow {
    /// How many shards (the ordinary children that host durable children) belonged to the previous store, and were
    /// stopped.
    pub shards: usize,
}
