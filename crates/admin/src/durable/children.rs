//! Routes that list, show, call, import and delete durable children.

use std::time::Duration;

use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::from_fn;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use process_hub_durable::__private::{self, Selector};
use process_hub_durable::{AlarmInfo, Durables, ErrorKind};
use process_hub_typed::{ChildId, NodeHandle};
use serde::Deserialize;
use serde_json::Value;

use crate::durable::answers::{Answer, bad_prefix, failed, ok};
use crate::durable::archive::{for_import, records};
use crate::durable::idempotency::idempotency_key;
use crate::durable::params::{ChildPath, KindPath, durables};
use crate::http::body::{Batch, LimitedJson, Message};
use crate::http::error::ApiError;
use crate::http::handler::{delete, get, post};
use crate::http::params::{child_id, wait_of};
use crate::http::trace::continue_trace;
use crate::reports::explain::explain_child;
use crate::shared::api::durable::{
    AdoptedRow, AlarmRow, EventRow, IdsRow, ImportedRow, KeepKeysBody, KindsRow, LinesRow, RecordRow, RecordsRow,
    StoredRow,
};
use crate::shared::api::steering::ExplanationRow;

const DEFAULT_PAGE: usize = 1_000;
const LONGEST_PAGE: usize = 10_000;
const RECENT_EVENTS: u8 = 10;

pub(crate) fn routes() -> Router<NodeHandle> {
    Router::new()
        .route("/v1/hubs/{hub}/durable", get(kinds))
        .route("/v1/hubs/{hub}/durable/{kind}", get(list).merge(post(import)))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}", get(show).merge(delete(erase)))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/call", post(call).layer(from_fn(continue_trace)))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/query", post(query).layer(from_fn(continue_trace)))
        .route("/v1/hubs/{hub}/durable/{kind}/{id}/explain", get(explain))
        .route("/v1/hubs/{hub}/keep-keys/{kind}", post(keep_keys))
        .route("/v1/hubs/{hub}/adopt-store", post(adopt_store))
}

