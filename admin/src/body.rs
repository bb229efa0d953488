//! Extracts JSON request bodies. Rejects integers that would be rounded, and oversized bodies before reading them.

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::rejection::JsonRejection;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use axum::http::header::CONTENT_LENGTH;
use serde::de::DeserializeOwned;

use crate::error::ApiError;
use crate::shared::api::LARGEST_BODY;
use crate::shared::{exact, text};

/// An extractor for a JSON request body.
pub(crate) struct Sent<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Sent<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        let length = parts.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
        // Reject before reading the body, so that a client that waits for `100 Continue` need not send it.
        if let Some(length) = length.filter(|length| *length > LARGEST_BODY) {
            let message = format!("the body has {length} bytes, and at most {LARGEST_BODY} are read");
            let hint = "send it in several requests; nothing was done";
            return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "unreadable_body", message, hint));
        }
        let bytes = Bytes::from_request(Request::from_parts(parts.clone(), body), state).await;
        let bytes = bytes.map_err(|rejection| ApiError::from(JsonRejection::from(rejection)))?;
        let text = text::decode(&bytes)
            .map_err(|problem| ApiError::bad("malformed_json", format!("the body is not JSON: {problem}"), ""))?;
        if let Some(number) = exact::beyond_64_bits(text) {
            return Err(ApiError::bad("inexact_number", exact::problem(number), "send it as text; nothing was done"));
        }
        // Skip the byte order mark, if there is one.
        let text = bytes.slice(bytes.len() - text.len()..);
        let Json(value) = Json::from_request(Request::from_parts(parts, Body::from(text)), state).await?;
        Ok(Self(value))
    }
}
