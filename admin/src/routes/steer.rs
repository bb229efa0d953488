//! Routes with which an operator controls and inspects where children run.

use std::time::Duration;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use driver::layer::Layer;
use driver::{Hub, NodeHandle, ResetError, SteerError};
use futures_util::future::join_all;
use process_hub_core::Difference;
use process_hub_core::id::NodeId;
use process_hub_core::request::{ResetError as NoReset, Status};
use process_hub_core::steering::{Change, Explanation, Obstacle, Rule, SteerError as Why};

use crate::http::body::LimitedJson;
use crate::http::error::ApiError;
use crate::reports::{encode, peers};
use crate::router::{child_id, hub};
use crate::routes::children::{WaitParams, closed, wait_of, wait_until_registered};
use crate::shared::api::quorum::PlanRow;
use crate::shared::api::steering::{
    AvoidedRow, CopyRow, Done, DrainedRow, ExplanationRow, ForgetBody, LabelsBody, MigrateBody, MigratedRow, NodeRow,
    ObstacleRow, PlanBody, RuleRow, SettingBody, SettingsRow, SizeBody, SteeringRow, UnsetBody, WeightBody,
};

/// The default timeout of a migration request.
const DEFAULT_MOVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The default timeout of a drain or leave request.
const DEFAULT_DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

