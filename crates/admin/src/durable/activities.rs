//! Routes that show and change the limits of activities.

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::{Json, Router};
use process_hub_durable::{Durables, Limits, Rate};
use process_hub_typed::NodeHandle;

use crate::durable::answers::{Answer, failed};
use crate::durable::params::durables;
use crate::http::body::LimitedJson;
use crate::http::handler::{get, post};
use crate::shared::api::activities::{ActivitiesRow, LimitsBody};

pub(crate) fn routes() -> Router<NodeHandle> {
    Router::new()
        .route("/v1/hubs/{hub}/activities", get(list))
        .route("/v1/hubs/{hub}/activities/{activity}", post(change))
}

fn rows(durables: &Durables) -> Json<ActivitiesRow> {
    Json(ActivitiesRow { activities: durables.activities().into_iter().map(Into::into).collect() })
}

async fn list(State(node): State<NodeHandle>, path: Result<Path<String>, PathRejection>) -> Answer<ActivitiesRow> {
    Ok(rows(&durables(&node, &path?.0)?))
}

async fn change(
    State(node): State<NodeHandle>,
    path: Result<Path<(String, String)>, PathRejection>,
    body: LimitedJson<LimitsBody>,
) -> Answer<ActivitiesRow> {
    let Path((name, activity)) = path?;
    let LimitsBody { per_hour, concurrency, paused, reset } = body.0;
    let durables = durables(&node, &name)?;
    let apply = move |limits: &mut Limits| {
        limits.rate = per_hour.map(Rate::per_hour).or(limits.rate.filter(|_| !reset));
        limits.concurrency = concurrency.or(limits.concurrency.filter(|_| !reset));
        limits.is_paused = paused.unwrap_or(limits.is_paused);
    };
    durables.change_limits(&activity, apply).await.map_err(failed)?;
    Ok(rows(&durables))
}
