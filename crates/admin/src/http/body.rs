//! Extracts JSON request bodies. Rejects oversized bodies before reading or parsing them. Also rejects bodies with
//! integers that parsing would round.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, FromRequest, Request};
use axum::http::StatusCode;
use axum::http::header::CONTENT_LENGTH;
use process_hub_core::config::limits;
use serde::de::DeserializeOwned;

use crate::http::error::ApiError;
use crate::shared::api::{LARGEST_BODY, LARGEST_PARSED, LARGEST_PARSED_VALUE};
use crate::shared::{exact, size, text};

/// An extractor for a JSON request body of at most `BYTES` bytes, which takes at most `PARSED` bytes once parsed.
pub(crate) struct LimitedJson<T, const BYTES: usize = { 1 << 20 }, const PARSED: usize = { 16 << 20 }>(pub(crate) T);

/// A body that lists children.
pub(crate) type Batch<T> = LimitedJson<T, LARGEST_BODY, LARGEST_PARSED>;

/// A request body with a message to a child. The size limit is a multiple of `limits::PAYLOAD`, because the JSON may be
/// many times as long as the encoded message.
pub(crate) type Message = LimitedJson<serde_json::Value, { 16 * limits::PAYLOAD }, LARGEST_PARSED_VALUE>;

fn too_large(code: &'static str, message: String) -> ApiError {
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, code, message, "send less in one request; nothing was done")
}

impl<T: DeserializeOwned, S: Send + Sync, const BYTES: usize, const PARSED: usize> FromRequest<S>
    for LimitedJson<T, BYTES, PARSED>
{
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        Ok(Self(Json::from_bytes(&read(request, BYTES, PARSED).await?)?.0))
    }
}

/// Reads and checks the body. This function is not generic, so that it is compiled once.
async fn read(mut request: Request, most_bytes: usize, most_parsed: usize) -> Result<Bytes, ApiError> {
    DefaultBodyLimit::max(most_bytes).apply(&mut request);
    let (parts, body) = request.into_parts();
    let length = parts
        .headers
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse::<usize>().ok());

    // Reject before reading the body, so that a client that waits for `100 Continue` need not send it.
    if let Some(length) = length.filter(|length| *length > most_bytes) {
        // Error `unreadable_body` (413): the body is over its limit
        return Err(too_large(
            "unreadable_body",
            format!("the body has {length} bytes, and at most {most_bytes} are read"),
        ));
    }

    let bytes = Bytes::from_request(Request::from_parts(parts.clone(), body), &()).await;
    let bytes = bytes.map_err(|rejection| ApiError::from(JsonRejection::from(rejection)))?;
    let text = text::decode(&bytes)
        .map_err(|problem| ApiError::bad_request("malformed_json", format!("the body is not JSON: {problem}"), ""))?;
    let parsed = size::in_memory(text);
    if parsed > most_parsed {
        let parsed = parsed.div_ceil(1 << 20);
        let most = most_parsed >> 20;
        let message = format!("the body has so many values that it would take {parsed} MiB, and the limit is {most}");
        // Error `too_large` (413): the message or the body is over its limit
        return Err(too_large("too_large", message));
    }

    if let Some(number) = exact::beyond_64_bits(text) {
        // Error `inexact_number` (400): a number would lose digits; send it as text
        return Err(ApiError::bad_request(
            "inexact_number",
            exact::problem(number),
            "send it as text; nothing was done",
        ));
    }

    // Axum checks the content type only while it extracts a body, so give axum a trivial one.
    let Json(()) = Json::from_request(Request::from_parts(parts, Body::from("null")), &()).await?;

    // Skip the byte order mark, if there is one.
    Ok(bytes.slice(bytes.len() - text.len()..))
}
