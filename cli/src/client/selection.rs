//! The filters of a listing, which the node applies.

use serde_json::Value;

use super::http::encode_segment;
use crate::api::ChildRow;

/// The parameters of `GET /registry`.
#[derive(Clone, Copy, Default)]
pub(super) struct Selection<'a> {
    pub(super) tag: Option<&'a str>,
    pub(super) kind: Option<&'a str>,
    pub(super) node: Option<&'a str>,
    pub(super) running: Option<bool>,
    pub(super) shards: Option<bool>,
    pub(super) limit: Option<usize>,
}

impl Selection<'_> {
    /// The request's path under the hub.
    pub(super) fn path(&self) -> String {
        let parameters = [
            ("tag", self.tag.map(encode_segment)),
            ("kind", self.kind.map(encode_segment)),
            ("node", self.node.map(encode_segment)),
            ("running", self.running.map(|running| running.to_string())),
            ("shards", self.shards.map(|shards| shards.to_string())),
            ("limit", self.limit.map(|limit| limit.to_string())),
        ];
        let given = parameters
            .into_iter()
            .filter_map(|(name, value)| Some(format!("{name}={}", value?)));
        format!("/registry?{}", Vec::from_iter(given).join("&"))
    }
}

/// A child that was stopped has no metadata, and so no tag.
pub(super) fn has_tag(row: &ChildRow, tag: &str) -> bool {
    row.metadata.get("tag").and_then(Value::as_str) == Some(tag)
}
