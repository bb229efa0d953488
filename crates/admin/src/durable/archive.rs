//! Opens a store's archive, and converts its records, for imports, exports and snapshots.

use axum::body::Bytes;
use data_encoding::BASE64URL_NOPAD;
use process_hub_durable::backup::{Archive, RecordPage};
use process_hub_typed::{ChildId, NodeHandle};

use crate::durable::answers::failed;
use crate::durable::params::durables;
use crate::http::error::ApiError;
use crate::http::params::child_id;
use crate::shared::api::backup::ExportRow;
use crate::shared::api::durable::{RecordRow, RecordsRow};

pub(crate) fn archive(node: &NodeHandle, hub: &str) -> Result<Archive, ApiError> {
    durables(node, hub)?.archive().map_err(failed)
}

pub(crate) fn for_import(node: &NodeHandle, hub: &str, any_kind: bool) -> Result<Archive, ApiError> {
    archive(node, hub).map(|archive| if any_kind { archive.with_any_kind() } else { archive })
}

pub(crate) fn export_row(page: &RecordPage) -> ExportRow {
    ExportRow {
        records: page.records.iter().map(|(id, record)| RecordRow::new(id, record)).collect(),
        unreadable: page.unreadable.iter().map(ToString::to_string).collect(),
        digest: page.digest.to_string(),
        next: page.next.as_ref().map(|next| BASE64URL_NOPAD.encode(next)),
    }
}

pub(crate) fn records(body: &RecordsRow) -> Result<Vec<(ChildId, Bytes)>, ApiError> {
    let decode = |row: &RecordRow| {
        let damaged = || {
            ApiError::bad_request("malformed_request", "its record is not Base64", "send it as it was exported")
                .with_child(&row.id)
        };
        Ok((child_id(&row.id)?, row.bytes().ok_or_else(damaged)?.into()))
    };

    body.records.iter().map(decode).collect()
}
