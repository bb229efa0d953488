//! Routes with which an operator controls and inspects where children run.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use process_hub_core::id::Kind;
use process_hub_core::request::Status;
use process_hub_core::steering::Change;
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::{Hub, NodeHandle};

use crate::http::body::LimitedJson;
use crate::http::error::ApiError;
use crate::http::params::{HubPath, WaitParams, child_id, hub, node_id, wait_of};
use crate::http::refusals::closed;
use crate::reports::explain::explain_child;
use crate::reports::remaining;
use crate::reports::rows::{settings_row, steering_row};
use crate::routes::children::wait_until_registered;
use crate::shared::api::quorum::PlanRow;
use crate::shared::api::remaining::HubRemainingRow;
use crate::shared::api::steering::{
    Done, DrainedRow, DropStatesBody, DroppedRow, ExplanationRow, ForgetBody, LabelsBody, MigrateBody, MigratedRow,
    PlanBody, SettingBody, SettingsRow, SizeBody, SteeringRow, UnsetBody, WeightBody,
};

/// The default timeout of a migration request.
const DEFAULT_MOVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The default timeout of a drain or leave request.
const DEFAULT_DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

type Body<T> = Result<LimitedJson<T>, ApiError>;

/// Middleware that rejects a request whose `process-hub-boot` header differs from this node's boot number, which
/// identifies one run of the node. Behind a load balancer, a drain request could otherwise reach a different node from
/// the one that the operator confirmed.
pub(crate) async fn check_boot(
    State(node): State<NodeHandle>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let member = node.member();
    if request
        .headers()
        .get("process-hub-boot")
        .is_some_and(|boot| *boot != member.boot.to_string())
    {
        let message = format!("the request reached node `{}`, and was meant for another node or boot", member.node);
        let hint = "use the node's own address, not a load balancer's; nothing was done";
        // Error `other_node` (409): the request was meant for another node or incarnation
        return Err(ApiError::new(StatusCode::CONFLICT, "other_node", message, hint));
    }

    Ok(next.run(request).await)
}

pub(crate) async fn steering(State(node): State<NodeHandle>, path: HubPath) -> Result<Json<SteeringRow>, ApiError> {
    Ok(Json(steering_row(&hub(&node, &path?.0)?)))
}

pub(crate) async fn settings(State(node): State<NodeHandle>, path: HubPath) -> Result<Json<SettingsRow>, ApiError> {
    Ok(Json(settings_row(&hub(&node, &path?.0)?)))
}

pub(crate) async fn unset_setting(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: Body<UnsetBody>,
) -> Result<Json<SettingsRow>, ApiError> {
    let Path(name) = path?;
    let LimitedJson(body) = body?;
    hub(&node, &name)?.operator().unset_setting(&body.name).await?;
    settings(State(node), Ok(Path(name))).await
}

/// A hub's resource that can refuse a change. It gets the setting's name and new value.
#[derive(Debug)]
pub struct SettingCheck(pub fn(&Hub, &str, &str) -> Result<(), String>);

pub(crate) async fn change_setting(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: Body<SettingBody>,
) -> Result<Json<SettingsRow>, ApiError> {
    let Path(name) = path?;
    let LimitedJson(body) = body?;
    let hub = hub(&node, &name)?;
    if let Ok(check) = Layer::of(&hub).resource::<SettingCheck>("admin") {
        check.0(&hub, &body.name, &body.value)
            .map_err(|why| ApiError::from_text(StatusCode::CONFLICT, "refused", &why))?;
    }

    hub.operator().change_setting(&body.name, &body.value).await?;
    settings(State(node), Ok(Path(name))).await
}

pub(crate) async fn cordon(State(node): State<NodeHandle>, path: HubPath) -> Result<Json<Done>, ApiError> {
    apply_to_hub(&node, path, async |hub| hub.operator().cordon().await).await
}

pub(crate) async fn uncordon(State(node): State<NodeHandle>, path: HubPath) -> Result<Json<Done>, ApiError> {
    apply_to_hub(&node, path, async |hub| hub.operator().uncordon().await).await
}

