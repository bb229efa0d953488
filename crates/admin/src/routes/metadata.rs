//! The route that changes a child's metadata.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use process_hub_typed::{MetadataChange, MetadataError, MetadataRefusal as Why, NodeHandle};

use crate::http::body::LimitedJson;
use crate::http::error::ApiError;
use crate::http::params::{child_id, hub};
use crate::http::refusals::{closed, unknown_child};
use crate::reports::encode;
use crate::routes::children::wait_until_registered;
use crate::shared::api::{ChildRow, MetadataBody};

pub(crate) async fn change(
    State(node): State<NodeHandle>,
    path: Result<Path<(String, String)>, PathRejection>,
    body: Result<LimitedJson<MetadataBody>, ApiError>,
) -> Result<Json<ChildRow>, ApiError> {
    let Path((name, id)) = path?;
    let LimitedJson(body) = body?;
    let hub = hub(&node, &name)?;
    let id = child_id(&id)?;

    if let Some(key) = body.remove.iter().find(|key| body.set.contains_key(*key)) {
        return Err(ApiError::bad_request(
            "malformed_request",
            format!("key `{key}` is both set and removed"),
            "name the key once",
        ));
    }

    let mut change = body.remove.iter().fold(MetadataChange::new(), |change, key| change.remove(key));
    for (key, value) in encode::metadata_in(&body.set).iter() {
        change = change.set_value(key, value.clone());
    }

    wait_until_registered(&hub, std::slice::from_ref(&id)).await;
    hub.child(&id).change_metadata(change).await.map_err(refusal)?;
    let lookup = hub.child(&id).lookup().ok_or_else(|| unknown_child(&hub, &id))?;
    Ok(Json(encode::child(&hub, &lookup, false)))
}

fn refusal(error: MetadataError) -> ApiError {
    let MetadataError::Refused(why) = error else { return closed() };
    let (status, code) = match &why {
        Why::NotFound(_) => (StatusCode::NOT_FOUND, "unknown_child"),
        Why::TooLarge { .. } => (StatusCode::BAD_REQUEST, "too_large"),
        Why::Locked(_) => (StatusCode::SERVICE_UNAVAILABLE, "locked"),
        Why::Leaving => (StatusCode::SERVICE_UNAVAILABLE, "leaving"),
        Why::Busy(_) => (StatusCode::SERVICE_UNAVAILABLE, "overloaded"),
        Why::Unconfirmed(_) => (StatusCode::GATEWAY_TIMEOUT, "timeout"),
        _ => (StatusCode::CONFLICT, "refused"),
    };

    ApiError::from_text(status, code, &why)
}
