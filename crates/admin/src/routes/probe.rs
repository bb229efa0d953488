//! Liveness and readiness probes for load balancers, orchestrators and scripts.
//!
//! The routes work without a token and under any host name, because probes often cannot set either. Such a request
//! gets only `ok` or the reason why the node is not ready.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::extract::{Extension, State};
use axum::http::{Extensions, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::{NodeHandle, NotReady, Runtime};
use serde_json::json;

use crate::durable;
use crate::http::error::ApiError;
use crate::http::handler::get;
use crate::reports::rows::{health_row, hint};
use crate::server::probe_requests::{DURABLE, HEALTH, READY, Unauthenticated};

/// If `/v1/ready` was not requested for this long, the node assumes that no load balancer depends on it.
const RECENT_PROBE_WINDOW: Duration = Duration::from_secs(60);

/// Makes `/v1/ready` fail, so that load balancers stop using a node before it leaves. Only `leave_on_signal` needs
/// this: under `NodeBuilder::run`, the probes fail by themselves.
#[derive(Debug, Default)]
pub struct Probes {
    is_leaving: AtomicBool,
    probed_at: Mutex<Option<Instant>>,
}

impl Probes {
    /// Reports the node as leaving from now on. Returns whether `/v1/ready` was requested in the last minute: if so,
    /// wait for one probe interval before the node leaves.
    pub fn leave(&self) -> bool {
        self.is_leaving.store(true, Ordering::Release);
        let asked = *self.probed_at.lock().unwrap_or_else(PoisonError::into_inner);
        asked.is_some_and(|asked| asked.elapsed() < RECENT_PROBE_WINDOW)
    }

    /// Undoes [`Probes::leave`].
    pub fn stay(&self) {
        self.is_leaving.store(false, Ordering::Release);
    }

    /// Records a probe, and returns whether `node` is reported as leaving.
    pub(crate) fn record_and_check_leaving(&self, node: &NodeHandle) -> bool {
        *self.probed_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        self.is_leaving.load(Ordering::Acquire) || node.is_stopping()
    }

    /// Returns a message prefix that names the hub, and the reason why the node is not ready. `None` if it is ready.
    fn why_not_ready(&self, node: &NodeHandle) -> Option<(String, NotReady)> {
        if self.record_and_check_leaving(node) || !node.is_alive() {
            return Some((String::new(), NotReady::Leaving));
        }
        node.hubs()
            .iter()
            .find_map(|hub| Some((format!("in hub `{}`, ", hub.id()), hub.readiness().err()?)))
    }
}

#[cfg(feature = "signals")]
impl process_hub_typed::leaving::Probed for Probes {
    fn leave(&self) -> bool {
        Probes::leave(self)
    }

    fn stay(&self) {
        Probes::stay(self);
    }
}

pub(crate) fn routes(probes: Arc<Probes>) -> Router<NodeHandle> {
    Router::new()
        .route(HEALTH, get(health))
        .route(READY, get(ready))
        .route(DURABLE, get(durable))
        .layer(Extension(probes))
}

async fn health(State(node): State<NodeHandle>, marks: Extensions) -> Response {
    ok_response(&node, &marks)
}

async fn ready(
    State(node): State<NodeHandle>,
    Extension(probes): Extension<Arc<Probes>>,
    marks: Extensions,
) -> Result<Response, ApiError> {
    let Some((place, why)) = probes.why_not_ready(&node) else {
        check_has_hub(&node)?;
        return Ok(ok_response(&node, &marks));
    };
    let is_trusted = marks.get::<Unauthenticated>().is_none();
    if let Some(error) = crate::reports::quorum::not_ready(&node, why == NotReady::Leaving, is_trusted) {
        return Err(error);
    }

    let place = if marks.get::<Unauthenticated>().is_some() {
        String::new()
    } else {
        place
    };
    if is_trusted
        && matches!(why, NotReady::UndecodableStates | NotReady::CannotStart | NotReady::CannotServe)
        && let Some(error) = failed_moves(&node, &place, why)
    {
        return Err(error);
    }

    // Error `NotReady::code` (503): the node is [not ready](../operate/running.md#readiness-and-health-checks)
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, why.code(), format!("{place}{why}"), hint(why)))
}

fn check_has_hub(node: &NodeHandle) -> Result<(), ApiError> {
    if node.hubs().is_empty() {
        let hint = "ask again once its program has started a hub; after `leave-hub`, restart the node";
        // Error `no_hub` (503): the node is not ready, because it has not started a hub yet, or has left its last
        return Err(ApiError::unavailable("no_hub", "the node is in no hub", hint));
    }

    Ok(())
}

/// Names a child of each kind that has failed to move to the first unready hub, with its error.
fn failed_moves(node: &NodeHandle, place: &str, why: NotReady) -> Option<ApiError> {
    let hubs = node.hubs();
    let layer = Layer::of(hubs.iter().find(|hub| hub.readiness() == Err(why))?);
    let symptoms = layer
        .vitals()
        .symptoms(layer.now())
        .into_iter()
        .filter(|it| it.check == why.code());
    let details = symptoms.map(|it| it.message).reduce(|all, next| format!("{all}; {next}"))?;
    Some(ApiError::unavailable(why.code(), format!("{place}{details}"), hint(why)))
}

/// Whether calls to durable children succeed through this node, which they can without a quorum.
async fn durable(
    State(node): State<NodeHandle>,
    Extension(probes): Extension<Arc<Probes>>,
    marks: Extensions,
) -> Result<Response, ApiError> {
    if let Some((_, NotReady::Leaving)) = probes.why_not_ready(&node) {
        return Err(leaving());
    }

    check_has_hub(&node)?;
    durable::check_served(&node, marks.get::<Unauthenticated>().is_none())?;
    Ok(ok_response(&node, &marks))
}

pub(crate) fn leaving() -> ApiError {
    ApiError::unavailable(NotReady::Leaving.code(), NotReady::Leaving, hint(NotReady::Leaving))
}

fn ok_response(node: &NodeHandle, marks: &Extensions) -> Response {
    if marks.get::<Unauthenticated>().is_some() {
        return Json(json!({"status": "ok"})).into_response();
    }
    Json(health_row(node)).into_response()
}