async fn kinds(State(node): State<NodeHandle>, path: Result<Path<String>, PathRejection>) -> Answer<KindsRow> {
    Ok(Json(KindsRow {
        kinds: durables(&node, &path?.0)?.kinds().iter().map(ToString::to_string).collect(),
    }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Page {
    after: Option<String>,
    limit: Option<usize>,
    /// Whether to return whole records, for an export. The node then chooses the size of the page.
    #[serde(default)]
    records: bool,
    #[serde(default)]
    states: bool,
    #[serde(default)]
    prefix: String,
}

async fn list(
    State(node): State<NodeHandle>,
    path: KindPath,
    page: Result<Query<Page>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Path((name, kind)) = path?;
    let Query(page) = page?;
    let durables = durables(&node, &name)?;
    let after = page.after.as_deref().map(child_id).transpose()?;

    if page.records && (page.states || !page.prefix.is_empty()) {
        return Err(ApiError::bad_request(
            "malformed_request",
            "an export takes no prefix and has no states",
            "ask for one form",
        ));
    }

    if page.records {
        let page = durables.export(&kind, after.as_ref()).await.map_err(failed)?;
        let records = page.records.iter().map(|(id, body)| RecordRow::new(id, body));
        return Ok(
            Json(RecordsRow { records: records.collect(), next: page.next.map(|id| id.to_string()) }).into_response()
        );
    }

    let limit = page.limit.unwrap_or(DEFAULT_PAGE).min(LONGEST_PAGE);
    if page.states {
        let (lines, next) = __private::states(&durables, &kind, &page.prefix, after.as_ref(), limit)
            .await
            .map_err(bad_prefix)?;
        return Ok(Json(LinesRow { lines, next: next.map(|id| id.to_string()) }).into_response());
    }

    let ids = ids_starting_with(&durables, &kind, &page.prefix, after, limit).await?;
    let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    Ok(Json(IdsRow { next: ids.last().filter(|_| ids.len() == limit).cloned(), ids }).into_response())
}

/// Lists up to `limit` durable children whose ids start with `prefix` and sort after `after`. Each id is paired with
/// the id of its shard (the ordinary child that hosts it).
pub(crate) async fn starting_with(
    node: &NodeHandle,
    hub: &str,
    kind: &str,
    prefix: &str,
    after: Option<ChildId>,
    limit: usize,
) -> Result<Vec<(ChildId, ChildId)>, ApiError> {
    let durables = durables(node, hub)?;
    let ids = ids_starting_with(&durables, kind, prefix, after, limit).await?;
    ids.into_iter()
        .map(|id| durables.shard(kind, &id).map(|shard| (id, shard)).map_err(failed))
        .collect()
}

async fn ids_starting_with(
    durables: &Durables,
    kind: &str,
    prefix: &str,
    after: Option<ChildId>,
    limit: usize,
) -> Result<Vec<ChildId>, ApiError> {
    let invalid = |problem| ApiError::from_text(StatusCode::BAD_REQUEST, "bad_id", &problem);
    let prefix_id = Selector::Prefix(prefix).first().map_err(invalid)?;
    let mut ids = Vec::new();

    // Look up the child whose id is exactly `prefix` separately, because `list` returns only the ids after a given id.
    if prefix_id > after {
        let exists = match durables.info(kind, prefix).await {
            Ok(info) => info.is_some_and(|info| info.state_version.is_some()),
            Err(error) if matches!(error.kind(), ErrorKind::Unreadable | ErrorKind::Newer) => true,
            Err(error) => return Err(failed(error)),
        };
        ids.extend(prefix_id.clone().filter(|_| exists));
    }

    ids.extend(
        durables
            .list(kind, prefix_id.max(after).as_ref(), limit)
            .await
            .map_err(failed)?,
    );

    Ok(ids
        .into_iter()
        .take_while(|id| id.as_str().starts_with(prefix))
        .take(limit)
        .collect())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Importing {
    #[serde(default)]
    replace: bool,
    #[serde(default)]
    any_kind: bool,
}

async fn import(
    State(node): State<NodeHandle>,
    path: KindPath,
    options: Result<Query<Importing>, QueryRejection>,
    body: Batch<RecordsRow>,
) -> Answer<ImportedRow> {
    let Path((name, kind)) = path?;
    let Query(options) = options?;
    let archive = for_import(&node, &name, options.any_kind)?;
    let records = records(&body.0)?;
    archive
        .import(&kind, &records, options.replace)
        .await
        .map(|imported| Json(imported.into()))
        .map_err(failed)
}

async fn show(State(node): State<NodeHandle>, path: ChildPath) -> Answer<StoredRow> {
    let Path((name, kind, id)) = path?;
    let absent = || {
        ApiError::not_found(
            "no_record",
            format!("{kind} `{id}` has no record"),
            "it has the default state until it is called",
        )
    };

    let durables = durables(&node, &name)?;
    let (info, state) = durables.show(&kind, &id).await.map_err(failed)?.ok_or_else(absent)?;
    // The state is shown even if the rows cannot be read.
    let events = durables.recent_events(&kind, &id, RECENT_EVENTS).await.unwrap_or_default();
    let alarm = |alarm: AlarmInfo| AlarmRow { name: alarm.name, at_ms: alarm.at_ms, attempts: alarm.attempts };
    Ok(Json(StoredRow {
        deleted: info.state_version.is_none(),
        state: state.unwrap_or_default(),
        state_version: info.state_version,
        alarms: info.alarms.into_iter().map(alarm).collect(),
        keys: info.keys,
        unsent: info.unsent,
        parked: info.parked,
        bytes: info.bytes,
        pending: info.pending.into_iter().map(Into::into).collect(),
        unlisted_alarms: Some(info.unlisted_alarms).filter(|count| *count > 0),
        unlisted_pending: Some(info.unlisted_pending).filter(|count| *count > 0),
        events: events.into_iter().map(|(number, event)| EventRow { number, event }).collect(),
    }))
}

/// Explains the place of the child's shard. That needs no store.
async fn explain(State(node): State<NodeHandle>, path: ChildPath) -> Answer<ExplanationRow> {
    let Path((name, kind, id)) = path?;
    let durables = durables(&node, &name)?;
    let id = child_id(&id)?;
    let shard = durables.shard(&kind, &id).map_err(failed)?;
    let why = explain_child(&node, &name, shard.as_str()).await?;
    Ok(Json(ExplanationRow {
        served_by: __private::detour(&durables, &kind, &id).map(|node| node.to_string()),
        ..why
    }))
}

async fn erase(State(node): State<NodeHandle>, path: ChildPath) -> Answer<Value> {
    let Path((name, kind, id)) = path?;
    durables(&node, &name)?.delete(&kind, &id).await.map(ok).map_err(failed)
}

async fn keep_keys(State(node): State<NodeHandle>, path: KindPath, body: LimitedJson<KeepKeysBody>) -> Answer<Value> {
    let Path((name, kind)) = path?;
    let span = body.0.keep_ms.map(Duration::from_millis);
    durables(&node, &name)?.keep_keys(&kind, span).await.map(ok).map_err(failed)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wait {
    timeout_ms: Option<u64>,
}

impl Wait {
    fn timeout(&self) -> Option<Duration> {
        self.timeout_ms.map(|asked| wait_of(Some(asked), Duration::ZERO))
    }
}

async fn call(
    State(node): State<NodeHandle>,
    path: ChildPath,
    wait: Result<Query<Wait>, QueryRejection>,
    headers: HeaderMap,
    message: Message,
) -> Answer<Value> {
    let Path((name, kind, id)) = path?;
    let key = idempotency_key(&headers)?;
    let timeout = wait?.timeout();
    let durables = durables(&node, &name)?;
    let key = match key {
        Some(key) => Some(key.name_at(&durables, &kind, &id).await.map_err(failed)?),
        None => None,
    };
    durables
        .call_json(&kind, &id, key.as_deref(), &message.0, timeout)
        .await
        .map(Json)
        .map_err(failed)
}

async fn query(
    State(node): State<NodeHandle>,
    path: ChildPath,
    wait: Result<Query<Wait>, QueryRejection>,
    query: Message,
) -> Answer<Value> {
    let Path((name, kind, id)) = path?;
    let timeout = wait?.timeout();
    durables(&node, &name)?
        .query_json(&kind, &id, &query.0, timeout)
        .await
        .map(Json)
        .map_err(failed)
}

async fn adopt_store(State(node): State<NodeHandle>, path: Result<Path<String>, PathRejection>) -> Answer<AdoptedRow> {
    Ok(Json(AdoptedRow { shards: durables(&node, &path?.0)?.adopt_store().await.map_err(failed)? }))
}
