//! Routes for the messages between durable children that have not arrived.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::{Json, Router};
use process_hub_durable::store::Due;
use process_hub_durable::{RecordInfo, SentMessage};
use process_hub_typed::{ChildId, NodeHandle};
use serde::Deserialize;
use serde_json::Value;

use crate::durable::answers::{Answer, failed, ok};
use crate::durable::params::{ChildPath, KindPath, durables};
use crate::http::error::ApiError;
use crate::http::handler::{delete, get, post};
use crate::shared::api::durable::{MessageRow, MessagesRow, SenderRow, SendersRow};

/// The hub, the sender's kind and id, and the message's number.
type MessagePath = Result<Path<(String, String, String, u64)>, PathRejection>;

pub(crate) fn routes() -> Router<NodeHandle> {
    Router::new()
        .route("/v1/hubs/{hub}/senders/{kind}", get(senders))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/messages", get(messages))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/messages/{number}", delete(drop_message))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/messages/{number}/redeliver", post(redeliver))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Page<T> {
    after: Option<T>,
}

async fn senders(
    State(node): State<NodeHandle>,
    path: KindPath,
    page: Result<Query<Page<String>>, QueryRejection>,
) -> Answer<SendersRow> {
    let Path((name, kind)) = path?;
    let Query(page) = page?;
    let due = |text: String| {
        let due = text
            .split_once(':')
            .and_then(|(at, id)| Some(Due(at.parse::<u64>().ok()?, id.parse().ok()?)));
        due.filter(|due| i64::try_from(due.0).is_ok()).ok_or_else(|| {
            ApiError::bad_request("malformed_request", "`after` is no place in the list", "give a page's `next`")
        })
    };

    let page = durables(&node, &name)?
        .senders(&kind, page.after.map(due).transpose()?)
        .await
        .map_err(failed)?;
    let row = |(id, it): (ChildId, RecordInfo)| SenderRow { id: id.to_string(), unsent: it.unsent, parked: it.parked };
    let next = page.next.map(|Due(at_ms, id)| format!("{at_ms}:{id}"));
    Ok(Json(SendersRow { senders: page.senders.into_iter().map(row).collect(), next }))
}

async fn messages(
    State(node): State<NodeHandle>,
    path: ChildPath,
    page: Result<Query<Page<u64>>, QueryRejection>,
) -> Answer<MessagesRow> {
    let Path((name, kind, id)) = path?;
    let Query(page) = page?;
    let messages = durables(&node, &name)?.messages(&kind, &id, page.after).await.map_err(failed)?;
    let row = |it: SentMessage| MessageRow {
        message: it.json().unwrap_or_default(),
        number: it.number,
        kind: it.kind,
        id: it.id.to_string(),
        sent_ms: it.sent_ms,
        error: it.error,
        parked: it.is_parked,
        may_have_taken_effect: it.may_have_taken_effect,
        ask: it.is_ask,
    };

    Ok(Json(MessagesRow {
        next: messages.last().map(|it| it.number),
        messages: messages.into_iter().map(row).collect(),
    }))
}

async fn redeliver(State(node): State<NodeHandle>, path: MessagePath) -> Answer<Value> {
    let Path((name, kind, id, number)) = path?;
    let is_found = durables(&node, &name)?.redeliver(&kind, &id, number).await.map_err(failed)?;
    found(is_found, format!("{kind} `{id}` has no parked message {number}"))
}

async fn drop_message(State(node): State<NodeHandle>, path: MessagePath) -> Answer<Value> {
    let Path((name, kind, id, number)) = path?;
    let is_found = durables(&node, &name)?.drop_message(&kind, &id, number).await.map_err(failed)?;
    found(is_found, format!("{kind} `{id}` has no unsent or parked message {number}"))
}

fn found(is_found: bool, problem: String) -> Answer<Value> {
    // Error `no_message` (404): the durable child has no such message
    is_found
        .then(|| ok(()))
        .ok_or_else(|| ApiError::not_found("no_message", problem, "list its messages again"))
}
