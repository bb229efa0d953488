//! Routes that end or retry a pending activity or ask of a durable child, or fire its alarm.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use process_hub_durable::{DurableError, ErrorKind};
use process_hub_typed::NodeHandle;
use serde_json::Value;

use crate::durable::answers::{Answer, failed, ok};
use crate::durable::params::durables;
use crate::http::error::ApiError;
use crate::http::handler::{delete, post};
use crate::http::params::child_id;

/// The hub, the child's kind and id, and the request's id or the alarm's name.
type RequestPath = Result<Path<(String, String, String, String)>, PathRejection>;

pub(crate) fn routes() -> Router<NodeHandle> {
    let dropping = |node, path| end(node, path, false);
    let failing = |node, path| end(node, path, true);
    Router::new()
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/requests/{request}", delete(dropping))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/requests/{request}/fail", post(failing))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/requests/{request}/retry", post(retry))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/alarms/{alarm}/fire", post(fire))
}

async fn end(State(node): State<NodeHandle>, path: RequestPath, fails: bool) -> Answer<Value> {
    let Path((name, kind, id, request)) = path?;
    let durables = durables(&node, &name)?;
    child_id(&id)?;

    let is_found = match fails {
        true => durables.fail_request(&kind, &id, &request).await,
        false => durables.drop_request(&kind, &id, &request).await,
    };
    let problem = format!("{kind} `{id}` has no pending request {request}");
    // Error `no_request` (404): the durable child has no such activity or ask
    let absent = || ApiError::not_found("no_request", problem, "it may have ended meanwhile, so show the child again");

    // These errors end with their own remedies.
    let refused = |error: DurableError| match error.kind() {
        ErrorKind::Invalid => ApiError::from_text(StatusCode::BAD_REQUEST, "bad_message", &error).with_handled(false),
        _ => failed(error),
    };
    is_found.map_err(refused)?.then(|| ok(())).ok_or_else(absent)
}

async fn retry(State(node): State<NodeHandle>, path: RequestPath) -> Answer<Value> {
    let Path((name, kind, id, request)) = path?;
    let is_found = durables(&node, &name)?
        .retry_request(&kind, &id, &request)
        .await
        .map_err(failed)?;
    let problem = format!("{kind} `{id}` has no request {request} that waits for a retry");
    is_found
        .then(|| ok(()))
        .ok_or_else(|| ApiError::not_found("no_request", problem, "show the child again"))
}

async fn fire(State(node): State<NodeHandle>, path: RequestPath) -> Answer<Value> {
    let Path((name, kind, id, alarm)) = path?;
    let is_found = durables(&node, &name)?.fire_alarm(&kind, &id, &alarm).await.map_err(failed)?;
    let problem = format!("{kind} `{id}` has no alarm `{alarm}`");
    // Error `no_alarm` (404): the durable child has no such alarm
    is_found
        .then(|| ok(()))
        .ok_or_else(|| ApiError::not_found("no_alarm", problem, "show the child again"))
}
