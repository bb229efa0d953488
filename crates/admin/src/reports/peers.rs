//! Asks other nodes for their reports, their calls and work, their instances and their failed handovers. The requests take
//! the cluster's own links, so they need no store, quorum or admin address.

use std::time::Duration;

use axum::body::Bytes;
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::{CallError, CallRefusal, ChildId, Hub, NodeId};
use serde::de::DeserializeOwned;

/// The services. All answer in JSON. An embedded node's `Links` fails the calls to names that begin with `admin.`.
pub(crate) const REPORT: &str = "admin.report";
pub(crate) const TRAFFIC: &str = "admin.traffic";
pub(crate) const WORK: &str = "admin.work";
pub(crate) const HANDOVER: &str = "admin.handover";
pub(crate) const INSTANCE: &str = "admin.instance";

const TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of a question about one child, whose answer only adds a detail.
const DETAIL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) const STOPPING: &str = "the node is stopping";

pub(crate) enum NoAnswer {
    Silent,
    /// The node has answered that it lacks the service.
    NoService,
    /// The node is down, or runs a release whose answer this one cannot read.
    Unable,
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
    read(
        Layer::of(hub)
            .call_node(node, service, child.to_string().into(), DETAIL_TIMEOUT)
            .await,
    )
}

fn read<T: DeserializeOwned>(reply: Result<Bytes, CallError>) -> Result<T, NoAnswer> {
    match reply {
        Ok(json) => serde_json::from_slice(&json).map_err(|_| NoAnswer::Unable),
        Err(CallError::Refused(CallRefusal::Timeout(_) | CallRefusal::Overloaded(_))) => Err(NoAnswer::Silent),
        Err(CallError::Refused(CallRefusal::Failed(_, why))) if why != STOPPING => Err(NoAnswer::NoService),
        Err(_) => Err(NoAnswer::Unable),
    }
}
