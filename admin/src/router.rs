//! The routes of the admin API, and helpers that resolve the hub names and child ids in their paths.
//!
//! Malformed requests get 4xx. A request that was carried out gets 200, with its outcome in the body. An unknown hub or
//! child gets 404, a hub that is locked 503, and a timeout 504. Every error body is
//! `{"error":{"code","message","hint"}}`, except for invalid HTTP and oversized request heads, which are rejected
//! before they reach the router.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode, Uri};
use axum::response::IntoResponse;
use axum::{Extension, Router, middleware};
use driver::{Hub, NodeHandle};
use process_hub_core::id::{ChildId, HubId};
use tokio::time::timeout;

use crate::http::error::ApiError;
use crate::http::handler::{delete, get, layer, layer_with, post};
use crate::reports::checkup;
use crate::routes::events::{Streams, events};
use crate::routes::{children, health, listing, probe, read, steer};
use crate::server::guard::{Guard, guard};
use crate::server::{connections, offload, page, slots};
use crate::{Admin, Metrics};

/// How long a busy node may take to refresh its gauges. After that, a scrape gets their last values.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// Ends the hint for an unknown route. A node cannot repair such a path: the proxy has also merged `//` and resolved `..`,
/// so the rest may name another child.
pub(crate) const SLASH_IN_ID_HINT: &str =
    "a `/` in an id must arrive as %2F, which nginx decodes if `proxy_pass` has a path";

/// The router for a dedicated listener. The guard and the JSON errors also cover unknown paths.
pub(crate) fn standalone(admin: &Admin, checks: Guard) -> Router {
    let checks = layer_with(Arc::new(checks), guard);
    routes(admin)
        .route("/", page::redirect_from_root().fallback(wrong_method))
        .fallback(no_such_route)
        .layer(middleware::from_fn(slots::acquire_slot))
        .layer(checks)
        .with_state(admin.node.clone())
}

/// The routes to merge into a user's router. Other paths are not affected.
pub(crate) fn embedded<S>(admin: &Admin, checks: Guard) -> Router<S> {
    routes(admin).route_layer(layer_with(Arc::new(checks), guard)).with_state(admin.node.clone())
}

fn routes(admin: &Admin) -> Router<NodeHandle> {
    crate::reports::peers::answer_peers(&admin.node);
    let children = get(listing::children).merge(post(children::start)).merge(delete(children::stop));
    let child = get(read::child).merge(delete(children::stop_one));
    let streams = Streams::new(admin.stop.clone());
    let mut router = Router::new();
    if let Some(render) = &admin.metrics {
        router = router.route("/metrics", get(metrics).layer(Extension(render.clone())));
    }
    router
        .route("/v1/checkup", get(checkup::checkup))
        .route("/v1/checkup/all", get(health::reports))
        .route("/v1/findings", get(health::findings))
        .route("/v1/members", get(read::members))
        .route("/v1/hubs", get(read::hubs))
        .route("/v1/hubs/{hub}/registry", get(read::registry))
        .route("/v1/hubs/{hub}/counts", get(listing::counts))
        .route("/v1/hubs/{hub}/traffic", get(crate::reports::traffic::traffic))
        .route("/v1/hubs/{hub}/events", get(events).layer(Extension(streams.clone())))
        .route("/v1/hubs/{hub}/children", children)
        .route("/v1/hubs/{hub}/children/{id}", child)
        .route(
            "/v1/hubs/{hub}/children/{id}/call",
            post(children::call).layer(middleware::from_fn(crate::http::trace::continue_trace)),
        )
        .route("/v1/hubs/{hub}/children/{id}/explain", get(steer::explain))
        .route("/v1/hubs/{hub}/children/{id}/migrate", post(steer::migrate))
        .route("/v1/hubs/{hub}/children/{id}/metadata", post(crate::routes::metadata::change))
        .merge(steering().route_layer(layer_with(admin.node.clone(), steer::check_boot)))
        .merge(page::routes())
        .merge(crate::durable::children::routes())
        .merge(crate::durable::backup::routes(streams.clone()))
        .merge(crate::durable::search::routes())
        .merge(crate::durable::data::routes())
        .merge(crate::durable::messages::routes())
        .merge(crate::durable::inbox::routes())
        .merge(crate::durable::pending::routes())
        .merge(crate::durable::activities::routes())
        .merge(crate::routes::subscribe::routes(streams))
        .merge(probe::routes(admin.probes()))
        .method_not_allowed_fallback(wrong_method)
        .route_layer(middleware::from_fn_with_state(admin.node.clone(), crate::reports::quorum::explain_locks))
        .route_layer(layer(connections::limit_body_time))
        .route_layer(layer(offload::offload_large_requests))
}

async fn metrics(State(node): State<NodeHandle>, Extension(render): Extension<Metrics>) -> impl IntoResponse {
    crate::reports::peers::answer_peers(&node);
    let (_, report) = tokio::join!(
        timeout(REFRESH_TIMEOUT, node.publish_metrics()),
        timeout(REFRESH_TIMEOUT, checkup::report(&node))
    );
    let mut text = without_forgotten(&render(), &node);
    if text.contains("process_hub_") {
        text.insert_str(0, &health::as_metric(node.member().node.as_str(), report.ok().and_then(Result::ok)));
    }
    ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
}

