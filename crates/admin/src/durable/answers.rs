//! The answers and errors that the routes for durable children share.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::Json;
use axum::http::StatusCode;
use process_hub_durable::{DurableError, ErrorKind};
use serde_json::{Value, json};

use crate::http::error::ApiError;

pub(crate) type Answer<T> = Result<Json<T>, ApiError>;

pub(crate) fn ok((): ()) -> Json<Value> {
    Json(json!({"status": "ok"}))
}

pub(crate) fn failed(error: DurableError) -> ApiError {
    let (status, code) = match error.kind() {
        // Error `unknown_kind` (404): this node has no such durable kind or activity
        ErrorKind::UnknownKind => (StatusCode::NOT_FOUND, "unknown_kind"),
        ErrorKind::NotFound => (StatusCode::NOT_FOUND, "unknown_child"),
        ErrorKind::Invalid => (StatusCode::BAD_REQUEST, "bad_message"),
        ErrorKind::Failed => (StatusCode::INTERNAL_SERVER_ERROR, "child_failed"),
        // Error `unreadable` (500): the durable child's record cannot be read, and stays as it is
        ErrorKind::Unreadable => (StatusCode::INTERNAL_SERVER_ERROR, "unreadable"),
        // Error `newer` (409): a node cannot read a durable child's state, a message or a reply, or its turn would
        //   erase a field, so it probably runs another release; try again after the rollout, under the same key
        ErrorKind::Newer => (StatusCode::CONFLICT, "newer"),
        // Error `index_outdated` (409): the search needs a [reindex](../durable/indexes.md)
        ErrorKind::IndexOutdated => (StatusCode::CONFLICT, "index_outdated"),
        // Error `record_full` (507): the durable child's record has reached its [limit](limits.md#a-childs-record)
        ErrorKind::Full => (StatusCode::INSUFFICIENT_STORAGE, "record_full"),
        // Error `key_reused` (422): the idempotency key was used for another message
        ErrorKind::KeyReused => (StatusCode::UNPROCESSABLE_ENTITY, "key_reused"),
        // Error `overloaded` (503): too many requests wait at the node or the child
        ErrorKind::Overloaded => (StatusCode::SERVICE_UNAVAILABLE, "overloaded"),
        // Error `store_failed` (503): the store kept failing until the deadline
        ErrorKind::Store => (StatusCode::SERVICE_UNAVAILABLE, "store_failed"),
        // Error `maintenance` (503): a [backup, restore or move](../durable/backup.md) holds calls back
        ErrorKind::Maintenance => (StatusCode::SERVICE_UNAVAILABLE, "maintenance"),
        ErrorKind::OtherStore => (StatusCode::SERVICE_UNAVAILABLE, "other_store"),
        ErrorKind::Closed => (StatusCode::SERVICE_UNAVAILABLE, "closed"),
        ErrorKind::Timeout => (StatusCode::GATEWAY_TIMEOUT, "timeout"),
        _ => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
    };

    // `Invalid` and `Failed` errors end with text from a parser or a child, not with a hint, so add one.
    let answer = match error.kind() {
        ErrorKind::Invalid => ApiError::new(status, code, &error, "see the kind's manual for what it takes"),
        ErrorKind::Failed => ApiError::new(status, code, &error, "see the log of the child's node"),
        _ => ApiError::from_text(status, code, &error),
    };
    answer.with_handled(error.may_have_taken_effect())
}

/// The answer to an error of an operation that takes a prefix of ids.
pub(crate) fn bad_prefix(error: DurableError) -> ApiError {
    match error.kind() {
        ErrorKind::Invalid => ApiError::from_text(StatusCode::BAD_REQUEST, "bad_id", &error),
        _ => failed(error),
    }
}
