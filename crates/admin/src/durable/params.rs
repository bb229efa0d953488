//! Resolves the parameters in the path of a route for durable children.

use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use process_hub_durable::{DurableHub, Durables};
use process_hub_typed::NodeHandle;

use crate::http::error::ApiError;
use crate::http::params::hub;
use crate::http::refusals::no_store;

/// The path parameters of a route: the hub's name and the kind of durable child.
pub(crate) type KindPath = Result<Path<(String, String)>, PathRejection>;

/// The path parameters of a route: the hub's name, the kind of durable child and the child's id.
pub(crate) type ChildPath = Result<Path<(String, String, String)>, PathRejection>;

pub(crate) fn durables(node: &NodeHandle, name: &str) -> Result<Durables, ApiError> {
    let durables = hub(node, name)?.durables();
    if durables.kinds().is_empty() {
        return Err(no_store(name));
    }

    Ok(durables)
}