/// Removes from `metrics` the `process_hub_instances` series of nodes that this node no longer knows. The text must be
/// filtered because a recorder cannot delete a series, so the node can only set it to zero.
fn without_forgotten(metrics: &str, node: &NodeHandle) -> String {
    let members = node.members();
    let is_forgotten = |line: &str| {
        let labels = line.trim_end().strip_prefix("process_hub_instances{")?.strip_suffix("\"} 0")?;
        let (_, on) = labels.rsplit_once("on=\"")?;
        Some(members.iter().all(|info| info.member.node.as_str() != on))
    };
    metrics.split_inclusive('\n').filter(|line| is_forgotten(line) != Some(true)).collect()
}

/// The routes with which an operator manages the nodes of a hub.
fn steering() -> Router<NodeHandle> {
    Router::new()
        .route("/v1/hubs/{hub}/steering", get(steer::steering))
        .route("/v1/hubs/{hub}/settings", get(steer::settings).merge(post(steer::change_setting)))
        .route("/v1/hubs/{hub}/settings/unset", post(steer::unset_setting))
        .route("/v1/hubs/{hub}/plan", post(steer::plan))
        .route("/v1/hubs/{hub}/cordon", post(steer::cordon))
        .route("/v1/hubs/{hub}/uncordon", post(steer::uncordon))
        .route("/v1/hubs/{hub}/drain", post(steer::drain))
        .route("/v1/hubs/{hub}/undrain", post(steer::undrain))
        .route("/v1/hubs/{hub}/leave", post(steer::leave))
        .route("/v1/hubs/{hub}/pause", post(steer::pause))
        .route("/v1/hubs/{hub}/resume", post(steer::resume))
        .route("/v1/hubs/{hub}/weight", post(steer::weight))
        .route("/v1/hubs/{hub}/labels", post(steer::labels))
        .route("/v1/hubs/{hub}/forget", post(steer::forget))
        .route("/v1/hubs/{hub}/cluster-size", post(steer::cluster_size))
}

async fn no_such_route(uri: Uri) -> ApiError {
    let hint = "the routes are /metrics, /v1/health, /v1/ready, /v1/ready/durable, /v1/checkup, /v1/findings, /v1/page/, /v1/members, /v1/hubs; /registry, /counts, /traffic, /events, /children, /steering, /settings, /plan, /cordon, \
                /uncordon, /drain, /undrain, /leave, /pause, /resume, /weight, /labels, /forget, /cluster-size, /durable, /adopt-store, \
                /maintenance, /snapshot, /archive, /archive/{kind}, /retire/{kind}, /senders/{kind}, /inbox, /inbox-schema, /keep-keys/{kind}, /search/{kind}, /reindex/{kind}, \
                /call-each/{kind}, /delete-each/{kind}, /erase/{kind}, /activities under \
                /v1/hubs/{hub}; /call, /events, /explain, /migrate, /metadata under /v1/hubs/{hub}/children/{id}; /call, /query, /events, /explain, /rows, /messages, /requests/{request}, /alarms/{alarm}/fire under \
                /v1/hubs/{hub}/durable/{kind}/{id}";
    let hint = format!("{hint}; {SLASH_IN_ID_HINT}");
    // Error `unknown_route` (404): this node has no such route
    ApiError::not_found("unknown_route", format!("there is nothing at {}", uri.path()), hint)
}

pub(crate) async fn wrong_method(method: Method, uri: Uri) -> ApiError {
    let message = format!("{} does not support the method {method}", uri.path());
    // Error `wrong_method` (405): the route takes another method
    ApiError::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "wrong_method",
        message,
        "the Allow header lists the supported methods",
    )
}

/// Looks up one of this node's hubs by name.
pub(crate) fn hub(node: &NodeHandle, name: &str) -> Result<Hub, ApiError> {
    // Error `bad_name` (400): the name of a hub or node is invalid
    let id = HubId::new(name).map_err(|error| ApiError::from_text(StatusCode::BAD_REQUEST, "bad_name", &error))?;
    let hub = node.get_hub(&id);
    // A node that is shutting down has no hubs. Answer that the node is closed rather than that the hub is unknown, so
    // that the client asks another node.
    if !hub.as_ref().map_or(node.is_alive(), Hub::is_alive) {
        return Err(children::closed());
    }
    hub.ok_or_else(|| {
        let names: Vec<String> = node.hubs().iter().map(|hub| hub.id().to_string()).collect();
        let hint = format!("its hubs are: {}", names.join(", "));
        // Error `unknown_hub` (404): this node has no such hub
        ApiError::not_found("unknown_hub", format!("this node is not in hub `{name}`"), hint)
    })
}

/// Parses a child id.
pub(crate) fn child_id(text: &str) -> Result<ChildId, ApiError> {
    // Error `bad_id` (400): a child's id or a prefix of ids is invalid
    ChildId::new(text).map_err(|error| ApiError::from_text(StatusCode::BAD_REQUEST, "bad_id", &error))
}

pub(crate) fn unknown_child(hub: &Hub, id: &ChildId) -> ApiError {
    if !hub.is_alive() {
        return children::closed();
    }
    let hint = if hub.is_locked() {
        "the hub is locked on this node, which may be out of date: ask a ready node; `process-hub hubs` names the cause"
    } else if !hub.operator().mismatches().is_empty() {
        "start it first; nodes with other settings of the hub may run it: see process-hub hubs"
    } else {
        "start it first"
    };
    // Error `unknown_child` (404): the hub has no child with this id
    ApiError::not_found("unknown_child", format!("hub `{}` has no child `{id}`", hub.id()), hint)
}
