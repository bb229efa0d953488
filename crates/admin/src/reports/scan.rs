//! Reads a registry without stalling the node.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::http::StatusCode;
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::Hub;

use crate::http::error::ApiError;

/// Runs a pass over the registry off tokio's workers, since a large registry takes a while.
pub(crate) async fn scan<T: Send + 'static>(
    hub: Hub,
    pass: impl FnOnce(Layer) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let passed = tokio::task::spawn_blocking(move || pass(Layer::of(&hub))).await;
    // Error `no_dump` (500): the node could not list its registry
    passed.map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "no_dump", error, "try again"))
}
