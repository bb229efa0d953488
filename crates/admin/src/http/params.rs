//! Resolves the parameters in a request's path and query: names, ids and timeouts.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use axum::http::StatusCode;
use process_hub_core::id::{ChildId, HubId, NodeId};
use process_hub_typed::{Hub, NodeHandle};
use serde::Deserialize;

use crate::http::error::ApiError;
use crate::http::refusals::closed;

const MAX_WAIT: Duration = Duration::from_secs(3_600);

pub(crate) type HubPath = Result<Path<String>, PathRejection>;

/// Query parameters of the stop, call, drain and leave routes.
#[derive(Deserialize)]
pub(crate) struct WaitParams {
    pub(crate) timeout_ms: Option<u64>,
    #[serde(rename = "await")]
    pub(crate) wait: Option<bool>,
    /// Leave the hub, or reset its size, even if that stops children.
    #[serde(default)]
    pub(crate) force: bool,
}

/// Looks up one of this node's hubs by name.
pub(crate) fn hub(node: &NodeHandle, name: &str) -> Result<Hub, ApiError> {
    // Error `bad_name` (400): the name of a hub or node is invalid
    let id = HubId::new(name).map_err(|error| ApiError::from_text(StatusCode::BAD_REQUEST, "bad_name", &error))?;
    let hub = node.get_hub(&id);
    // A node that is shutting down has no hubs. Answer that the node is closed rather than that the hub is unknown, so
    // that the client asks another node.
    if !hub.as_ref().map_or(node.is_alive(), Hub::is_alive) {
        return Err(closed());
    }

    hub.ok_or_else(|| {
        let names: Vec<String> = node.hubs().iter().map(|hub| hub.id().to_string()).collect();
        let hint = format!("its hubs are: {}", names.join(", "));
        // Error `unknown_hub` (404): this node has no such hub
        ApiError::not_found("unknown_hub", format!("this node is not in hub `{name}`"), hint)
    })
}

/// Parses a child id.
pub(crate) fn child_id(text: &str) -> Result<ChildId, ApiError> {
    // Error `bad_id` (400): a child's id or a prefix of ids is invalid
    ChildId::new(text).map_err(|error| ApiError::from_text(StatusCode::BAD_REQUEST, "bad_id", &error))
}

/// Parses a node name.
pub(crate) fn node_id(text: &str) -> Result<NodeId, ApiError> {
    NodeId::new(text).map_err(|error| ApiError::from_text(StatusCode::BAD_REQUEST, "bad_name", &error))
}

pub(crate) fn wait_of(asked_ms: Option<u64>, usual: Duration) -> Duration {
    asked_ms.map_or(usual, Duration::from_millis).min(MAX_WAIT)
}