pub(crate) async fn undrain(State(node): State<NodeHandle>, path: HubPath) -> Result<Json<Done>, ApiError> {
    apply_to_hub(&node, path, async |hub| hub.operator().undrain().await).await
}

pub(crate) async fn pause(State(node): State<NodeHandle>, path: HubPath) -> Result<Json<Done>, ApiError> {
    apply_to_hub(&node, path, async |hub| hub.operator().pause().await).await
}

pub(crate) async fn resume(State(node): State<NodeHandle>, path: HubPath) -> Result<Json<Done>, ApiError> {
    apply_to_hub(&node, path, async |hub| hub.operator().resume().await).await
}
pub(crate) async fn weight(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: Body<WeightBody>,
) -> Result<Json<Done>, ApiError> {
    let LimitedJson(body) = body?;
    apply_to_hub(&node, path, async |hub| hub.operator().set_weight(body.weight).await).await
}

pub(crate) async fn labels(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: Body<LabelsBody>,
) -> Result<Json<Done>, ApiError> {
    let LimitedJson(body) = body?;
    apply_to_hub(&node, path, async |hub| hub.operator().set_labels(body.labels.iter().collect()).await).await
}

pub(crate) async fn forget(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: Body<ForgetBody>,
) -> Result<Json<Done>, ApiError> {
    let LimitedJson(body) = body?;
    let name = node_id(&body.node)?;
    apply_to_hub(&node, path, async |hub| hub.operator().forget_node(&name).await).await
}

pub(crate) async fn cluster_size(
    State(node): State<NodeHandle>,
    path: HubPath,
    query: Result<Query<WaitParams>, QueryRejection>,
    body: Body<SizeBody>,
) -> Result<Json<Done>, ApiError> {
    let Path(name) = path?;
    let Query(query) = query?;
    let LimitedJson(body) = body?;
    if !query.force {
        crate::reports::quorum::check_size(&hub(&node, &name)?, body.size)?;
    }

    apply_to_hub(&node, Ok(Path(name)), async |hub| hub.operator().reset_cluster_size(body.size).await).await
}

pub(crate) async fn drain(
    State(node): State<NodeHandle>,
    path: HubPath,
    wait: Result<Query<WaitParams>, QueryRejection>,
) -> Result<Json<DrainedRow>, ApiError> {
    let Path(name) = path?;
    let Query(wait) = wait?;
    let hub = hub(&node, &name)?;
    let left = hub.operator().drain(wait_of(wait.timeout_ms, DEFAULT_DRAIN_TIMEOUT)).await?;

    let remaining = remaining::on_node(&node).await?.map(|row| row.reasons()).unwrap_or_default();
    Ok(Json(DrainedRow { remaining, ..drained(&hub, left) }))
}

pub(crate) async fn drain_forecast(
    State(node): State<NodeHandle>,
    path: HubPath,
) -> Result<Json<HubRemainingRow>, ApiError> {
    remaining::forecast(&hub(&node, &path?.0)?).await.map(Json)
}

pub(crate) async fn leave(
    State(node): State<NodeHandle>,
    path: HubPath,
    wait: Result<Query<WaitParams>, QueryRejection>,
) -> Result<Json<DrainedRow>, ApiError> {
    let Path(name) = path?;
    let Query(wait) = wait?;
    let hub = hub(&node, &name)?;
    let limit = wait_of(wait.timeout_ms, DEFAULT_DRAIN_TIMEOUT);
    let left = if wait.force {
        hub.leave(limit).await?
    } else {
        // In a task, so that a client that disconnects leaves no drain behind.
        tokio::spawn(crate::routes::leave_hub::leave_when_empty(hub.clone(), limit))
            .await
            .map_err(|_| closed())??
    };

    Ok(Json(drained(&hub, left)))
}

fn drained(hub: &Hub, left: u64) -> DrainedRow {
    let status = if left == 0 { Status::Ok } else { Status::Error };
    DrainedRow { status, node: hub.member().node.to_string(), left, remaining: Vec::new() }
}

