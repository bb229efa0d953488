//! Resolves the parameters in the path of a route for durable children.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use process_hub_durable::{DurableHub, Durables};
use process_hub_typed::NodeHandle;

use crate::http::error::ApiError;
use crate::http::params::hub;

/// The path parameters of a route: the hub's name and the kind of durable child.
pub(crate) type KindPath = Result<Path<(String, String)>, PathRejection>;

/// The path parameters of a route: the hub's name, the kind of durable child and the child's id.
pub(crate) type ChildPath = Result<Path<(String, String, String)>, PathRejection>;

pub(crate) fn durables(node: &NodeHandle, name: &str) -> Result<Durables, ApiError> {
    let durables = hub(node, name)?.durables();
    if durables.kinds().is_empty() {
        let message = format!("hub `{name}` has no durable children on this node");
        // Error `no_store` (404): the hub has no store or no durable kind on this node
        return Err(ApiError::not_found("no_store", message, "give the nodes a store, and register a durable kind"));
    }

    Ok(durables)
}
