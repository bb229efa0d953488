//! The margin of a hub's quorum and the cause of its lock, in responses and errors.

use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{RawPathParams, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use process_hub::{Hub, Margin, NodeHandle, NodeId, NotReady};

use crate::error::ApiError;
use crate::routes::hub;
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

pub(crate) fn lock_row(hub: &Hub) -> Option<LockRow> {
    let lock = hub.operator().lock_cause()?;
    Some(LockRow { cause: lock.code().to_owned(), message: lock.to_string(), hint: lock.remedy() })
}

/// The error for a hub that is locked, with the cause and the remedy. `None` if the lock has ended meanwhile.
fn locked(hub: &Hub) -> Option<ApiError> {
    let LockRow { message, hint, .. } = lock_row(hub)?;
    Some(ApiError::unavailable("locked", format!("hub `{}` is locked: {message}", hub.id()), hint))
}

/// The answer to a readiness probe if the quorum of one of the node's hubs is the obstacle. Only a caller that
/// `is_trusted` gets the names of hubs and nodes.
pub(crate) fn not_ready(node: &NodeHandle, is_leaving: bool, is_trusted: bool) -> Option<ApiError> {
    node.hubs().iter().find_map(|hub| match hub.readiness().err()? {
        NotReady::Locked if is_trusted && !is_leaving => locked(hub),
        why @ NotReady::NeededForQuorum => {
            let place = if is_trusted { format!("in hub `{}`, ", hub.id()) } else { String::new() };
            let hint = "start another node, stop all nodes, or force the leave with a second signal";
            Some(ApiError::unavailable(why.code(), format!("{place}{why}"), hint))
        }
        _ => None,
    })
}

/// Marks the response to a request that a locked hub has rejected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Locked;

/// Adds the cause and the remedy to such a response. The core's errors name only the hub.
pub(crate) async fn explain_locks(
    State(node): State<NodeHandle>,
    path: Result<RawPathParams, RawPathParamsRejection>,
    request: Request,
    next: Next,
) -> Response {
    let response = next.run(request).await;
    let path = path.ok().filter(|_| response.extensions().get::<Locked>().is_some());
    let name = path.iter().flatten().find(|(key, _)| *key == "hub");
    let explained = name.and_then(|(_, name)| locked(&hub(&node, name).ok()?));
    explained.map_or(response, IntoResponse::into_response)
}
