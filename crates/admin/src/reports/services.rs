//! Answers the questions that other nodes ask through [`peers`](super::peers).

use axum::body::Bytes;
use process_hub_core::config::limits;
use process_hub_typed::__private::layer::{Layer, Traffic};
use process_hub_typed::{ChildError, NodeHandle, Runtime};
use serde::Serialize;

use crate::reports::peers::{HANDOVER, INSTANCE, REPORT, STOPPING, TRAFFIC, WORK};
use crate::reports::{checkup, durables, explain, instances};

/// Makes the node's present hubs count their calls, and answer other nodes. It may be called again.
pub fn answer_peers(node: &NodeHandle) {
    for layer in node.hubs().iter().map(Layer::of) {
        layer.vitals().start_meters();
        layer.serve(TRAFFIC, |layer, _, responder| _ = responder.send(traffic(&layer)));
        layer.serve(WORK, |layer, _, responder| _ = responder.send(work(&layer)));
        layer.serve(HANDOVER, |layer, id, responder| {
            let hub = layer.hub().clone();
            layer.spawn(async move {
                let failed = explain::handover_failed_here(&hub, &id).await;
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
                match checkup::report(&node)
                    .await
                    .ok()
                    .and_then(|report| serde_json::to_vec(&report).ok())
                {
                    Some(json) => _ = responder.send(json.into()),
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
    json_within_limit(durables::work(layer.hub()), |all| all.iter_mut().filter_map(|it| it.traffic.as_mut()).collect())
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
