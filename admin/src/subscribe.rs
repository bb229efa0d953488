//! Streams the events that a child publishes, as server-sent events.

use std::sync::Arc;

use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{Extension, Path, State};
use axum::response::Response;
use axum::routing::get;
use futures_util::{Stream, StreamExt, stream};
use process_hub::{NodeHandle, Subscription, Update};
use serde_json::{Value, json};

use crate::departure::Client;
use crate::durable::{durables, failed};
use crate::error::ApiError;
use crate::events::Streams;
use crate::routes::{child_id, hub};
use crate::write::{DEFAULT_CALL_TIMEOUT, call_failed, kind_of};

pub(crate) fn routes(streams: Streams) -> Router<NodeHandle> {
    Router::new()
        .route("/v1/hubs/{hub}/children/{id}/events", get(of_child).layer(Extension(streams.clone())))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/events", get(of_durable).layer(Extension(streams)))
}

async fn of_child(
    State(node): State<NodeHandle>,
    Extension(streams): Extension<Streams>,
    client: Option<Extension<Arc<Client>>>,
    path: Result<Path<(String, String)>, PathRejection>,
) -> Result<Response, ApiError> {
    let Path((name, id)) = path?;
    let (hub, id) = (hub(&node, &name)?, child_id(&id)?);
    // Check that the child exists, because a mistyped id would otherwise give a stream that stays empty.
    kind_of(&hub, &id, DEFAULT_CALL_TIMEOUT).await?;
    let subscription = hub.child(&id).raw().subscribe().await.map_err(|error| call_failed(&error))?;
    streams.serve(client, as_json(subscription)).await
}

async fn of_durable(
    State(node): State<NodeHandle>,
    Extension(streams): Extension<Streams>,
    client: Option<Extension<Arc<Client>>>,
    path: Result<Path<(String, String, String)>, PathRejection>,
) -> Result<Response, ApiError> {
    let Path((name, kind, id)) = path?;
    let subscription = durables(&node, &name)?.subscribe(&kind, &id).await.map_err(failed)?;
    streams.serve(client, as_json(subscription)).await
}

/// Converts a subscription to JSON. The stream begins with `Update::Gap`, which means that events may have been missed.
/// A browser reconnects automatically, and would otherwise not learn that it has missed events.
fn as_json(subscription: Subscription<Value>) -> impl Stream<Item = Value> {
    stream::iter([Update::Gap]).chain(subscription).map(|update| match update {
        Update::Event(number, event) => json!({"number": number, "event": *event}),
        Update::Gap => json!({"gap": true}),
    })
}
