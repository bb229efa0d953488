//! Describes a hub's quorum in responses and errors: how many more nodes may fail, and why the hub is locked (has
//! stopped serving for lack of a quorum).
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{RawPathParams, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use process_hub_core::config::limits;
use process_hub_typed::{Hub, Margin, NodeHandle, NodeId, NotReady};

use crate::http::error::{ApiError, Locked};
use crate::http::params::hub;
use crate::shared::api::quorum::{LockRow, QuorumRow};

pub(crate) fn quorum_row(margin: &Margin) -> QuorumRow {
    let names = |nodes: &[NodeId]| nodes.iter().map(ToString::to_string).collect();
    QuorumRow {
        needed: margin.needed,
        margin: margin.spare(),
        counting: names(&margin.counting),
        leaving: names(&margin.leaving),
        waiting: names(&margin.waiting),
        absent: names(&margin.absent),
    }
}

/// Refuses a cluster size that would lock a serving hub, and so stop all its children.
pub(crate) fn check_size(hub: &Hub, size: u32) -> Result<(), ApiError> {
    let settings = hub.operator().settings();
    let is_majority = settings
        .effective
        .iter()
        .any(|(name, value)| name == "partition" && value.starts_with("majority"));
    let up = hub.members().len();

    // The core refuses a size beyond the limit.
    if hub.is_locked() || !is_majority || !(2 * up..=limits::MEMBERS).contains(&(size as usize)) {
        return Ok(());
    }

    let message = format!("a size of {size} would lock hub `{}`: its {up} nodes would be no majority", hub.id());
    let hint = "correct the size, or stop all children anyway: reset-cluster-size --force, or ?force=true";
    // Error `would_lock` (409): the new cluster size would lock the hub
    Err(ApiError::new(StatusCode::CONFLICT, "would_lock", message, hint))
}

pub(crate) fn lock_row(hub: &Hub) -> Option<LockRow> {
    let lock = hub.operator().lock_cause()?;
    Some(LockRow { cause: lock.code().to_owned(), message: lock.to_string(), hint: lock.remedy() })
}

/// Builds the error for a hub that is locked, with the cause and the remedy. Returns `None` if the hub is no longer
/// locked.
fn locked(hub: &Hub) -> Option<ApiError> {
    let LockRow { message, hint, .. } = lock_row(hub)?;
    Some(ApiError::unavailable("locked", format!("hub `{}` is locked: {message}", hub.id()), hint))
}

/// Returns the answer to a readiness probe if the node is not ready because of a hub's quorum. The answer names hubs
/// and nodes only if `is_trusted` is set.
pub(crate) fn not_ready(node: &NodeHandle, is_leaving: bool, is_trusted: bool) -> Option<ApiError> {
    node.hubs().iter().find_map(|hub| match hub.readiness().err()? {
        NotReady::Locked if is_trusted && !is_leaving => locked(hub),
        why @ NotReady::NeededForQuorum => {
            let place = if is_trusted {
                format!("in hub `{}`, ", hub.id())
            } else {
                String::new()
            };
            let hint = "start another node, stop all nodes, or force the leave with a second signal";
            Some(ApiError::unavailable(why.code(), format!("{place}{why}"), hint))
        }
        _ => None,
    })
}

/// Middleware that adds the cause and the remedy to a response marked `Locked`. The errors from the core crate name
/// only the hub.
pub(crate) async fn explain_locks(
    State(node): State<NodeHandle>,
    path: Result<RawPathParams, RawPathParamsRejection>,
    request: Request,
    next: Next,
) -> Response {
    let response = next.run(request).await;
    if response.extensions().get::<Locked>().is_none() {
        return response;
    }

    let path = path.ok();
    let name = path.iter().flatten().find(|(key, _)| *key == "hub");
    let explained = name.and_then(|(_, name)| locked(&hub(&node, name).ok()?));
    explained.map_or(response, IntoResponse::into_response)
}
