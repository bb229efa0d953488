//! Asks other nodes for their reports, their calls and work, their instances and their failed handovers. The requests take
//! the cluster's own links, so they need no store, quorum or admin address.

use std::time::Duration;

use axum::body::Bytes;
use driver::layer::{Layer, Traffic};
use driver::{CallError, CallRefusal, ChildError, ChildId, Hub, NodeHandle, NodeId, Runtime};
use process_hub_core::config::limits;
use process_hub_durable::DurableHub;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::reports::{checkup, instances};
use crate::routes::steer;

/// The services. All answer in JSON. An embedded node's `Links` fails the calls to names that begin with `admin.`.
pub(crate) const REPORT: &str = "admin.report";
pub(crate) const TRAFFIC: &str = "admin.traffic";
pub(crate) const WORK: &str = "admin.work";
pub(crate) const HANDOVER: &str = "admin.handover";
pub(crate) const INSTANCE: &str = "admin.instance";

const TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of a question about one child, whose answer only adds a detail.
const DETAIL_TIMEOUT: Duration = Duration::from_secs(1);

const STOPPING: &str = "the node is stopping";

pub(crate) enum NoAnswer {
    Silent,
    /// The node has answered that it lacks the service.
    NoService,
    /// The node is down, or runs a release whose answer this one cannot read.
    Unable,
}

/// Makes the node's present hubs count their calls, and answer other nodes. It may be called again.
pub fn answer_peers(node: &NodeHandle) {
    for layer in node.hubs().iter().map(Layer::of) {
        layer.vitals().start_meters();
        layer.serve(TRAFFIC, |layer, _, responder| responder.send(traffic(&layer)));
        layer.serve(WORK, |layer, _, responder| responder.send(work(&layer)));
        layer.serve(HANDOVER, |layer, id, responder| {
            let hub = layer.hub().clone();
            layer.spawn(async move {
                let failed = steer::handover_failed_here(&hub, &id).await;
                responder.send(serde_json::to_vec(&failed).unwrap_or_default().into());
            });
        });
        layer.serve(INSTANCE, |layer, id, responder| {
            let hub = layer.hub().clone();
            layer.spawn(async move {
                let instance = instances::local_instance(&hub, &id).await;
                responder.send(serde_json::to_vec(&instance).unwrap_or_default().into());
            });
        });
        layer.serve(REPORT, |layer, _, responder| {
            let node = layer.node();
            layer.spawn(async move {
                match checkup::report(&node).await.ok().and_then(|report| serde_json::to_vec(&report).ok()) {
                    Some(json) => responder.send(json.into()),
                    None => responder.fail(ChildError::new(STOPPING)),
                }
            });
        });
    }
}

fn traffic(layer: &Layer) -> Bytes {
    json_within_limit(layer.vitals().traffic(layer.now()), |kinds| kinds.values_mut().collect())
}

fn work(layer: &Layer) -> Bytes {
    json_within_limit(layer.hub().durables().workloads(), |all| {
        all.iter_mut().filter_map(|it| it.traffic.as_mut()).collect()
    })
}

/// A reply in JSON. If dozens of kinds are busy, their histories are cut to fit.
fn json_within_limit<T: Serialize>(mut reply: T, histories: fn(&mut T) -> Vec<&mut Traffic>) -> Bytes {
    let mut keep = Traffic::PERIODS;
    loop {
        let json = serde_json::to_vec(&reply).unwrap_or_default();
        if json.len() < limits::PAYLOAD || keep <= Traffic::RECENT {
            return json.into();
        }
        keep /= 2;
        for traffic in histories(&mut reply) {
            traffic.periods.truncate(keep);
            traffic.busiest.truncate(keep);
        }
    }
}

pub(crate) async fn ask<T: DeserializeOwned>(hub: &Hub, node: &NodeId, service: &'static str) -> Result<T, NoAnswer> {
    read(Layer::of(hub).call_node(node, service, Bytes::new(), TIMEOUT).await)
}

pub(crate) async fn ask_about<T: DeserializeOwned>(
    hub: &Hub,
    node: &NodeId,
    service: &'static str,
    child: &ChildId,
) -> Result<T, NoAnswer> {
    read(Layer::of(hub).call_node(node, service, child.to_string().into(), DETAIL_TIMEOUT).await)
}

fn read<T: DeserializeOwned>(reply: Result<Bytes, CallError>) -> Result<T, NoAnswer> {
    match reply {
        Ok(json) => serde_json::from_slice(&json).map_err(|_| NoAnswer::Unable),
        Err(CallError::Refused(CallRefusal::Timeout(_) | CallRefusal::Overloaded(_))) => Err(NoAnswer::Silent),
        Err(CallError::Refused(CallRefusal::Failed(_, why))) if why != STOPPING => Err(NoAnswer::NoService),
        Err(_) => Err(NoAnswer::Unable),
    }
}
