//! Routes for backups, restores and moves of durable children, and to retire a kind.

use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::{Extension, Json, Router};
use data_encoding::BASE64URL_NOPAD;
use process_hub_durable::__private::OperatorSettings;
use process_hub_durable::backup;
use process_hub_durable::{DurableError, ErrorKind};
use process_hub_typed::NodeHandle;
use serde::Deserialize;
use serde_json::Value;

use crate::durable::answers::{Answer, failed, ok};
use crate::durable::archive::{archive, export_row, for_import, records};
use crate::durable::params::{KindPath, durables};
use crate::durable::snapshot::snapshot;
use crate::http::body::{Batch, LimitedJson};
use crate::http::error::ApiError;
use crate::http::handler::{delete, get, post};
use crate::http::params::{HubPath, child_id, hub};
use crate::server::streams::Streams;
use crate::shared::api::backup::{
    ArchiveRow, BeginBody, EndBody, EraseBody, ExportRow, HoldBody, MaintenanceRow, PauseRow, Reason, RetireBody,
    RetiredRow, VersionsRow,
};
use crate::shared::api::durable::RecordsRow;

/// How long one request may take to erase the children of a retired kind.
const ERASE_FOR: Duration = Duration::from_secs(20);

pub(crate) fn routes(streams: Streams) -> Router<NodeHandle> {
    Router::new()
        .route("/v1/hubs/{hub}/maintenance", get(maintenance).merge(post(begin)).merge(delete(end)))
        .route("/v1/hubs/{hub}/maintenance/hold", post(hold))
        .route("/v1/hubs/{hub}/maintenance/finish-attempts", post(finish_attempts))
        .route("/v1/hubs/{hub}/snapshot", get(snapshot).layer(Extension(streams)))
        .route("/v1/hubs/{hub}/retire/{kind}", post(retire))
        .route("/v1/hubs/{hub}/archive", get(kinds).merge(post(add_settings)))
        .route("/v1/hubs/{hub}/archive/{kind}", get(export).merge(delete(erase)))
        .route("/v1/hubs/{hub}/archive/{kind}/versions", get(versions))
        .route("/v1/hubs/{hub}/archive/{kind}/check", post(check))
}

async fn maintenance(State(node): State<NodeHandle>, path: HubPath) -> Answer<MaintenanceRow> {
    Ok(Json(MaintenanceRow { reason: durables(&node, &path?.0)?.maintenance().map(Reason::from) }))
}

async fn finish_attempts(State(node): State<NodeHandle>, path: HubPath, _: LimitedJson<Value>) -> Answer<Value> {
    durables(&node, &path?.0)?.finish_attempts().await.map(ok).map_err(failed)
}

async fn begin(State(node): State<NodeHandle>, path: HubPath, body: LimitedJson<BeginBody>) -> Answer<PauseRow> {
    let pause = durables(&node, &path?.0)?
        .begin_maintenance(body.0.purpose.into())
        .await
        .map_err(failed)?;
    Ok(Json(PauseRow {
        token: pause.token,
        kinds: pause.kinds,
        retired: pause.retired,
        origin: pause.origin.into(),
        events: true,
    }))
}

async fn hold(State(node): State<NodeHandle>, path: HubPath, body: LimitedJson<HoldBody>) -> Answer<Value> {
    durables(&node, &path?.0)?
        .hold_maintenance(body.0.token, body.0.reason.into())
        .await
        .map(ok)
        .map_err(failed)
}

async fn end(State(node): State<NodeHandle>, path: HubPath, body: LimitedJson<EndBody>) -> Answer<Value> {
    durables(&node, &path?.0)?
        .end_maintenance(body.0.token)
        .await
        .map(ok)
        .map_err(failed)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Page {
    after: Option<String>,
    #[serde(default)]
    events: bool,
}

async fn export(
    State(node): State<NodeHandle>,
    path: KindPath,
    page: Result<Query<Page>, QueryRejection>,
) -> Answer<ExportRow> {
    let Path((name, kind)) = path?;
    let Query(page) = page?;
    let malformed =
        |_| ApiError::bad_request("malformed_request", "`after` is no place in an export", "give a page's `next`");
    let after = page
        .after
        .map(|after| BASE64URL_NOPAD.decode(after.as_bytes()))
        .transpose()
        .map_err(malformed)?;
    let archive = archive(&node, &name).map(|it| if page.events { it.with_events() } else { it })?;
    archive
        .export(&kind, after.as_deref())
        .await
        .map(|page| Json(export_row(&page)))
        .map_err(failed)
}

async fn kinds(State(node): State<NodeHandle>, path: HubPath) -> Answer<ArchiveRow> {
    let archive = archive(&node, &path?.0)?;
    let kinds = archive.kinds().await.map_err(failed)?;
    let settings = archive.settings().await.map_err(failed)?;
    Ok(Json(ArchiveRow { kinds, store: archive.identity().map(|identity| identity.to_string()), settings }))
}

async fn add_settings(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: LimitedJson<OperatorSettings>,
) -> Answer<Value> {
    archive(&node, &path?.0)?.add_settings(&body.0).await.map(ok).map_err(failed)
}

async fn versions(
    State(node): State<NodeHandle>,
    path: KindPath,
    page: Result<Query<Page>, QueryRejection>,
) -> Answer<VersionsRow> {
    let Path((name, kind)) = path?;
    let after = page?.after.as_deref().map(child_id).transpose()?;
    archive(&node, &name)?
        .versions(&kind, after.as_ref())
        .await
        .map(|page| Json(page.into()))
        .map_err(failed)
}

#[derive(Deserialize)]
struct Checking {
    #[serde(default)]
    any_kind: bool,
}

async fn check(
    State(node): State<NodeHandle>,
    path: KindPath,
    options: Result<Query<Checking>, QueryRejection>,
    body: Batch<RecordsRow>,
) -> Answer<Value> {
    let Path((name, kind)) = path?;
    let archive = for_import(&node, &name, options?.any_kind)?;
    archive.check(&kind, &records(&body.0)?).await.map(ok).map_err(failed)
}

async fn erase(State(node): State<NodeHandle>, path: KindPath, body: Batch<EraseBody>) -> Answer<Value> {
    let Path((name, kind)) = path?;
    let ids = body.0.ids.iter().map(|id| child_id(id)).collect::<Result<Vec<_>, _>>()?;
    archive(&node, &name)?.erase(&kind, &ids).await.map(ok).map_err(failed)
}

async fn retire(State(node): State<NodeHandle>, path: KindPath, body: LimitedJson<RetireBody>) -> Answer<RetiredRow> {
    let Path((name, kind)) = path?;
    let refused = |error: DurableError| match error.kind() {
        ErrorKind::Invalid => ApiError::from_text(StatusCode::CONFLICT, "refused", &error),
        _ => failed(error),
    };
    let after = body.0.after.as_deref().map(child_id).transpose()?;
    let archive = body.0.erase.then(|| archive(&node, &name)).transpose()?;
    let shards = backup::retire(&hub(&node, &name)?, &kind).await.map_err(refused)?;
    let Some(archive) = archive else { return Ok(Json(RetiredRow { shards, finished: true, next: None })) };
    let purged = tokio::time::timeout(ERASE_FOR, archive.purge(&kind, after.as_ref())).await;
    let purged = purged.ok().transpose().map_err(refused)?;
    let finished = matches!(purged, Some(None));
    let next = purged.unwrap_or(after);
    Ok(Json(RetiredRow { shards, finished, next: next.map(|id| id.to_string()) }))
}
