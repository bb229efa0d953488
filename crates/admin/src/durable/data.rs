//! Routes for the data of durable children: their rows, calls and deletions of many at once, and erasures.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::{Json, Router};
use data_encoding::HEXLOWER;
use process_hub_durable::__private;
use process_hub_durable::{Erasure, ErasurePage};
use process_hub_typed::{ChildId, NodeHandle};
use serde::Deserialize;
use serde_json::Value;

use crate::durable::answers::{Answer, bad_prefix, failed};
use crate::durable::params::{ChildPath, KindPath, durables};
use crate::http::body::LimitedJson;
use crate::http::error::ApiError;
use crate::http::handler::{get, post};
use crate::http::params::{child_id, wait_of};
use crate::shared::api::durable::{LinesRow, MOST_AT_ONCE};

pub(crate) fn routes() -> Router<NodeHandle> {
    Router::new()
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/rows", get(rows))
        .route("/v1/hubs/{hub}/call-each/{kind}", post(call_each))
        .route("/v1/hubs/{hub}/delete-each/{kind}", post(delete_each))
        .route("/v1/hubs/{hub}/erase/{kind}", post(erase))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RowChoice {
    name: Option<String>,
    after: Option<String>,
}

async fn rows(
    State(node): State<NodeHandle>,
    path: ChildPath,
    choice: Result<Query<RowChoice>, QueryRejection>,
) -> Answer<LinesRow<Value>> {
    let Path((name, kind, id)) = path?;
    let Query(choice) = choice?;
    child_id(&id)?;

    let invalid =
        |_| ApiError::bad_request("malformed_request", "`after` is invalid", "give the `next` of the previous page");
    let from = HEXLOWER.decode(choice.after.unwrap_or_default().as_bytes()).map_err(invalid)?;
    let page = __private::rows(&durables(&node, &name)?, &kind, &id, choice.name.as_deref(), &from)
        .await
        .map_err(failed)?;

    // Error `no_record` (404): the durable child was never stored
    let absent = || ApiError::not_found("no_record", format!("{kind} `{id}` has no record"), "correct the id");
    let (lines, next) = page.ok_or_else(absent)?;
    Ok(Json(LinesRow { lines, next: next.map(|next| HEXLOWER.encode(&next)) }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Calls {
    ids: Vec<ChildId>,
    key: String,
    message: Value,
    timeout_ms: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Each {
    ids: Vec<ChildId>,
    key: String,
    timeout_ms: Option<u64>,
}

async fn call_each(
    State(node): State<NodeHandle>,
    path: KindPath,
    body: LimitedJson<Calls>,
) -> Answer<LinesRow<Value>> {
    let Calls { ids, key, message, timeout_ms } = body.0;
    change_each(node, path, Each { ids, key, timeout_ms }, Some(message)).await
}

async fn delete_each(
    State(node): State<NodeHandle>,
    path: KindPath,
    body: LimitedJson<Each>,
) -> Answer<LinesRow<Value>> {
    change_each(node, path, body.0, None).await
}

async fn change_each(node: NodeHandle, path: KindPath, each: Each, message: Option<Value>) -> Answer<LinesRow<Value>> {
    let Path((name, kind)) = path?;
    let Each { ids, key, timeout_ms } = each;
    if ids.len() > usize::from(MOST_AT_ONCE) {
        let message = format!("the request has {} ids, and the limit is {MOST_AT_ONCE}", ids.len());
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message, "send fewer; nothing was done"));
    }

    let timeout = timeout_ms.map(|asked| wait_of(Some(asked), Duration::ZERO));
    let lines = __private::change_each(&durables(&node, &name)?, &kind, &ids, &key, message.as_ref(), timeout).await;
    Ok(Json(LinesRow { lines: lines.map_err(failed)?, next: None }))
}

async fn erase(State(node): State<NodeHandle>, path: KindPath, body: LimitedJson<Erasure>) -> Answer<ErasurePage> {
    let Path((name, kind)) = path?;
    durables(&node, &name)?
        .erase(&kind, &body.0)
        .await
        .map(Json)
        .map_err(bad_prefix)
}
