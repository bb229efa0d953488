//! Assembles the routes and the middleware of the admin API.
//!
//! Malformed requests get 4xx. A request that was carried out gets 200, with its outcome in the body. An unknown hub or
//! child gets 404, a hub that is locked 503, and a timeout 504. Every error body is
//! `{"error":{"code","message","hint"}}`, except for invalid HTTP and oversized request heads, which are rejected
//! before they reach the router.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::sync::Arc;

use axum::http::Uri;
use axum::{Extension, Router, middleware};
use process_hub_typed::NodeHandle;
use tokio::sync::watch;

use crate::durable;
use crate::http::error::ApiError;
use crate::http::handler::{delete, get, layer, layer_with, post};
use crate::http::refusals::{SLASH_IN_ID_HINT, wrong_method};
use crate::http::trace::continue_trace;
use crate::reports::quorum::explain_locks;
use crate::reports::services::answer_peers;
use crate::routes::events::events;
use crate::routes::metrics::{Metrics, metrics};
use crate::routes::probe::Probes;
use crate::routes::{children, health, listing, metadata, probe, read, steer, subscribe, traffic};
use crate::server::guard::{Guard, guard};
use crate::server::streams::Streams;
use crate::server::{connections, offload, page, slots};

/// The parts of an [`Admin`](crate::Admin) that its routes use.
pub(crate) struct Resources {
    pub(crate) node: NodeHandle,
    pub(crate) metrics: Option<Metrics>,
    pub(crate) probes: Arc<Probes>,
    /// Ends the event streams.
    pub(crate) stop: watch::Sender<bool>,
}

/// The router for a dedicated listener. The guard and the JSON errors also cover unknown paths.
pub(crate) fn standalone(resources: &Resources, checks: Guard) -> Router {
    let checks = layer_with(Arc::new(checks), guard);
    routes(resources)
        .route("/", page::redirect_from_root().fallback(wrong_method))
        .fallback(no_such_route)
        .layer(middleware::from_fn(slots::acquire_slot))
        .layer(checks)
        .with_state(resources.node.clone())
}

/// The routes to merge into a user's router. Other paths are not affected.
pub(crate) fn embedded<S>(resources: &Resources, checks: Guard) -> Router<S> {
    routes(resources)
        .route_layer(layer_with(Arc::new(checks), guard))
        .with_state(resources.node.clone())
}

fn routes(resources: &Resources) -> Router<NodeHandle> {
    answer_peers(&resources.node);
    let all_children = get(listing::children)
        .merge(post(children::start))
        .merge(delete(children::stop));
    let child = get(read::child).merge(delete(children::stop_one));
    let streams = Streams::new(resources.stop.clone());
    let mut router = Router::new();
    if let Some(render) = &resources.metrics {
        router = router.route("/metrics", get(metrics).layer(Extension(render.clone())));
    }

    router
        .route("/v1/checkup", get(health::checkup))
        .route("/v1/checkup/all", get(health::reports))
        .route("/v1/findings", get(health::findings))
        .route("/v1/members", get(read::members))
        .route("/v1/hubs", get(read::hubs))
        .route("/v1/hubs/{hub}/registry", get(read::registry))
        .route("/v1/hubs/{hub}/counts", get(listing::counts))
        .route("/v1/hubs/{hub}/traffic", get(traffic::traffic))
        .route("/v1/hubs/{hub}/events", get(events).layer(Extension(streams.clone())))
        .route("/v1/hubs/{hub}/children", all_children)
        .route("/v1/hubs/{hub}/children/{id}", child)
        .route("/v1/hubs/{hub}/children/{id}/call", post(children::call).layer(middleware::from_fn(continue_trace)))
        .route("/v1/hubs/{hub}/children/{id}/explain", get(steer::explain))
        .route("/v1/hubs/{hub}/children/{id}/migrate", post(steer::migrate))
        .route("/v1/hubs/{hub}/children/{id}/unpin", post(steer::unpin))
        .route("/v1/hubs/{hub}/children/{id}/drop-state", post(steer::drop_state))
        .route("/v1/hubs/{hub}/children/{id}/metadata", post(metadata::change))
        .merge(steering().route_layer(layer_with(resources.node.clone(), steer::check_boot)))
        .merge(page::routes())
        .merge(durable::routes(streams.clone()))
        .merge(subscribe::routes(streams))
        .merge(probe::routes(resources.probes.clone()))
        .method_not_allowed_fallback(wrong_method)
        .route_layer(middleware::from_fn_with_state(resources.node.clone(), explain_locks))
        .route_layer(layer(connections::limit_body_time))
        .route_layer(layer(offload::offload_large_requests))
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
        .route("/v1/hubs/{hub}/drain", get(steer::drain_forecast).merge(post(steer::drain)))
        .route("/v1/hubs/{hub}/undrain", post(steer::undrain))
        .route("/v1/hubs/{hub}/leave", post(steer::leave))
        .route("/v1/hubs/{hub}/pause", post(steer::pause))
        .route("/v1/hubs/{hub}/resume", post(steer::resume))
        .route("/v1/hubs/{hub}/weight", post(steer::weight))
        .route("/v1/hubs/{hub}/labels", post(steer::labels))
        .route("/v1/hubs/{hub}/drop-states", post(steer::drop_states))
        .route("/v1/hubs/{hub}/forget", post(steer::forget))
        .route("/v1/hubs/{hub}/cluster-size", post(steer::cluster_size))
}

async fn no_such_route(uri: Uri) -> ApiError {
    let hint = "the routes are /metrics, /v1/health, /v1/ready, /v1/ready/durable, /v1/checkup, /v1/findings, /v1/page/, /v1/members, /v1/hubs; /registry, /counts, /traffic, /events, /children, /steering, /settings, /plan, /cordon, \
                /uncordon, /drain, /undrain, /leave, /pause, /resume, /weight, /labels, /drop-states, /forget, /cluster-size, /durable, /adopt-store, \
                /maintenance, /snapshot, /archive, /archive/{kind}, /retire/{kind}, /senders/{kind}, /inbox, /inbox-schema, /keep-keys/{kind}, /search/{kind}, /reindex/{kind}, \
                /call-each/{kind}, /delete-each/{kind}, /erase/{kind}, /activities under \
                /v1/hubs/{hub}; /call, /events, /explain, /migrate, /unpin, /drop-state, /metadata under /v1/hubs/{hub}/children/{id}; /call, /query, /events, /explain, /rows, /messages, /requests/{request}, /alarms/{alarm}/fire under \
                /v1/hubs/{hub}/durable/{kind}/{id}";

    let hint = format!("{hint}; {SLASH_IN_ID_HINT}");
    // Error `unknown_route` (404): this node has no such route
    ApiError::not_found("unknown_route", format!("there is nothing at {}", uri.path()), hint)
}
