//! Errors of the admin API. Each is sent as JSON, with a code for programs and a hint for people.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::fmt;

use axum::Json;
use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::http::StatusCode;
use axum::http::header::{HeaderValue, WWW_AUTHENTICATE};
use axum::response::{IntoResponse, Response};

use crate::shared::api::{ErrorBody, ErrorRow};
use crate::shared::text::shortened;

/// The maximum length of a text in an error, in bytes. A limit is needed because parsers quote their input, however
/// large it is.
const MAX_TEXT_BYTES: usize = 4 << 10;

/// An error response: any status other than 2xx.
#[derive(Debug)]
pub struct ApiError {
    status: StatusCode,
    code: &'static str,
    message: String,
    hint: String,
    /// The id of the child that caused the error, in a batch request.
    child: Option<String>,
    /// For a call: whether the child may have handled the message.
    handled: Option<bool>,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, code: &'static str, message: impl ToString, hint: impl ToString) -> Self {
        Self {
            status,
            code,
            message: message.to_string(),
            hint: hint.to_string(),
            child: None,
            handled: None,
        }
    }

    /// 400: the request is invalid.
    pub(crate) fn bad_request(code: &'static str, message: impl ToString, hint: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, code, message, hint)
    }

    /// 404: the requested resource does not exist.
    pub(crate) fn not_found(code: &'static str, message: impl ToString, hint: impl ToString) -> Self {
        Self::new(StatusCode::NOT_FOUND, code, message, hint)
    }

    /// 503: the node cannot serve the request now.
    pub(crate) fn unavailable(code: &'static str, message: impl ToString, hint: impl ToString) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, code, message, hint)
    }

    /// Builds an error from a text of the form `message: hint`, split at the last colon.
    pub(crate) fn from_text(status: StatusCode, code: &'static str, error: &impl ToString) -> Self {
        let text = error.to_string();
        match text.rsplit_once(": ") {
            Some((message, hint)) => Self::new(status, code, message, hint),
            None => Self::new(status, code, text, ""),
        }
    }

    /// Attributes the error to one child of a batch.
    pub(crate) fn with_child(self, id: &str) -> Self {
        Self { child: Some(id.to_owned()), ..self.with_context(format_args!("child `{id}`")) }
    }

    /// Records in a call's error whether the child may have handled the message.
    pub(crate) fn with_handled(self, may_have_been_handled: bool) -> Self {
        Self { handled: Some(may_have_been_handled), ..self }
    }

    /// Prefixes the message with the part of the request that caused the error.
    pub(crate) fn with_context(self, context: impl fmt::Display) -> Self {
        Self { message: format!("{context}: {}", self.message), ..self }
    }

    #[cfg(feature = "gateway")]
    pub(crate) fn reworded(self, message: &str, hint: &str) -> Self {
        Self { message: message.to_owned(), hint: hint.to_owned(), ..self }
    }

    pub(crate) fn code(&self) -> &'static str {
        self.code
    }

    #[cfg(feature = "gateway")]
    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    pub(crate) fn row(&self) -> ErrorRow {
        ErrorRow {
            code: self.code.to_owned(),
            message: shortened(&self.message, MAX_TEXT_BYTES),
            hint: shortened(&self.hint, MAX_TEXT_BYTES),
            child: self.child.as_ref().map(|id| shortened(id, MAX_TEXT_BYTES)),
            may_have_been_handled: self.handled,
        }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.hint)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(ErrorBody { error: self.row() })).into_response();
        if self.code == "locked" {
            // The middleware `explain_locks` adds the cause and the remedy.
            response.extensions_mut().insert(Locked);
        }

        if self.status == StatusCode::UNAUTHORIZED {
            // Some clients send their token only after this challenge.
            response
                .headers_mut()
                .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"process-hub\""));
        }

        response
    }
}

impl From<JsonRejection> for ApiError {
    fn from(rejection: JsonRejection) -> Self {
        let (code, hint) = match &rejection {
            // Error `wrong_content_type` (415): the body is not marked as `application/json`
            JsonRejection::MissingJsonContentType(_) => ("wrong_content_type", "send content-type: application/json"),
            // Error `malformed_json` (400): the body is not JSON
            JsonRejection::JsonSyntaxError(_) => ("malformed_json", "send one JSON value"),
            // Error `malformed_request` (400): the body has the wrong shape
            JsonRejection::JsonDataError(_) => ("malformed_request", "see the admin API's page for the shape"),
            _ => ("unreadable_body", "send a smaller, complete body"),
        };

        let status = match &rejection {
            // Well-formed JSON of the wrong shape gets 400, like any other malformed request.
            JsonRejection::JsonDataError(_) => StatusCode::BAD_REQUEST,
            other => other.status(),
        };
        Self::new(status, code, rejection.body_text(), hint)
    }
}

impl From<PathRejection> for ApiError {
    fn from(rejection: PathRejection) -> Self {
        // Error `malformed_path` (400): the path is invalid
        Self::bad_request("malformed_path", rejection.body_text(), "percent-encode ids as UTF-8")
    }
}

impl From<QueryRejection> for ApiError {
    fn from(rejection: QueryRejection) -> Self {
        // Error `malformed_query` (400): a query parameter is invalid, repeated or missing
        Self::bad_request("malformed_query", rejection.body_text(), "see the admin API's page for the parameters")
    }
}

/// Marks the response to a request that was rejected because the hub is locked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Locked;
