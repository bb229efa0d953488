//! Recognises health and readiness probes, which need neither a token nor a slot.

use axum::extract::Request;
use axum::http::Method;
use axum::http::header::AUTHORIZATION;

use crate::http::error::ApiError;

pub(crate) const HEALTH: &str = "/v1/health";
pub(crate) const READY: &str = "/v1/ready";
pub(crate) const DURABLE: &str = "/v1/ready/durable";

/// Marks a probe request that failed the guard's checks. Its response omits node and hub names.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unauthenticated;

/// Whether the request asks for health or readiness.
pub(crate) fn is_probe(request: &Request) -> bool {
    matches!(*request.method(), Method::GET | Method::HEAD) && [HEALTH, READY, DURABLE].contains(&request.uri().path())
}

/// Lets a probe through even though the guard rejected it. Cross-origin requests and requests with a wrong token stay
/// rejected.
pub(crate) fn admit(request: &mut Request, refused: ApiError) -> Result<(), ApiError> {
    let is_harmless = match refused.code() {
        "unauthorized" => !request.headers().contains_key(AUTHORIZATION),
        code => ["foreign_host", "missing_host"].contains(&code),
    };
    if !is_probe(request) || !is_harmless {
        return Err(refused);
    }

    request.extensions_mut().insert(Unauthenticated);
    Ok(())
}
