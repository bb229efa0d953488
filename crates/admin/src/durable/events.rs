//! Streams the events that a durable child publishes, as server-sent events.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::Router;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Extension, Path, Query, State};
use axum::http::HeaderMap;
use axum::response::Response;
use axum::response::sse::Event;
use futures_util::{Stream, StreamExt, stream};
use process_hub_durable::{DurableError, Durables};
use process_hub_typed::__private::layer::AnyJson;
use process_hub_typed::{EventId, NodeHandle, Subscription, Update};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::durable::answers::failed;
use crate::durable::params::durables;
use crate::http::error::ApiError;
use crate::http::handler::get;
use crate::reports::encode::update_json;
use crate::server::streams::Streams;

pub(crate) fn routes(streams: Streams) -> Router<NodeHandle> {
    Router::new().route("/v1/hubs/{hub}/durable/{kind}/{id}/events", get(subscribe).layer(Extension(streams)))
}

#[derive(Deserialize)]
struct Resume {
    after: Option<String>,
}

async fn subscribe(
    State(node): State<NodeHandle>,
    Extension(streams): Extension<Streams>,
    path: Result<Path<(String, String, String)>, PathRejection>,
    resume: Result<Query<Resume>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let Path((name, kind, id)) = path?;
    let Query(resume) = resume?;
    let after = resumes_after(&headers, resume.after.as_deref())?;
    let durables = durables(&node, &name)?;
    streams
        .serve_events(durable_events::<AnyJson>(&durables, &kind, &id, after).await.map_err(failed)?)
        .await
}

/// The event after which a stream resumes.
pub(crate) fn resumes_after(headers: &HeaderMap, in_url: Option<&str>) -> Result<Option<EventId>, ApiError> {
    // A browser that reconnects repeats its URL, so the header is the more recent.
    let header = headers.get("last-event-id").filter(|value| !value.is_empty());
    let after = header.map(|value| value.to_str().unwrap_or_default()).or(in_url);
    // Error `bad_event_id` (400): the place to resume a stream is invalid
    let bad = |error| ApiError::from_text(axum::http::StatusCode::BAD_REQUEST, "bad_event_id", &error);
    after.map(str::parse::<EventId>).transpose().map_err(bad)
}

pub(crate) async fn durable_events<E: Serialize + DeserializeOwned + Send + Sync + 'static>(
    durables: &Durables,
    kind: &str,
    id: &str,
    after: Option<EventId>,
) -> Result<impl Stream<Item = Event> + use<E>, DurableError> {
    let subscription = match after {
        Some(after) => durables.subscribe_after(kind, id, after).await?,
        None => durables.subscribe(kind, id).await?,
    };
    let event = |update, subscription: &Subscription<E>| {
        let event = Event::default().data(update_json::<E>(update).to_string());
        match subscription.last_event_id() {
            Some(id) => event.id(id.to_string()),
            None => event,
        }
    };

    let first = after.is_none().then(|| event(Update::Gap, &subscription));
    let later = stream::unfold(subscription, move |mut subscription| async move {
        Some((event(subscription.next().await?, &subscription), subscription))
    });
    Ok(stream::iter(first).chain(later))
}
