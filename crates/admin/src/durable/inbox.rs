//! Routes that show, retry and drop the messages in the inbox.

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::{Json, Router};
use process_hub_durable::__private;
use process_hub_typed::NodeHandle;
use serde::Deserialize;

use crate::durable::answers::{Answer, failed};
use crate::durable::params::{KindPath, durables};
use crate::http::body::LimitedJson;
use crate::http::handler::{delete, get, post};
use crate::http::params::HubPath;
use crate::shared::api::inbox::{InboxChangedRow, InboxPageRow, InboxRow, InboxSchemaRow, NumbersBody};

pub(crate) fn routes() -> Router<NodeHandle> {
    Router::new()
        .route("/v1/hubs/{hub}/inbox", get(backlog).merge(post(retry)).merge(delete(remove)))
        .route("/v1/hubs/{hub}/inbox-schema", get(schema))
        .route("/v1/hubs/{hub}/inbox/{kind}", get(messages))
}

async fn backlog(State(node): State<NodeHandle>, path: HubPath) -> Answer<InboxRow> {
    Ok(Json(InboxRow { kinds: durables(&node, &path?.0)?.inbox_backlog().await.map_err(failed)? }))
}

async fn schema(State(node): State<NodeHandle>, path: HubPath) -> Answer<InboxSchemaRow> {
    let repair = __private::inbox_repair(&durables(&node, &path?.0)?).await.map_err(failed)?;
    let (flaw, sql) = repair.unzip();
    Ok(Json(InboxSchemaRow { flaw: flaw.map(str::to_owned), sql }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Page {
    #[serde(default)]
    after: u64,
    #[serde(default)]
    parked: bool,
}

async fn messages(
    State(node): State<NodeHandle>,
    path: KindPath,
    page: Result<Query<Page>, QueryRejection>,
) -> Answer<InboxPageRow> {
    let Path((name, kind)) = path?;
    let Query(page) = page?;
    let messages = durables(&node, &name)?
        .inbox_messages(&kind, page.parked, page.after)
        .await
        .map_err(failed)?;
    Ok(Json(InboxPageRow { messages }))
}

async fn retry(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: LimitedJson<NumbersBody>,
) -> Answer<InboxChangedRow> {
    let changed = durables(&node, &path?.0)?
        .retry_inbox_messages(&body.0.numbers)
        .await
        .map_err(failed)?;
    Ok(Json(InboxChangedRow { changed }))
}

async fn remove(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: LimitedJson<NumbersBody>,
) -> Answer<InboxChangedRow> {
    let changed = durables(&node, &path?.0)?
        .drop_inbox_messages(&body.0.numbers)
        .await
        .map_err(failed)?;
    Ok(Json(InboxChangedRow { changed }))
}
