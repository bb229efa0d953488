//! The route that shows the calls and the work of all nodes of a hub.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use futures_util::future::{join, join_all};
use process_hub_typed::__private::layer::{Layer, Traffic};
use process_hub_typed::{NodeHandle, Runtime};

use crate::http::error::ApiError;
use crate::http::params::hub;
use crate::reports::services::answer_peers;
use crate::reports::traffic::{add_up, add_up_work};
use crate::reports::{durables, peers};
use crate::shared::api::traffic::{KindTraffic, NodeWork, TrafficRow};

pub(crate) async fn traffic(
    State(node): State<NodeHandle>,
    path: Result<Path<String>, PathRejection>,
) -> Result<Json<TrafficRow>, ApiError> {
    answer_peers(&node);
    let hub = hub(&node, &path?.0)?;
    let layer = Layer::of(&hub);
    let durable_kinds = durables::kinds(&hub);
    let others = Vec::from_iter(
        hub.members()
            .iter()
            .map(|it| it.node.clone())
            .filter(|it| *it != hub.member().node),
    );

    let answers = join_all(
        others
            .iter()
            .map(|name| peers::ask::<BTreeMap<String, Traffic>>(&hub, name, peers::TRAFFIC)),
    );
    let workloads = join_all(others.iter().map(|name| peers::ask::<Vec<NodeWork>>(&hub, name, peers::WORK)));
    let (answers, workloads) = join(answers, workloads).await;
    let missing = others
        .iter()
        .zip(&answers)
        .filter(|(_, it)| it.is_err())
        .map(|(name, _)| name.to_string())
        .collect();

    let mut kinds = BTreeMap::from_iter(durable_kinds.iter().map(|kind| (kind.to_string(), Vec::new())));
    for (kind, traffic) in answers
        .into_iter()
        .flatten()
        .chain([layer.vitals().traffic(layer.now())])
        .flatten()
    {
        kinds.entry(kind).or_default().push(traffic);
    }

    let mut work = BTreeMap::<String, Vec<NodeWork>>::new();
    for workload in workloads.into_iter().flatten().chain([durables::work(&hub)]).flatten() {
        kinds.entry(workload.kind.clone()).or_default();
        work.entry(workload.kind.clone()).or_default().push(workload);
    }

    let kinds = kinds.iter().map(|(kind, nodes)| {
        let work = add_up_work(work.remove(kind).unwrap_or_default());
        let durable = durable_kinds.contains(&kind.as_str()) || !work.is_empty();
        KindTraffic { work, ..add_up(kind, durable, nodes) }
    });
    Ok(Json(TrafficRow { period_ms: Traffic::PERIOD.as_secs() * 1_000, kinds: kinds.collect(), missing }))
}
