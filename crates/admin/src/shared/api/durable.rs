//! The JSON of the routes for durable children.

use data_encoding::BASE64;
use process_hub_durable::{Imported, PendingInfo};
use process_hub_typed::ChildId;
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

/// How many children one request may call or delete.
pub const MOST_AT_ONCE: u16 = 1_024;

/// A page of states, rows or results, each of which the program prints as a line. `next` is as in [`IdsRow`].
#[derive(Debug, Deserialize, Serialize)]
pub struct LinesRow<T> {
    pub lines: Vec<T>,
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
    #[serde(default)]
    pub parked: u64,
    pub bytes: usize,
    /// Its last stored events, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<EventRow>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<PendingRow>,
    /// How many alarms and requests it has beyond the listed ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlisted_alarms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlisted_pending: Option<u64>,
}

/// An activity or an ask, as in [`PendingInfo`].
#[derive(Debug, Deserialize, Serialize)]
pub struct PendingRow {
    pub id: String,
    pub name: String,
    pub key: Option<String>,
    pub asked: Option<ChildId>,
    pub stage: String,
    pub attempts: u32,
    pub since_ms: u64,
    pub error: Option<String>,
    pub cancelled: bool,
}

impl From<PendingInfo> for PendingRow {
    fn from(info: PendingInfo) -> Self {
        let PendingInfo { id, name, key, asked, stage, attempts, since_ms, error, is_cancelled, .. } = info;
        Self {
            id,
            name,
            key,
            asked,
            stage: stage.to_owned(),
            attempts,
            since_ms,
            error,
            cancelled: is_cancelled,
        }
    }
}

#[derive(Debug, Deserialize, Serialize)]
pub struct EventRow {
    pub number: u64,
    pub event: Value,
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

impl RecordRow {
    #[must_use]
    pub fn new(id: &ChildId, record: &[u8]) -> Self {
        Self { id: id.to_string(), record: BASE64.encode(record) }
    }

    #[must_use]
    pub fn bytes(&self) -> Option<Vec<u8>> {
        BASE64.decode(self.record.as_bytes()).ok()
    }
}

#[derive(Debug, Default, Deserialize, Serialize)]
pub struct ImportedRow {
    pub written: usize,
    pub kept: Vec<String>,
    /// The kept children that differ from the export.
    pub differing: Vec<String>,
}

impl From<Imported> for ImportedRow {
    fn from(imported: Imported) -> Self {
        let names = |ids: &[ChildId]| ids.iter().map(ToString::to_string).collect();
        Self {
            written: imported.written,
            kept: names(&imported.kept),
            differing: names(&imported.differing),
        }
    }
}

#[derive(Debug, Deserialize, Serialize)]
pub struct SendersRow {
    pub senders: Vec<SenderRow>,
    pub next: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct SenderRow {
    pub id: String,
    pub unsent: usize,
    pub parked: u64,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct MessagesRow {
    pub messages: Vec<MessageRow>,
    pub next: Option<u64>,
}

/// An unsent or parked message. `kind` and `id` are those of its receiver.
#[derive(Debug, Deserialize, Serialize)]
pub struct MessageRow {
    pub number: u64,
    pub kind: String,
    pub id: String,
    /// Null for a message without a JSON form.
    pub message: Value,
    pub sent_ms: Option<u64>,
    pub error: Option<String>,
    pub parked: bool,
    pub may_have_taken_effect: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ask: bool,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct KeepKeysBody {
    /// `None` goes back to the kind's own retention.
    pub keep_ms: Option<u64>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct AdoptedRow {
    /// How many shards (the ordinary children that host durable children) belonged to the previous store, and were
    /// stopped.
    pub shards: usize,
}
