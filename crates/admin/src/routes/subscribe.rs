//! Streams the events that a child publishes, as server-sent events.

use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{Extension, Path, State};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use process_hub_typed::__private::layer::AnyJson;
use process_hub_typed::{NodeHandle, Update};

use crate::http::error::ApiError;
use crate::http::handler::get;
use crate::http::params::{child_id, hub};
use crate::http::refusals::call_failed;
use crate::reports::encode::update_json;
use crate::routes::children::{DEFAULT_CALL_TIMEOUT, kind_of};
use crate::server::streams::Streams;

pub(crate) fn routes(streams: Streams) -> Router<NodeHandle> {
    Router::new().route("/v1/hubs/{hub}/children/{id}/events", get(subscribe_to_child).layer(Extension(streams)))
}

async fn subscribe_to_child(
    State(node): State<NodeHandle>,
    Extension(streams): Extension<Streams>,
    path: Result<Path<(String, String)>, PathRejection>,
) -> Result<Response, ApiError> {
    let Path((name, id)) = path?;
    let hub = hub(&node, &name)?;
    let id = child_id(&id)?;
    // Check that the child exists, because a mistyped id would otherwise give a stream that stays empty.
    kind_of(&hub, &id, DEFAULT_CALL_TIMEOUT).await?;

    let subscription = hub.child(&id).raw().subscribe().await.map_err(|error| call_failed(&error))?;
    streams
        .serve(stream::iter([Update::Gap]).chain(subscription).map(update_json::<AnyJson>))
        .await
}