type HubPath = Result<Path<String>, PathRejection>;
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
    if request.headers().get("process-hub-boot").is_some_and(|boot| *boot != member.boot.to_string()) {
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

pub(crate) fn steering_row(hub: &Hub) -> SteeringRow {
    let steering = hub.operator().steering();
    let nodes = steering.nodes.iter().map(|(name, steering)| {
        let labels = steering.labels.iter().map(ToString::to_string).collect();
        let row = NodeRow { weight: steering.weight, labels, cordoned: steering.cordoned, draining: steering.draining };
        (name.to_string(), row)
    });
    let concurrent_moves = hub.config().concurrent_moves;
    let guided =
        hub.operator().settings().effective.iter().any(|(name, value)| name == "distribution" && value == "guided");
    SteeringRow { guided, paused: steering.paused, concurrent_moves, nodes: nodes.collect() }
}

pub(crate) async fn settings(State(node): State<NodeHandle>, path: HubPath) -> Result<Json<SettingsRow>, ApiError> {
    Ok(Json(settings_row(&hub(&node, &path?.0)?)))
}

pub(crate) fn settings_row(hub: &Hub) -> SettingsRow {
    let settings = hub.operator().settings();
    let wished =
        |fields: &[Difference]| fields.iter().map(|(name, _, to)| (name.to_string(), to.to_string())).collect();
    SettingsRow {
        effective: by_name(&settings.effective),
        waiting: settings.waiting.iter().map(|(node, fields)| (node.to_string(), wished(fields))).collect(),
        hindrance: settings.hindrance.as_ref().map(ToString::to_string),
        behind: names(&settings.behind),
        ordered: settings.ordered.iter().map(ToString::to_string).collect(),
        overridden: settings.overridden.iter().map(|(node, fields)| (node.to_string(), by_name(fields))).collect(),
        saved: settings.is_saved,
    }
}

fn by_name(fields: &[(impl ToString, impl ToString)]) -> std::collections::BTreeMap<String, String> {
    fields.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

pub(crate) async fn unset_setting(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: Body<UnsetBody>,
) -> Result<Json<SettingsRow>, ApiError> {
    let (Path(name), LimitedJson(body)) = (path?, body?);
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
    let (Path(name), LimitedJson(body)) = (path?, body?);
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
    let (Path(name), Query(query), LimitedJson(body)) = (path?, query?, body?);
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
    let (Path(name), Query(wait)) = (path?, wait?);
    let hub = hub(&node, &name)?;
    let left = hub.operator().drain(wait_of(wait.timeout_ms, DEFAULT_DRAIN_TIMEOUT)).await?;
    Ok(drained(&hub, left))
}

pub(crate) async fn leave(
    State(node): State<NodeHandle>,
    path: HubPath,
    wait: Result<Query<WaitParams>, QueryRejection>,
) -> Result<Json<DrainedRow>, ApiError> {
    let (Path(name), Query(wait)) = (path?, wait?);
    let hub = hub(&node, &name)?;
    let limit = wait_of(wait.timeout_ms, DEFAULT_DRAIN_TIMEOUT);
    let left = if wait.force {
        hub.leave(limit).await?
    } else {
        // In a task, so that a client that disconnects leaves no drain behind.
        tokio::spawn(crate::routes::leave_hub::leave_when_empty(hub.clone(), limit)).await.map_err(|_| closed())??
    };
    Ok(drained(&hub, left))
}

fn drained(hub: &Hub, left: u64) -> Json<DrainedRow> {
    let status = if left == 0 { Status::Ok } else { Status::Error };
    Json(DrainedRow { status, node: hub.member().node.to_string(), left })
}

pub(crate) async fn migrate(
    State(node): State<NodeHandle>,
    path: Result<Path<(String, String)>, PathRejection>,
    body: Body<MigrateBody>,
) -> Result<Json<MigratedRow>, ApiError> {
    let (Path((name, id)), LimitedJson(body)) = (path?, body?);
    let (hub, id, to) = (hub(&node, &name)?, child_id(&id)?, node_id(&body.to)?);
    wait_until_registered(&hub, std::slice::from_ref(&id)).await;
    let pid = hub.operator().migrate(&id, &to, wait_of(body.timeout_ms, DEFAULT_MOVE_TIMEOUT)).await?;
    let (id, node) = (id.to_string(), pid.node.to_string());
    Ok(Json(MigratedRow { status: Status::Ok, id, node, pid: pid.to_string() }))
}

pub(crate) async fn explain(
    State(node): State<NodeHandle>,
    path: Result<Path<(String, String)>, PathRejection>,
) -> Result<Json<ExplanationRow>, ApiError> {
    let Path((name, id)) = path?;
    let (hub, id) = (hub(&node, &name)?, child_id(&id)?);
    let why = hub.operator().explain(&id).await?;
    let mut row = explanation(&hub, &why);
    row.obstacles.splice(0..0, handover_failed_elsewhere(&hub, &why).await);
    crate::reports::instances::add(&hub, &why, &mut row).await;
    Ok(Json(row))
}

/// Asks the two ends of a move why its handover has failed, since other nodes do not learn of that.
async fn handover_failed_elsewhere(hub: &Hub, why: &Explanation) -> Option<ObstacleRow> {
    let (mut from, mut to) = (None, None);
    for obstacle in &why.obstacles {
        match obstacle {
            Obstacle::HandoverFailed { .. } => return None,
            Obstacle::Occupied(node) => from = Some(node),
            Obstacle::Starting(node) => to = Some(node),
            _ => {}
        }
    }
    let others = [from?, to?].into_iter().filter(|node| **node != hub.member().node);
    let answers = join_all(others.map(|node| peers::ask_about(hub, node, peers::HANDOVER, &why.id))).await;
    answers.into_iter().find_map(|answer| answer.ok().flatten())
}

/// This node's answer to [`handover_failed_elsewhere`].
pub(crate) async fn handover_failed_here(hub: &Hub, id: &[u8]) -> Option<ObstacleRow> {
    let why = hub.operator().explain(&str::from_utf8(id).ok()?.parse().ok()?).await.ok()?;
    why.obstacles.iter().find(|it| matches!(it, Obstacle::HandoverFailed { .. })).map(|it| obstacle(hub, it))
}

pub(crate) async fn plan(
    State(node): State<NodeHandle>,
    path: HubPath,
    body: Body<PlanBody>,
) -> Result<Json<PlanRow>, ApiError> {
    let (Path(name), LimitedJson(body)) = (path?, body?);
    let hub = hub(&node, &name)?;
    let change = match body {
        PlanBody::Join { node, weight, labels } => {
            Change::Join { node: node_id(&node)?, weight, labels: labels.into_iter().map(Into::into).collect() }
        }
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

/// Parses a node name.
pub(crate) fn node_id(text: &str) -> Result<NodeId, ApiError> {
    NodeId::new(text).map_err(|error| ApiError::from_text(StatusCode::BAD_REQUEST, "bad_name", &error))
}

fn explanation(hub: &Hub, why: &Explanation) -> ExplanationRow {
    let spec = hub.child(&why.id).lookup().and_then(|child| child.spec);
    let copies = why.copies.iter().map(|copy| CopyRow {
        node: copy.pid.node.to_string(),
        pid: copy.pid.to_string(),
        role: copy.role,
        serves: copy.serves,
    });
    let avoided = if let Rule::Avoiding { avoided, .. } = &why.rule { &avoided[..] } else { &[] };
    let avoided =
        avoided.iter().map(|(node, reason)| AvoidedRow { node: node.to_string(), reason: reason.to_string() });
    ExplanationRow {
        avoided: avoided.collect(),
        served_by: None,
        instances: Default::default(),
        unchecked: Vec::new(),
        id: why.id.to_string(),
        rule: rule(&why.rule),
        owners: names(&why.owners),
        requires: spec.iter().flat_map(|spec| spec.requires.iter()).map(ToString::to_string).collect(),
        copies: copies.collect(),
        obstacles: why.obstacles.iter().map(|it| obstacle(hub, it)).collect(),
    }
}

fn rule(rule: &Rule) -> RuleRow {
    match rule {
        Rule::Ring { hash } => RuleRow::ConsistentHashing { hash: format!("{hash:016x}") },
        Rule::Mapping(nodes) => RuleRow::Mapping { nodes: names(nodes) },
        Rule::Balancer(nodes) => RuleRow::LoadBalancer { nodes: names(nodes) },
        Rule::Assigned { nodes, by } | Rule::Avoiding { nodes, by, .. } => {
            RuleRow::Assigned { nodes: names(nodes), through: by.to_string() }
        }
        Rule::Unassigned => RuleRow::Unassigned,
        _ => RuleRow::Custom,
    }
}

fn obstacle(hub: &Hub, obstacle: &Obstacle) -> ObstacleRow {
    match obstacle {
        Obstacle::NoOwner => ObstacleRow::NoOwner,
        Obstacle::ViewIncomplete(nodes) => {
            ObstacleRow::ViewIncomplete { nodes: names(nodes), takeover_ms: takeover_ms(hub) }
        }
        Obstacle::Paused => ObstacleRow::Paused,
        Obstacle::Held => ObstacleRow::Held,
        Obstacle::Occupied(node) => ObstacleRow::Occupied { node: node.to_string() },
        Obstacle::BackOff => ObstacleRow::BackOff,
        Obstacle::Deferred => ObstacleRow::Deferred,
        Obstacle::Queued => ObstacleRow::Queued,
        Obstacle::Locked => ObstacleRow::Locked,
        Obstacle::Starting(node) => ObstacleRow::Starting { node: node.to_string() },
        Obstacle::Failed { node, reason } => ObstacleRow::Failed { node: node.to_string(), reason: reason.to_string() },
        Obstacle::OtherSettings { node, fields } => {
            ObstacleRow::OtherSettings { node: node.to_string(), differs: encode::differences(fields) }
        }
        Obstacle::AwaitsNode(node) => ObstacleRow::AwaitsNode { node: node.to_string() },
        Obstacle::HandoverFailed { node, reason, .. } => {
            ObstacleRow::HandoverFailed { node: node.to_string(), reason: reason.to_string() }
        }
        _ => ObstacleRow::Other,
    }
}

/// How long the children of a lost node wait under the hub's effective settings. `None` in a hub without leases.
fn takeover_ms(hub: &Hub) -> Option<u64> {
    let mut config = hub.config().clone();
    for (name, value) in &hub.operator().settings().effective {
        // Only a custom strategy has no text form, and this node's configuration has that strategy already.
        let _ = config.set(name, value);
    }
    config.partition.is_leased().then(|| (config.lease + config.stop_timeout + config.pause_bound).as_millis() as u64)
}

fn names(nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(ToString::to_string).collect()
}

impl From<SteerError> for ApiError {
    fn from(error: SteerError) -> Self {
        let SteerError::Refused(why) = error else { return closed() };
        let (status, code) = match &why {
            Why::UnknownHub(_) => (StatusCode::NOT_FOUND, "unknown_hub"),
            Why::NotFound(_) => (StatusCode::NOT_FOUND, "unknown_child"),
            // Error `unknown_name` (404): the node to forget was never a member, or is already forgotten
            Why::UnknownName(_) => (StatusCode::NOT_FOUND, "unknown_name"),
            // Error `bad_weight`, `bad_labels`, `bad_setting` (400): an operator's value is invalid
            Why::TooHeavy(_) => (StatusCode::BAD_REQUEST, "bad_weight"),
            Why::BadLabels => (StatusCode::BAD_REQUEST, "bad_labels"),
            Why::BadSetting(_) => (StatusCode::BAD_REQUEST, "bad_setting"),
            // Error `hindered` (409): the setting cannot take effect now
            Why::Hindered(_) => (StatusCode::CONFLICT, "hindered"),
            // Error `not_a_member` (409): a migration's target is not eligible for the child
            Why::NotAMember(_) => (StatusCode::CONFLICT, "not_a_member"),
            // Error `same_node` (409): a migration's target already has the child
            Why::SameNode { .. } => (StatusCode::CONFLICT, "same_node"),
            // Error `unreadable` (409): a migration's target cannot read the child's spec
            Why::Unreadable { .. } => (StatusCode::CONFLICT, "unreadable"),
            // Error `still_here` (409): the node to forget is up
            Why::StillHere(_) => (StatusCode::CONFLICT, "still_here"),
            // Error `draining` (409): the node is already draining
            Why::Draining => (StatusCode::CONFLICT, "draining"),
            // Error `no_target_nodes` (409): no other node can take this node's children
            Why::NoTargetNodes => (StatusCode::CONFLICT, "no_target_nodes"),
            // Error `superseded` (409): another request has moved or stopped the child meanwhile
            Why::Superseded(_) => (StatusCode::CONFLICT, "superseded"),
            Why::Joining(_) => (StatusCode::SERVICE_UNAVAILABLE, "joining"),
            Why::Leaving => (StatusCode::SERVICE_UNAVAILABLE, "leaving"),
            Why::Locked(_) => (StatusCode::SERVICE_UNAVAILABLE, "locked"),
            Why::Overloaded(_) => (StatusCode::SERVICE_UNAVAILABLE, "overloaded"),
            // Error `not_saved` (507): the command is in effect, but not yet on disk, so a restart may undo it
            Why::NotSaved => (StatusCode::INSUFFICIENT_STORAGE, "not_saved"),
            // Error `unanswered` (504): some members did not agree to a migration in time; nothing has changed
            Why::Unanswered(_) => (StatusCode::GATEWAY_TIMEOUT, "unanswered"),
            // Error `timeout` (504): the deadline has passed, but the request may still take effect
            Why::Timeout(_) => (StatusCode::GATEWAY_TIMEOUT, "timeout"),
            _ => (StatusCode::CONFLICT, "refused"),
        };
        Self::from_text(status, code, &why)
    }
}

impl From<ResetError> for ApiError {
    fn from(error: ResetError) -> Self {
        let ResetError::Refused(why) = error else { return closed() };
        let (status, code) = match &why {
            NoReset::UnknownHub(_) => (StatusCode::NOT_FOUND, "unknown_hub"),
            // Error `bad_size` (400): an operator's cluster size is invalid
            NoReset::OutOfRange(_) => (StatusCode::BAD_REQUEST, "bad_size"),
            // Error `no_quorum` (409): the hub's strategy has no cluster size to reset
            NoReset::NoQuorum(_) => (StatusCode::CONFLICT, "no_quorum"),
            _ => (StatusCode::CONFLICT, "refused"),
        };
        Self::from_text(status, code, &why)
    }
}
