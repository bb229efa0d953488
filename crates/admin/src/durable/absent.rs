//! Replaces this folder in a build without the feature `durable`, and answers as a hub without durable kinds does.

use std::time::Duration;

use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use process_hub_typed::{ChildId, Hub, NodeHandle};
use serde::Deserialize;

use crate::http::error::ApiError;
use crate::http::handler::{delete, get, post};
use crate::http::params::hub;
use crate::http::refusals::no_store;
use crate::server::streams::Streams;

/// `.ci/features` checks that these are the paths and methods of the other files.
pub(crate) fn routes(_: Streams) -> Router<NodeHandle> {
    Router::new()
        .route("/v1/hubs/{hub}/durable", get(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}", get(refuse).merge(post(refuse)))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}", get(refuse).merge(delete(refuse)))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/call", post(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/query", post(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/explain", get(refuse))
        .route("/v1/hubs/{hub}/keep-keys/{kind}", post(refuse))
        .route("/v1/hubs/{hub}/adopt-store", post(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/events", get(refuse))
        .route("/v1/hubs/{hub}/maintenance", get(refuse).merge(post(refuse)).merge(delete(refuse)))
        .route("/v1/hubs/{hub}/maintenance/hold", post(refuse))
        .route("/v1/hubs/{hub}/maintenance/finish-attempts", post(refuse))
        .route("/v1/hubs/{hub}/snapshot", get(refuse))
        .route("/v1/hubs/{hub}/retire/{kind}", post(refuse))
        .route("/v1/hubs/{hub}/archive", get(refuse).merge(post(refuse)))
        .route("/v1/hubs/{hub}/archive/{kind}", get(refuse).merge(delete(refuse)))
        .route("/v1/hubs/{hub}/archive/{kind}/versions", get(refuse))
        .route("/v1/hubs/{hub}/archive/{kind}/check", post(refuse))
        .route("/v1/hubs/{hub}/search/{kind}", post(refuse))
        .route("/v1/hubs/{hub}/reindex/{kind}", post(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/rows", get(refuse))
        .route("/v1/hubs/{hub}/call-each/{kind}", post(refuse))
        .route("/v1/hubs/{hub}/delete-each/{kind}", post(refuse))
        .route("/v1/hubs/{hub}/erase/{kind}", post(refuse))
        .route("/v1/hubs/{hub}/senders/{kind}", get(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/messages", get(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/messages/{number}", delete(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/messages/{number}/redeliver", post(refuse))
        .route("/v1/hubs/{hub}/inbox", get(refuse).merge(post(refuse)).merge(delete(refuse)))
        .route("/v1/hubs/{hub}/inbox-schema", get(refuse))
        .route("/v1/hubs/{hub}/inbox/{kind}", get(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/requests/{request}", delete(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/requests/{request}/fail", post(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/requests/{request}/retry", post(refuse))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/alarms/{alarm}/fire", post(refuse))
        .route("/v1/hubs/{hub}/activities", get(refuse))
        .route("/v1/hubs/{hub}/activities/{activity}", post(refuse))
}

#[derive(Deserialize)]
struct InHub {
    hub: String,
}

async fn refuse(State(node): State<NodeHandle>, path: Result<Path<InHub>, PathRejection>) -> Result<(), ApiError> {
    let name = path?.0.hub;
    hub(&node, &name)?;
    Err(no_store(&name))
}

pub(crate) async fn starting_with(
    _: &NodeHandle,
    hub: &str,
    _kind: &str,
    _prefix: &str,
    _after: Option<ChildId>,
    _limit: usize,
) -> Result<Vec<(ChildId, ChildId)>, ApiError> {
    Err(no_store(hub))
}

pub(crate) fn check_served(_: &NodeHandle, _is_trusted: bool) -> Result<(), ApiError> {
    Ok(())
}

pub(crate) async fn attempts_end_within(_: &Hub, _limit: Duration) -> bool {
    true
}
