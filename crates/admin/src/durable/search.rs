//! Routes for the indexes of durable kinds.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Json, Router};
use process_hub_durable::{DurableError, ErrorKind, Reindexed, Search, SearchPage};
use process_hub_typed::NodeHandle;
use serde::Deserialize;

use crate::durable::answers::{Answer, failed};
use crate::durable::params::{KindPath, durables};
use crate::http::body::LimitedJson;
use crate::http::error::ApiError;
use crate::http::handler::post;
use crate::http::params::child_id;

pub(crate) fn routes() -> Router<NodeHandle> {
    Router::new()
        .route("/v1/hubs/{hub}/search/{kind}", post(search))
        .route("/v1/hubs/{hub}/reindex/{kind}", post(reindex))
}

pub(crate) fn refused(error: DurableError) -> ApiError {
    match error.kind() {
        // Error `bad_search` (400): the search is invalid
        ErrorKind::Invalid => ApiError::from_text(StatusCode::BAD_REQUEST, "bad_search", &error),
        _ => failed(error),
    }
}

async fn search(State(node): State<NodeHandle>, path: KindPath, body: LimitedJson<Search>) -> Answer<SearchPage> {
    let Path((name, kind)) = path?;
    durables(&node, &name)?.search(&kind, &body.0).await.map(Json).map_err(refused)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Step {
    after: Option<String>,
}

async fn reindex(State(node): State<NodeHandle>, path: KindPath, body: LimitedJson<Step>) -> Answer<Reindexed> {
    let Path((name, kind)) = path?;
    let after = body.0.after.as_deref().map(child_id).transpose()?;
    durables(&node, &name)?
        .reindex(&kind, after.as_ref())
        .await
        .map(Json)
        .map_err(refused)
}
