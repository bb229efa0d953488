//! The readiness probe on the gateway's port.

use std::sync::Arc;

use axum::Router;
use process_hub_durable::DurableHub;
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::Hub;

use crate::durable::answers::ok;
use crate::durable::serving::unserved_code;
use crate::http::error::ApiError;
use crate::http::refusals::wrong_method;
use crate::routes::probe::{Probes, leaving};
use crate::server::probe_requests::READY;

/// Answers like the admin API's `/v1/ready/durable` without a token, but for one hub.
pub(super) fn router(hub: Hub, probes: Arc<Probes>) -> Router {
    let unserved =
        |error| ApiError::unavailable(unserved_code(&error), "durable children are not served", "ask another gateway");
    let ready = move || async move {
        if probes.record_and_check_leaving(&Layer::of(&hub).node()) || !hub.is_alive() {
            return Err(leaving());
        }
        hub.durables().readiness().map(ok).map_err(unserved)
    };

    Router::new().route(READY, axum::routing::get(ready).fallback(wrong_method))
}
