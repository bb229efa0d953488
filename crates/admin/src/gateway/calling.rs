//! Takes a request to its child, and turns the reply into an answer.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::sync::{Arc, Once};

use axum::Json;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use process_hub_durable::__private::Distortion;
use process_hub_durable::{Durable, DurableHub, DurableRef};
use process_hub_typed::Hub;
use serde::Serialize;
use serde_json::Value;

use super::Verb;
use super::body::parse;
use super::endpoint::{Endpoint, Input, Signature};
use super::error::failed;
use super::limits::WarningThrottle;
use crate::http::error::ApiError;
use crate::shared::api::ErrorRow;

/// The header of an answer that has only the `ok` or the `err` part of a reply. With it a client restores the reply.
pub(super) const REPLY_PART_HEADER: &str = "process-hub-reply";

/// A request that has passed all checks.
pub(super) struct AdmittedRequest<'a> {
    pub(super) id: &'a str,
    pub(super) principal: &'a str,
    pub(super) key: Option<String>,
    pub(super) body: &'a [u8],
}

/// Begins a call or a query.
type Begin = Box<dyn Fn(&Hub, AdmittedRequest<'_>) -> Result<Reply, ApiError> + Send + Sync>;
type Reply = BoxFuture<'static, Result<Response, ApiError>>;

pub(super) struct Operation {
    pub(super) signature: Signature,
    pub(super) begin: Begin,
    /// The warning about a grant that does not name this call.
    pub(super) unnamed_call_warnings: Once,
}

#[derive(Serialize)]
struct RejectedBody<E> {
    error: Rejected<E>,
}

#[derive(Serialize)]
struct Rejected<E> {
    #[serde(flatten)]
    row: ErrorRow,
    detail: E,
}

pub(super) fn is_error_status(status: &u16) -> bool {
    (400..600).contains(status)
}

/// `None` if the value has no JSON form.
fn answer(status: StatusCode, value: impl Serialize, part: Option<&'static str>) -> Option<Response> {
    let mut response = Some(Json(value).into_response()).filter(|json| json.status().is_success())?;
    *response.status_mut() = status;
    if let Some(part) = part {
        response.headers_mut().insert(REPLY_PART_HEADER, HeaderValue::from_static(part));
    }
    Some(response)
}

/// `None` if the status is invalid, or the error has no JSON form.
fn rejection(status: u16, detail: impl Serialize, has_effect: bool) -> Option<Response> {
    let status = StatusCode::from_u16(status).ok().filter(|_| is_error_status(&status))?;
    // Error `rejected` (400 to 599): the child has replied with an
    //   [error of its own](../durable/gateway.md#statuses-schemas-and-existing-children), which is in `detail`
    let error = ApiError::new(status, "rejected", "the child has rejected the request", "`detail` has the reason");
    let row = error.with_handled(has_effect).row();
    answer(status, RejectedBody { error: Rejected { row, detail } }, Some("err"))
}

/// A principal that is too long stays unknown, since a part of it could name another user.
fn with_principal<D: Durable>(child: DurableRef<D>, principal: &str) -> DurableRef<D> {
    static WARNINGS: WarningThrottle = WarningThrottle::new();

    child.clone().on_behalf_of(principal).unwrap_or_else(|error| {
        if WARNINGS.is_due() {
            crate::log::warn!(error = error.to_string(), "the gateway passes no principal to a handler");
        }
        child
    })
}

/// The child's node reads the input again, after the check of the token. That node must get the same method and values.
fn check_input_round_trip<D: Durable>(route: &str, input: &Input<D>) -> Result<(), ApiError> {
    static WARNINGS: WarningThrottle = WarningThrottle::new();

    let distortion = match input {
        Input::Message(message) => Distortion::of(message),
        Input::Query(query) => Distortion::of(query),
    };
    let Some(distortion) = distortion else { return Ok(()) };
    if WARNINGS.is_due() {
        crate::log::warn!(kind = D::KIND, route, error = distortion.to_string(), "the gateway has refused a request");
    }

    Err(match distortion {
        Distortion::OtherMethod => {
            ApiError::bad_request("bad_message", "the route cannot take this body", "send another value")
        }
        _ => {
            let message = "the service would convert a value twice";
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "failed", message, "report it to the operator")
        }
    })
}

impl Operation {
    pub(super) fn new<D: Durable, B, R: Serialize + 'static, E: Serialize + 'static>(
        endpoint: Endpoint<D, B, R, E>,
    ) -> Self {
        let Endpoint { verb, signature, build, split, .. } = endpoint;
        let route = signature.name.clone();
        let must_exist = signature.must_exist;
        let is_call = verb == Verb::Call;
        let split = Arc::new(split);
        let part = signature.error_statuses.map(|_| "ok");
        let bare_error = (is_call && part.is_none()).then(|| Arc::new((Once::new(), route.clone())));
        let begin: Begin = Box::new(move |hub, AdmittedRequest { id, principal, key, body }| {
            let mut child = hub.durable_ref::<D>(id).map_err(failed)?;
            if must_exist {
                child = child.existing();
            }

            if is_call {
                child = with_principal(child, principal);
            }
            if let Some(Ok(json)) = key.is_some().then(|| parse::<Value>(body)) {
                child = child.for_request(&route, &json);
            }

            let input = build(principal, body)?;
            let split = Arc::clone(&split);
            check_input_round_trip(&route, &input)?;

            let bare_error = bare_error.clone();
            Ok(Box::pin(async move {
                let reply = match (input, key) {
                    (Input::Message(message), Some(key)) => child.call_once(&key, message).await,
                    (Input::Message(message), None) => child.call(message).await,
                    (Input::Query(query), _) => child.query(query).await,
                };

                let reply = reply.map_err(failed)?;
                let has_effect = is_call && !D::rolls_back(&reply);
                if let Some((warning, route)) = bare_error.as_deref()
                    && !has_effect
                {
                    let remedy = "implement `HttpStatus` for the error; an `Endpoint` also needs `statuses`";
                    warning.call_once(|| {
                        crate::log::warn!(kind = D::KIND, route, remedy, "a route sends an error with status 200")
                    });
                }

                let response = split(reply).and_then(|parts| match parts {
                    Ok(value) => answer(StatusCode::OK, value, part),
                    Err((status, detail)) => rejection(status, detail, has_effect),
                });
                response.ok_or_else(|| {
                    let message = "the reply has another type, no JSON form, or an invalid status";
                    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "failed", message, "report it to the operator")
                        .with_handled(is_call)
                })
            }))
        });

        Self { signature, begin, unnamed_call_warnings: Once::new() }
    }
}
