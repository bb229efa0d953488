//! The route from which `process-hub doctor` reads a node's report on itself.

use std::time::{Duration, SystemTime};

use axum::Json;
use axum::extract::State;
use process_hub::{Hub, HubCheckup, NodeHandle};
use process_hub_core::MemberState;
use process_hub_durable::DurableHub;

use crate::error::ApiError;
use crate::shared::api::checkup::{CertificateRow, CheckupRow, HubCheckupRow, NotReadyRow};
use crate::{probe, write};

pub(crate) async fn checkup(State(node): State<NodeHandle>) -> Result<Json<CheckupRow>, ApiError> {
    let (checkup, stats, members) = (node.checkup().await.map_err(|_| write::closed())?, node.stats(), node.members());
    let up = members.iter().filter(|info| info.state == MemberState::Up);
    let hubs = checkup.hubs.into_iter().filter_map(|it| Some((it.id.to_string(), hub_row(&node.get_hub(&it.id)?, it))));
    let certificate = checkup.certificate;
    Ok(Json(CheckupRow {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        protocol: process_hub_core::wire::PROTOCOL,
        clock_ms: unix_ms(checkup.clock),
        listen: node.listens_at().to_string(),
        addresses: up.map(|info| (info.member.node.to_string(), info.addr.to_string())).collect(),
        certificate: certificate.map(|it| CertificateRow { from_ms: unix_ms(it.start), until_ms: unix_ms(it.end) }),
        joins: checkup.joins,
        previous_cookie: checkup.has_previous_cookie,
        data_dir: checkup.has_data_dir,
        stalls: checkup.stalls,
        longest_stall_ms: millis(checkup.longest_stall),
        timeout_factor: stats.timeout_factor,
        blocked_children: stats.children_blocked,
        hubs: hubs.collect(),
    }))
}

fn hub_row(hub: &Hub, checkup: HubCheckup) -> HubCheckupRow {
    // Include the readiness in this report, so that `doctor` need not request `/v1/ready`. After a request to that
    // route, the node would assume that a load balancer polls it, and would delay leaving the cluster.
    let not_ready = hub.readiness().err().map(|why| NotReadyRow {
        code: why.code().to_owned(),
        message: why.to_string(),
        hint: probe::hint(why).to_owned(),
    });
    let durables = hub.durables();
    // In this order, a message never looks more overdue than it is old.
    let (overdue, backlog) = (durables.overdue(), durables.backlog());
    let older = checkup.older_nodes.iter().filter(|_| durables.is_held_back());
    HubCheckupRow {
        not_ready,
        first_start: hub.config().first_start,
        locks: checkup.locks,
        lost_states: checkup.lost_states,
        duplicates: checkup.duplicates,
        down_children: checkup.down_children,
        down_child: checkup.down_child.map(|id| id.to_string()),
        unsaved_ms: millis(checkup.unsaved),
        crowded: checkup.crowded,
        store_failure: durables.store_failure().map(|error| error.to_string()),
        lost_writes: durables.lost_writes().map(|error| error.to_string()),
        overdue_ms: millis(overdue),
        oldest_unsent_ms: millis(backlog.oldest_unsent),
        parked_messages: backlog.parked,
        maintenance: durables.maintenance().map(Into::into),
        rows_held_by: older.map(ToString::to_string).collect(),
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn unix_ms(at: SystemTime) -> u64 {
    millis(at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}
