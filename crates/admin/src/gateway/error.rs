//! The gateway's errors: of its settings for the program, and of its requests for applications.

use process_hub_durable::{DurableError, ErrorKind};

use super::limits::WarningThrottle;
use crate::durable::answers;
use crate::http::error::ApiError;

pub(super) const SEE_DOCUMENT: &str = "/openapi.json describes the routes";

/// A setting of the gateway is invalid. The text names it, and a remedy.
#[derive(Clone, thiserror::Error)]
#[error("{0}")]
pub struct GatewayError(pub(super) String);

process_hub_core::debug_as_sentence!(GatewayError);

/// The error for an application. It omits the details that are meant for operators, such as the store's address or
/// the text of a panic.
pub(super) fn failed(error: DurableError) -> ApiError {
    use ErrorKind::*;
    static WARNINGS: WarningThrottle = WarningThrottle::new();

    let (message, hint) = match error.kind() {
        KeyReused | NotFound => return answers::failed(error),
        Invalid => ("the message or its reply is too large, or does not fit the kind", SEE_DOCUMENT),
        IndexOutdated => ("the index is being rebuilt", "try again later, or set `partial`"),
        Newer => (
            "a node cannot read the message, its reply or the child's state: it probably runs another release",
            "try again after the rollout, and give a call the same Idempotency-Key",
        ),
        Overloaded | Timeout | Store | OtherStore | Closed | Maintenance => {
            ("the service cannot answer at the moment", "try again, and give a call the same Idempotency-Key")
        }
        _ => ("the service has failed", "report it to the operator"),
    };

    match WARNINGS.is_due() {
        true => crate::log::warn!(error = error.to_string(), "a request to the gateway has failed"),
        false => crate::log::debug!(error = error.to_string(), "a request to the gateway has failed"),
    }

    answers::failed(error).reworded(message, hint)
}
