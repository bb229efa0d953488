//! The JSON of the routes for the inbox.

use process_hub_durable::{InboxBacklog, InboxMessage};
use serde::{Deserialize, Serialize};

#[derive(Debug, Deserialize, Serialize)]
pub struct InboxRow {
    pub kinds: Vec<InboxBacklog>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct InboxSchemaRow {
    pub flaw: Option<String>,
    pub sql: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct InboxPageRow {
    pub messages: Vec<InboxMessage>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NumbersBody {
    pub numbers: Vec<u64>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct InboxChangedRow {
    pub changed: usize,
}
