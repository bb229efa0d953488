//! Routes that start, stop and call children.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::collections::HashSet;
use std::time::Duration;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use data_encoding::HEXLOWER_PERMISSIVE;
use process_hub_core::id::{ChildId, Kind, NodeId};
use process_hub_core::request::{self, ChildFailure, StopResult};
use process_hub_core::spec::ChildSpec;
use process_hub_typed::{Hub, JsonError, NodeHandle, StartError, StopError};
use serde_json::Value;

use crate::http::body::{Batch, LimitedJson, Message};
use crate::http::error::ApiError;
use crate::http::params::{WaitParams, child_id, hub, node_id, wait_of};
use crate::http::refusals::{call_failed, closed, unknown_child};
use crate::reports::encode;
use crate::shared::api::{Initiated, Mapping, NewChild, StartBody, StopBody};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const DEFAULT_CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a child that was just started through another node to appear in the local registry. This
/// usually takes a millisecond.
const REPLICATION_WAIT: Duration = Duration::from_millis(250);
/// How often to poll the local registry while waiting for a child that was just started through another node.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) async fn start(
    State(node): State<NodeHandle>,
    path: Result<Path<String>, PathRejection>,
    body: Result<Batch<StartBody>, ApiError>,
) -> Result<Response, ApiError> {
    let Path(name) = path?;
    let LimitedJson(body) = body?;
    let hub = hub(&node, &name)?;
    let specs = specs(&hub, &body.children)?;
    let mut start = hub.start_children(specs);
    if let Some(nodes) = &body.child_mapping {
        start = start.child_mapping(mapping(nodes)?);
    }

    let start = start
        .on_failure(body.on_failure)
        .check_existing(body.check_existing)
        .disable_logging(body.disable_logging)
        .timeout(wait_of(body.timeout_ms, DEFAULT_TIMEOUT));
    if !body.wait {
        start.initiate().await.map_err(|error| start_refused(&error))?;
        return Ok(initiated());
    }

    let result = start.await.map_err(|error| start_refused(&error))?;
    Ok(Json(encode::start_result(&result)).into_response())
}

pub(crate) async fn stop(
    State(node): State<NodeHandle>,
    path: Result<Path<String>, PathRejection>,
    body: Result<Batch<StopBody>, ApiError>,
) -> Result<Response, ApiError> {
    let Path(name) = path?;
    let LimitedJson(body) = body?;
    let hub = hub(&node, &name)?;

    let id = |(at, id): (usize, &String)| child_id(id).map_err(|error| error.with_context(format_args!("ids[{at}]")));
    let ids = body.ids.iter().enumerate().map(id).collect::<Result<Vec<_>, _>>()?;
    if let Some(id) = first_repeated(&ids) {
        // Error `duplicate_id` (400): a batch names a child twice
        return Err(ApiError::bad_request(
            "duplicate_id",
            format!("`{id}` occurs twice in the batch"),
            "name each child once",
        ));
    }

    wait_until_registered(&hub, &ids).await;
    match stop_ids(&hub, ids, body.wait, body.timeout_ms).await? {
        None => Ok(initiated()),
        Some(result) => Ok(Json(encode::stop_result(&result)).into_response()),
    }
}

pub(crate) async fn stop_one(
    State(node): State<NodeHandle>,
    path: Result<Path<(String, String)>, PathRejection>,
    wait: Result<Query<WaitParams>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Path((name, id)) = path?;
    let Query(wait) = wait?;
    let hub = hub(&node, &name)?;
    let id = child_id(&id)?;
    wait_until_registered(&hub, std::slice::from_ref(&id)).await;

    match stop_ids(&hub, vec![id.clone()], wait.wait.unwrap_or(true), wait.timeout_ms).await? {
        None => Ok(initiated()),
        Some(result) if result.errors.iter().any(|error| error.reason == ChildFailure::NotFound) => {
            Err(unknown_child(&hub, &id))
        }
        Some(result) => Ok(Json(encode::stop_result(&result)).into_response()),
    }
}