pub(crate) async fn migrate(
    State(node): State<NodeHandle>,
    path: Result<Path<(String, String)>, PathRejection>,
    body: Body<MigrateBody>,
) -> Result<Json<MigratedRow>, ApiError> {
    let Path((name, id)) = path?;
    let LimitedJson(body) = body?;
    let hub = hub(&node, &name)?;
    let id = child_id(&id)?;
    let to = node_id(&body.to)?;
    wait_until_registered(&hub, std::slice::from_ref(&id)).await;

    let pid = hub
        .operator()
        .migrate(&id, &to, wait_of(body.timeout_ms, DEFAULT_MOVE_TIMEOUT))
        .await?;
    let node = pid.node.to_string();
    Ok(Json(MigratedRow { status: Status::Ok, id: id.to_string(), node, pid: pid.to_string() }))
}

pub(crate) async fn unpin(
    State(node): State<NodeHandle>,
    path: Result<Path<(String, String)>, PathRejection>,
    query: Result<Query<WaitParams>, QueryRejection>,
) -> Result<Json<Done>, ApiError> {
    let Path((name, id)) = path?;
    let Query(query) = query?;
    let hub = hub(&node, &name)?;
    let id = child_id(&id)?;
    wait_until_registered(&hub, std::slice::from_ref(&id)).await;

    hub.operator()
        .unpin(&id, wait_of(query.timeout_ms, DEFAULT_MOVE_TIMEOUT))
        .await?;
    Ok(Json(Done { status: Status::Ok, node: node.member().node.to_string() }))
}

pub(crate) async fn drop_state(
    State(node): State<NodeHandle>,
    path: Result<Path<(String, String)>, PathRejection>,
) -> Result<Json<Done>, ApiError> {
    let Path((name, id)) = path?;
    let hub = hub(&node, &name)?;
    let id = child_id(&id)?;

    hub.operator().drop_state(&id).await?;
    Ok(Json(Done { status: Status::Ok, node: node.member().node.to_string() }))
}

pub(crate) async fn drop_states(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: Body<DropStatesBody>,
) -> Result<Json<DroppedRow>, ApiError> {
    let Path(name) = path?;
    let LimitedJson(body) = body?;
    let hub = hub(&node, &name)?;
    let kind = Kind::new(&body.kind)
        .map_err(|error| ApiError::from_text(StatusCode::BAD_REQUEST, "bad_kind", &error).with_context("kind"))?;

    let dropped = hub.operator().drop_states(&kind).await?;
    Ok(Json(DroppedRow { status: Status::Ok, node: node.member().node.to_string(), dropped }))
}

pub(crate) async fn explain(
    State(node): State<NodeHandle>,
    path: Result<Path<(String, String)>, PathRejection>,
) -> Result<Json<ExplanationRow>, ApiError> {
    let Path((name, id)) = path?;
    explain_child(&node, &name, &id).await.map(Json)
}

pub(crate) async fn plan(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: Body<PlanBody>,
) -> Result<Json<PlanRow>, ApiError> {
    let Path(name) = path?;
    let LimitedJson(body) = body?;
    let hub = hub(&node, &name)?;
    let change = match body {
        PlanBody::Join { node, weight, labels } => Change::Join {
            node: node_id(&node)?,
            weight,
            labels: labels.into_iter().map(Into::into).collect(),
        },
        PlanBody::Leave { node } => Change::Leave(node_id(&node)?),
        PlanBody::Weight { node, weight } => Change::Weight { node: node_id(&node)?, weight },
    };

    let (margin, quorum) = match (&change, hub.operator().margin()) {
        (Change::Leave(node), Some(now)) => {
            (Some(now.spare_without(node)), Some(crate::reports::quorum::quorum_row(&now)))
        }
        _ => (None, None),
    };

    Ok(Json(PlanRow { plan: hub.operator().plan(change).await?, margin, quorum }))
}

/// Runs `act` on the hub named in the path, and responds with [`Done`] if it succeeds.
async fn apply_to_hub<E>(
    node: &NodeHandle,
    path: HubPath,
    act: impl AsyncFnOnce(Hub) -> Result<(), E>,
) -> Result<Json<Done>, ApiError>
where
    ApiError: From<E>,
{
    let Path(name) = path?;
    act(hub(node, &name)?).await?;
    Ok(Json(Done { status: Status::Ok, node: node.member().node.to_string() }))
}
