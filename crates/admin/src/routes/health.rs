//! Routes that show the nodes' reports, and the [findings](crate::findings) in them.

use std::collections::BTreeSet;
use std::time::SystemTime;

use axum::Json;
use axum::extract::State;
use futures_util::future::join_all;
use process_hub_core::status::MemberState;
use process_hub_typed::{NodeHandle, NodeId};
use serde_json::{Value, json};

use crate::findings::{Level, Silence, check};
use crate::http::error::ApiError;
use crate::reports::checkup;
use crate::reports::peers::{self, NoAnswer};
use crate::reports::services::answer_peers;
use crate::shared::api::checkup::{CheckupRow, Report, Reports};

pub(crate) async fn checkup(State(node): State<NodeHandle>) -> Result<Json<CheckupRow>, ApiError> {
    checkup::checkup_row(&node).await.map(Json)
}

/// The reports of this node, and of all that share a hub with it.
pub(crate) async fn reports(State(node): State<NodeHandle>) -> Result<Json<Reports>, ApiError> {
    answer_peers(&node);

    // A hub's view would lack the nodes that wait for its first quorum.
    let members = node.members();
    let alive = members
        .iter()
        .filter(|info| matches!(info.state, MemberState::Up | MemberState::Suspect));
    let others = Vec::from_iter(
        alive
            .map(|info| info.member.node.clone())
            .filter(|name| *name != node.member().node),
    );

    let answers = join_all(others.iter().map(|name| report_of(&node, name))).await;
    let mut all = Reports { reports: vec![checkup::report(&node).await?], ..Reports::default() };
    for (name, answer) in others.iter().zip(answers) {
        match answer {
            Ok(report) => all.reports.push(report),
            Err(NoAnswer::Silent) => all.silent.push(name.to_string()),
            Err(NoAnswer::NoService) => all.without_admin.push(name.to_string()),
            Err(NoAnswer::Unable) => {}
        }
    }

    Ok(Json(all))
}

/// Asks another node through the first hub that they share.
async fn report_of(node: &NodeHandle, other: &NodeId) -> Result<Report, NoAnswer> {
    let mut failure = NoAnswer::Unable;
    for hub in node.hubs() {
        let asked = SystemTime::now();
        let report: Report = match peers::ask(&hub, other, peers::REPORT).await {
            Err(NoAnswer::Unable) => continue,
            Err(NoAnswer::NoService) => {
                failure = NoAnswer::NoService;
                continue;
            }
            answer => answer?,
        };
        return Ok(Report { ahead_ms: Some(report.checkup.ahead_ms(asked)), ..report });
    }

    Err(failure)
}

pub(crate) async fn findings(node: State<NodeHandle>) -> Result<Json<Value>, ApiError> {
    let Json(Reports { reports, silent, without_admin }) = reports(node).await?;
    let findings = check(&reports, &Vec::from_iter(silent.into_iter().map(Silence::of_member)), &without_admin);
    let status = if findings.iter().all(|finding| finding.level == Level::Note) {
        "ok"
    } else {
        "error"
    };
    let nodes = BTreeSet::from_iter(reports.iter().map(|report| &report.health.node));
    Ok(Json(json!({"status": status, "nodes": nodes, "findings": findings})))
}