pub(crate) async fn call(
    State(node): State<NodeHandle>,
    path: Result<Path<(String, String)>, PathRejection>,
    wait: Result<Query<WaitParams>, QueryRejection>,
    body: Result<Message, ApiError>,
) -> Result<Json<Value>, ApiError> {
    let prepared = async {
        let Path((name, id)) = path?;
        let Query(wait) = wait?;
        let LimitedJson(message) = body?;
        let hub = hub(&node, &name)?;
        let id = child_id(&id)?;
        let timeout = wait_of(wait.timeout_ms, DEFAULT_CALL_TIMEOUT);
        let kind = kind_of(&hub, &id, timeout).await?;

        // Error `bad_message` (400): the value is too large, or does not fit the kind's type on the node that you ask
        let payload = hub
            .json()
            .encode_message(&kind, &message)
            .map_err(|error| json_refused("bad_message", &error))?;
        Ok::<_, ApiError>((hub.child(&id).raw().with_timeout(timeout), hub, kind, payload))
    };

    let (child, hub, kind, payload) = prepared.await.map_err(|error| error.with_handled(false))?;
    let reply = child
        .call(payload)
        .await
        .map_err(|error| call_failed(&error).with_handled(error.may_have_been_handled()))?;
    hub.json().decode_reply(&kind, &reply).map(Json).map_err(|error| {
        let hint = "the child's node and this one know different versions of its kind; it has handled the message";
        // Error `bad_reply` (502): the child has handled the message, but this node cannot decode the reply
        ApiError::new(StatusCode::BAD_GATEWAY, "bad_reply", error, hint).with_handled(true)
    })
}

/// Returns the kind of the child `id`, or an error if the registry does not have that child.
pub(crate) async fn kind_of(hub: &Hub, id: &ChildId, timeout: Duration) -> Result<Kind, ApiError> {
    // Wait until this node has joined the hub. Before that, its registry is incomplete, and it would reject a call to a
    // child that runs elsewhere.
    let _ = tokio::time::timeout(timeout, hub.joined()).await;
    wait_until_registered(hub, std::slice::from_ref(id)).await;
    let spec = hub.child(id).lookup().and_then(|lookup| lookup.spec);
    spec.map(|spec| spec.kind.clone()).ok_or_else(|| unknown_child(hub, id))
}

/// Waits briefly until all `ids` are in the local registry. A client may have just started these
/// children through another node.
pub(crate) async fn wait_until_registered(hub: &Hub, ids: &[ChildId]) {
    let come = async {
        for id in ids {
            // The report of a running copy can overtake the child's start, which comes from another node.
            while hub.child(id).lookup().is_none_or(|lookup| lookup.spec.is_none()) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    };

    // A node without peers has no updates to wait for.
    if hub.members().iter().any(|member| member.node != hub.member().node) {
        let _ = tokio::time::timeout(REPLICATION_WAIT, come).await;
    }
}

/// Converts a JSON batch to child specs. Rejects the whole batch if one child is invalid.
pub fn specs(hub: &Hub, children: &[NewChild]) -> Result<Vec<ChildSpec>, ApiError> {
    let read = |(at, child)| spec(hub, at, child).map_err(|error| error.with_child(&child.id));
    let specs = children.iter().enumerate().map(read).collect::<Result<Vec<_>, _>>()?;
    match first_repeated(specs.iter().map(|spec| &spec.id)) {
        None => Ok(specs),
        Some(id) => Err(ApiError::bad_request(
            "duplicate_id",
            format!("`{id}` occurs twice in the batch"),
            "give each child an id of its own; nothing was started",
        )),
    }
}

/// Parses the mapping from children to nodes for a guided hub, in which the caller places the children.
pub fn mapping(mapping: &Mapping) -> Result<Vec<(ChildId, Vec<NodeId>)>, ApiError> {
    let nodes = |(id, nodes): (&String, &Vec<String>)| {
        let named = nodes.iter().map(|node| node_id(node)).collect::<Result<Vec<_>, ApiError>>();
        Ok((child_id(id)?, named.map_err(|error| error.with_child(id))?))
    };
    mapping.iter().map(nodes).collect()
}

/// Converts one child to a spec. `at` is its index in the batch, for error messages.
fn spec(hub: &Hub, at: usize, child: &NewChild) -> Result<ChildSpec, ApiError> {
    let id = child_id(&child.id).map_err(|error| error.with_context(format_args!("children[{at}].id")))?;
    // Error `bad_kind` (400): a kind's name is invalid
    let kind = Kind::new(&child.kind)
        .map_err(|error| ApiError::from_text(StatusCode::BAD_REQUEST, "bad_kind", &error).with_context("kind"))?;
    let args = args(hub, &kind, child)?;
    let restart = child
        .restart
        .or_else(|| hub.operator().default_restart(&kind))
        .unwrap_or_default();
    let spec = ChildSpec::new(id, kind, args)
        .restart(restart)
        .metadata(encode::metadata_in(&child.metadata));
    Ok(spec.requires(&child.requires))
}

fn args(hub: &Hub, kind: &Kind, child: &NewChild) -> Result<Vec<u8>, ApiError> {
    let Some(hex) = &child.args_hex else {
        return hub.json().encode_args(kind, &child.args).map(Vec::from).map_err(|error| {
            let field = if matches!(error, JsonError::UnknownKind { .. }) {
                "kind"
            } else {
                "args"
            };

            // Error `bad_args` (400): the value is too large, or does not fit the kind's type on the node that you ask
            json_refused("bad_args", &error).with_context(field)
        });
    };

    if !child.args.is_null() {
        return Err(ApiError::bad_request("bad_args", "it has both args and args_hex", "give one of them"));
    }

    let bad = |error| {
        ApiError::bad_request("bad_args", error, "give two hexadecimal digits for each byte").with_context("args_hex")
    };
    HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).map_err(bad)
}

