//! Whether this node serves durable children, and the end of their work before it leaves.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use axum::http::StatusCode;
use process_hub_durable::__private::Stopping;
use process_hub_durable::{DurableError, DurableHub, ErrorKind};
use process_hub_typed::{Hub, NodeHandle};
use tokio::time::timeout;

use crate::durable::answers::failed;
use crate::http::error::ApiError;

/// Fails unless calls to durable children succeed through this node. Only a trusted client learns the cause.
pub(crate) fn check_served(node: &NodeHandle, is_trusted: bool) -> Result<(), ApiError> {
    let Err(error) = node.hubs().iter().try_for_each(|hub| hub.durables().readiness()) else { return Ok(()) };

    let status = StatusCode::SERVICE_UNAVAILABLE;
    let code = unserved_code(&error);
    if is_trusted {
        return Err(ApiError::from_text(status, code, &error));
    }
    Err(ApiError::new(status, code, "durable children are not served", "ask with the token for the cause"))
}

pub(crate) fn unserved_code(error: &DurableError) -> &'static str {
    // Error `unserved` (503): a shard of durable children has
    //   [neither a host nor a stand-in](../durable/availability.md#the-probe)
    if error.kind() == ErrorKind::Timeout {
        "unserved"
    } else {
        failed(error.clone()).code()
    }
}

pub(crate) async fn attempts_end_within(hub: &Hub, limit: Duration) -> bool {
    let Some(stopping) = Stopping::begin(hub) else { return true };
    timeout(limit, stopping.attempts_end()).await.is_ok()
}
