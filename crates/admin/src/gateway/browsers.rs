//! Adapts the gateway to browsers: their origins, and their `EventSource`.

use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::net::Ipv6Addr;
use std::time::Duration;

use axum::http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use tower_http::cors::CorsLayer;

use super::error::GatewayError;
use crate::http::error::ApiError;

pub(super) fn cors(origins: &[String]) -> Result<Option<CorsLayer>, GatewayError> {
    let origins = origins.iter().map(|text| origin(text)).collect::<Result<Vec<_>, _>>()?;
    let more = ["idempotency-key", "last-event-id", "traceparent", "tracestate"].map(HeaderName::from_static);
    Ok((!origins.is_empty()).then(|| {
        CorsLayer::new()
            .allow_origin(origins)
            .allow_methods([Method::GET, Method::POST])
            .allow_headers([&[AUTHORIZATION, CONTENT_TYPE], &more[..]].concat())
            .expose_headers([RETRY_AFTER])
            .max_age(Duration::from_secs(3_600))
    }))
}

/// Parses one of [`Gateway::origins`](super::Gateway::origins). For `process-hub node`, which checks its settings before
/// it has a hub.
pub fn origin(text: &str) -> Result<HeaderValue, GatewayError> {
    let invalid = || GatewayError(format!("{text:?} is no origin: write it like `https://shop.example`, in ASCII"));
    normalize_origin(&text.to_ascii_lowercase())
        .and_then(|origin| origin.parse().ok())
        .ok_or_else(invalid)
}

fn normalize_origin(origin: &str) -> Option<String> {
    let is_name = |it: &str| !it.is_empty() && it.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-._".contains(&b));
    let (scheme, site) = origin.split_once("://").filter(|(scheme, _)| is_name(scheme))?;
    let (host, port) = match site.rsplit_once(':').filter(|_| !site.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse::<u16>().ok()?)),
        None => (site, None),
    };
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => format!("[{}]", address.parse::<Ipv6Addr>().ok()?),
        None => is_name(host).then(|| host.to_owned())?,
    };
    Some(match (scheme, port) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    })
}

/// Answers a request for a stream that has failed. An `EventSource` never reconnects after another status than 200, so it
/// receives a passing fault as a stream of one event. Other clients receive the error itself.
pub(super) fn refuse_stream(error: ApiError, headers: &HeaderMap) -> Result<Response, ApiError> {
    let is_event_source = headers.get(ACCEPT).is_some_and(|accept| accept == "text/event-stream");
    let is_passing = matches!(error.status().as_u16(), 429 | 503 | 504) || error.code() == "newer";
    if !is_event_source || !is_passing {
        return Err(error);
    }

    // The delay is random, so that pages do not return together.
    let delay = Duration::from_millis(1_000 + RandomState::new().hash_one(()) % 2_000);
    let mut event = Event::default()
        .retry(delay)
        .event("unavailable")
        .data(serde_json::json!({ "error": error.row() }).to_string());

    // By the HTML standard, an event without an id would make the browser forget where to resume.
    let id = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    if let Some(id) = id {
        event = event.id(id);
    }

    Ok(Sse::new(stream::iter([Ok::<_, Infallible>(event)])).into_response())
}