async fn stop_ids(
    hub: &Hub,
    ids: Vec<ChildId>,
    wait: bool,
    timeout_ms: Option<u64>,
) -> Result<Option<StopResult>, ApiError> {
    let stop = hub.stop_children(ids).timeout(wait_of(timeout_ms, DEFAULT_TIMEOUT));
    if !wait {
        stop.initiate().await.map_err(|error| stop_refused(&error))?;
        return Ok(None);
    }
    stop.await.map(Some).map_err(|error| stop_refused(&error))
}

fn first_repeated<'a>(ids: impl IntoIterator<Item = &'a ChildId>) -> Option<&'a ChildId> {
    let mut seen = HashSet::new();
    ids.into_iter().find(|id| !seen.insert(*id))
}

fn initiated() -> Response {
    Json(Initiated { status: "initiated".to_owned() }).into_response()
}

fn start_refused(error: &StartError) -> ApiError {
    use request::StartError as Why;

    let why = match error {
        StartError::Refused(why) => why,
        // Error `refused` (409): any other refusal, such as by a
        //   [custom distribution](../strategies/custom-strategies.md#setting-up-and-refusing-starts)
        StartError::Distribution(_) => return ApiError::from_text(http_status_of("refused"), "refused", error),
        _ => return closed(),
    };

    let code = match why {
        // Error `already_started` (409): a child with this id exists
        Why::AlreadyStarted(_) => "already_started",
        // Error `too_large` (400): a spec or its metadata is over the [limit](limits.md#ordinary-children)
        Why::TooLarge { .. } => "too_large",
        // Error `missing_child_mapping` (400): a start in a guided hub names no nodes
        Why::MissingChildMapping(_) => "missing_child_mapping",
        // Error `invalid_child_mapping` (400): the mapping of a start in a guided hub cannot be used
        Why::InvalidChildMapping(_) => "invalid_child_mapping",
        // Error `child_mapping_mismatch` (400): the mapping omits a child
        Why::ChildMappingMismatch(_) => "child_mapping_mismatch",
        // Error `child_replication_mismatch` (400): the mapping does not name one node for each copy
        Why::ChildReplicationMismatch { .. } => "child_replication_mismatch",
        Why::UnknownHub(_) => "unknown_hub",
        Why::Locked(_) => "locked",
        Why::Joining(_) => "joining",
        Why::Leaving => "leaving",
        Why::Overloaded(_) => "overloaded",
        Why::TimedOut => "timeout",
        _ => "refused",
    };

    ApiError::from_text(http_status_of(code), code, why)
}

fn stop_refused(error: &StopError) -> ApiError {
    use request::StopError as Why;

    let StopError::Refused(why) = error else { return closed() };
    let code = match why {
        Why::UnknownHub(_) => "unknown_hub",
        Why::Locked(_) => "locked",
        Why::Joining(_) => "joining",
        Why::Leaving => "leaving",
        Why::Overloaded(_) => "overloaded",
        Why::TimedOut => "timeout",
        _ => "refused",
    };

    ApiError::from_text(http_status_of(code), code, why)
}

/// The HTTP status for the error code of a rejected batch.
fn http_status_of(code: &str) -> StatusCode {
    match code {
        "too_large" => StatusCode::BAD_REQUEST,
        "missing_child_mapping" | "invalid_child_mapping" => StatusCode::BAD_REQUEST,
        "child_mapping_mismatch" | "child_replication_mismatch" => StatusCode::BAD_REQUEST,
        "unknown_hub" => StatusCode::NOT_FOUND,
        "locked" | "joining" | "leaving" | "overloaded" => StatusCode::SERVICE_UNAVAILABLE,
        "timeout" => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::CONFLICT,
    }
}

fn json_refused(code: &'static str, error: &JsonError) -> ApiError {
    match error {
        JsonError::UnknownKind { kind, known } => {
            let hint = format!("this node knows {known}; nothing was done");
            // Error `unknown_kind` (400): this node has not registered the kind
            ApiError::bad_request("unknown_kind", format!("unknown kind `{kind}`"), hint)
        }
        other => ApiError::bad_request(code, other, "see the kind's manual for what it takes; nothing was done"),
    }
}
