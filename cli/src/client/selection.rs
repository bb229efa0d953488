//! Fetches the children that pass some filters, and no others.

use serde_json::Value;

use super::http::encode_segment;
use crate::api::{ChildRow, RegistryRows};
use crate::failure::Outcome;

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
    /// The selected children. `get` sends a request to a path under the hub.
    pub(super) fn fetch(&self, mut get: impl FnMut(&str) -> Outcome<RegistryRows>) -> Outcome<RegistryRows> {
        let limit = self.limit.unwrap_or(usize::MAX);
        let mut rows = get(&self.path())?;

        // A node of the previous release heeds only the limit, so its page may end before the selected children.
        let has_ignored_filters = !rows.values().all(|row| self.admits(row));
        if has_ignored_filters && rows.len() == limit {
            rows = get(&Self { limit: None, ..*self }.path())?;
        }

        Ok(rows.into_iter().filter(|(_, row)| self.admits(row)).take(limit).collect())
    }

    fn path(&self) -> String {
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

    fn admits(&self, row: &ChildRow) -> bool {
        let kind = row.spec.as_ref().map(|spec| spec.kind.as_str());
        let is_running = !row.placements.is_empty();

        self.tag.is_none_or(|tag| has_tag(row, tag))
            && self.kind.is_none_or(|wanted| kind == Some(wanted))
            && self
                .node
                .is_none_or(|node| row.placements.iter().any(|place| place.node == node))
            && self.running.is_none_or(|wanted| is_running == wanted)
            && self.shards.is_none_or(|wanted| row.is_shard == wanted)
    }
}

/// A child that was stopped has no metadata, and so no tag.
pub(super) fn has_tag(row: &ChildRow, tag: &str) -> bool {
    row.metadata.get("tag").and_then(Value::as_str) == Some(tag)
}
