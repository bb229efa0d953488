//! Read-only routes. They answer from this node's local state and never wait for the cluster.

use axum::Json;
use axum::body::Body;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use process_hub_core::id::ChildId;
use process_hub_typed::__private::layer::{Layer, RegistryRow, is_shard};
use process_hub_typed::{ChildLookup, Hub, NodeHandle, NotReady};
use serde::Deserialize;

use super::listing::terms;
use crate::http::error::ApiError;
use crate::http::params::{child_id, hub};
use crate::http::refusals::unknown_child;
use crate::reports::encode;
use crate::reports::rows::{hub_row, member_rows};
use crate::reports::scan::scan;
use crate::shared::api::{ChildRow, HubRow, MemberRow};

/// How many children are encoded before other tasks get a turn.
const CHILDREN_PER_CHUNK: usize = 512;

pub(crate) async fn members(State(node): State<NodeHandle>) -> Json<Vec<MemberRow>> {
    Json(member_rows(&node))
}

pub(crate) async fn hubs(State(node): State<NodeHandle>) -> Json<Vec<HubRow>> {
    Json(node.hubs().iter().map(hub_row).collect())
}

pub(crate) async fn child(
    State(node): State<NodeHandle>,
    path: Result<Path<(String, String)>, PathRejection>,
) -> Result<Json<ChildRow>, ApiError> {
    let Path((name, id)) = path?;
    let hub = hub(&node, &name)?;
    let id = child_id(&id)?;
    let lookup = hub.child(&id).lookup().ok_or_else(|| unknown_child(&hub, &id))?;
    Ok(Json(encode::child(&hub, &lookup, false)))
}

/// Query parameters for paging through the registry. A child must pass every filter that is set.
#[derive(Deserialize)]
pub(crate) struct Page {
    /// The maximum number of children to return. Unlimited if absent.
    limit: Option<usize>,
    /// Return only children after this id, which is the last id of the previous page.
    after: Option<String>,
    /// For exports: encode arguments losslessly, and fail if this node's registry may still be incomplete.
    #[serde(default)]
    exact: bool,
    tag: Option<String>,
    kind: Option<String>,
    /// The name of a node that runs a copy.
    node: Option<String>,
    running: Option<bool>,
    /// If true, returns only shards. If false, excludes shards.
    shards: Option<bool>,
}

impl Page {
    /// Tests all filters except the tag.
    fn admits(&self, row: RegistryRow<'_>) -> bool {
        let is_shard = row.spec().is_some_and(is_shard);
        let kind = row.spec().map(|spec| spec.kind.as_str());

        // An export omits shards (the ordinary children that host durable children), because nodes create the shards
        // for their own store themselves.
        !(self.exact && is_shard)
            && self.shards.is_none_or(|wanted| is_shard == wanted)
            && self.kind.as_deref().is_none_or(|wanted| kind == Some(wanted))
            && self.running.is_none_or(|wanted| row.nodes().next().is_some() == wanted)
            && self
                .node
                .as_deref()
                .is_none_or(|wanted| row.nodes().any(|node| node.as_str() == wanted))
    }
}

pub(crate) async fn registry(
    State(node): State<NodeHandle>,
    path: Result<Path<String>, PathRejection>,
    page: Result<Query<Page>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Path(name) = path?;
    let Query(page) = page?;
    let hub = hub(&node, &name)?;
    if page.exact
        && let Err(why) = hub.readiness()
        && (matches!(why, NotReady::Joining | NotReady::Comparing | NotReady::BackingOff | NotReady::AwaitsDisk)
            || why.search_hint().is_some())
    {
        let hint = "wait for it with `process-hub ready --wait`, or ask another node";
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, why.code(), why, hint));
    }

    let after = page.after.as_deref().map(child_id).transpose()?;
    let limit = page.limit.unwrap_or(usize::MAX);
    let exact = page.exact;
    let first = move |layer: Layer| {
        layer.first(&terms(page.tag.as_deref(), page.shards), after.as_ref(), limit, |row| page.admits(row))
    };
    let children = scan(hub.clone(), first).await?;
    Ok(json_body(hub, children, exact))
}

/// The rows as one JSON object, written piece by piece as the client reads.
fn json_body(hub: Hub, rows: Vec<(ChildId, ChildLookup)>, exact: bool) -> Response {
    let rows = rows.into_iter();
    let pieces = futures_util::stream::unfold(Some((rows, b'{')), move |state| {
        let hub = hub.clone();
        async move {
            let (mut rows, mut opening) = state?;
            let mut text = Vec::with_capacity(CHILDREN_PER_CHUNK * 256);
            for (id, lookup) in rows.by_ref().take(CHILDREN_PER_CHUNK) {
                text.push(opening);
                opening = b',';
                if let Err(error) = row(&mut text, &id, &encode::child(&hub, &lookup, exact)) {
                    return Some((Err(error), None));
                }
            }

            if rows.len() > 0 {
                tokio::task::yield_now().await;
                return Some((Ok(text), Some((rows, opening))));
            }

            if opening == b'{' {
                text.push(opening);
            }
            text.push(b'}');
            Some((Ok(text), None))
        }
    });

    ([(CONTENT_TYPE, "application/json")], Body::from_stream(pieces)).into_response()
}

fn row(text: &mut Vec<u8>, id: &ChildId, child: &ChildRow) -> Result<(), serde_json::Error> {
    serde_json::to_writer(&mut *text, id)?;
    text.push(b':');
    serde_json::to_writer(text, child)
}
