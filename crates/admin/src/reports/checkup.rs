//! A node's report on itself.

use std::collections::BTreeMap;

use process_hub_core::status::MemberState;
use process_hub_typed::__private::layer::{Layer, Traffic, is_shard};
use process_hub_typed::{Hub, HubCheckup, NodeHandle, Runtime};

use crate::http::error::ApiError;
use crate::http::refusals::closed;
use crate::reports::scan::scan;
use crate::reports::traffic::Sum;
use crate::reports::{durables, remaining, rows};
use crate::shared::api::checkup::{
    CertificateRow, CheckupRow, HubCheckupRow, HubReport, NotReadyRow, RecentCalls, RecentWork, Report, millis, unix_ms,
};
use crate::shared::api::traffic::NodeWork;

/// The recent calls of a quiet kind reach back until there are enough, or for two minutes.
const MIN_RECENT_CALLS: u64 = 10;
const MAX_PERIODS: usize = 24;

pub(crate) async fn report(node: &NodeHandle) -> Result<Report, ApiError> {
    let hub = |hub: &Hub| HubReport {
        row: rows::hub_row(hub),
        settings: rows::settings_row(hub),
        steering: rows::steering_row(hub),
    };
    let checkup = checkup_row(node).await?;
    let members = rows::member_rows(node);
    let hubs = node.hubs().iter().map(hub).collect();
    Ok(Report { health: rows::health_row(node), members, hubs, checkup, ahead_ms: Some([0, 0]) })
}

pub(crate) async fn checkup_row(node: &NodeHandle) -> Result<CheckupRow, ApiError> {
    let checkup = node.checkup().await.map_err(|_| closed())?;
    let stats = node.stats();
    let members = node.members();
    let up = members.iter().filter(|info| info.state == MemberState::Up);
    let mut hubs = BTreeMap::new();
    for (hub, own) in checkup.hubs.into_iter().filter_map(|own| Some((node.get_hub(&own.id)?, own))) {
        hubs.insert(own.id.to_string(), with_down_shards(hub_row(&hub, own), hub).await?);
    }

    let certificate = checkup.certificate;
    Ok(CheckupRow {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        protocol: process_hub_core::wire::PROTOCOL,
        clock_ms: unix_ms(checkup.clock),
        listen: node.listens_at().to_string(),
        addresses: up.map(|info| (info.member.node.to_string(), info.addr.to_string())).collect(),
        certificate: certificate.map(|it| CertificateRow { from_ms: unix_ms(it.start), until_ms: unix_ms(it.end) }),
        joins: checkup.joins,
        join_addresses: checkup.join_addresses.iter().map(ToString::to_string).collect(),
        silent_address: checkup.silent_address.map(|addr| addr.to_string()),
        previous_cookie: checkup.has_previous_cookie,
        weak_cookie: checkup.has_weak_cookie,
        data_dir: checkup.has_data_dir,
        stalls: checkup.stalls,
        longest_stall_ms: millis(checkup.longest_stall),
        timeout_factor: stats.timeout_factor,
        blocked_children: stats.children_blocked,
        hubs,
        remaining: remaining::on_node(node).await?,
    })
}

/// Counts the shards among the children that are down.
async fn with_down_shards(mut row: HubCheckupRow, hub: Hub) -> Result<HubCheckupRow, ApiError> {
    if row.down_children > 0 {
        let has_kinds = !durables::kinds(&hub).is_empty();
        let count = |layer: Layer| {
            let mut shards = 0;
            let others = layer.page(&[], None, 1, |it| {
                let is_shard = it.spec().filter(|_| it.nodes().next().is_none()).map(is_shard);
                shards += usize::from(is_shard == Some(true));
                is_shard == Some(false)
            });
            (shards, others)
        };

        // The hub's count is some seconds old, and the registry's includes children that are merely starting.
        let (shards, others) = scan(hub, count).await?;
        // A node without durable kinds may still know the shards of a kind that was never retired.
        if shards == 0 && !has_kinds {
            return Ok(row);
        }

        row.down_children = row.down_children.min(shards + others.total);
        row.down_shards = row.down_children.min(shards);
        row.down_child = others.children.first().map(|(id, _)| id.to_string()).or(row.down_child);
    }

    Ok(row)
}

fn hub_row(hub: &Hub, checkup: HubCheckup) -> HubCheckupRow {
    // Include the readiness in this report, so that `doctor` need not request `/v1/ready`. After a request to that
    // route, the node would assume that a load balancer polls it, and would delay leaving the cluster.
    let not_ready = hub.readiness().err().map(|why| NotReadyRow {
        code: why.code().to_owned(),
        message: why.to_string(),
        hint: rows::hint(why).to_owned(),
    });
    let mut durable = durables::checkup(hub);

    let layer = Layer::of(hub);
    let mut symptoms = layer.vitals().symptoms(layer.now());
    symptoms.append(&mut durable.symptoms);
    HubCheckupRow {
        not_ready,
        first_start: hub.config().first_start,
        locks: checkup.locks,
        lost_states: checkup.lost_states,
        duplicates: checkup.duplicates,
        down_children: checkup.down_children,
        down_shards: 0,
        down_child: checkup.down_child.map(|id| id.to_string()),
        unsaved_ms: millis(checkup.unsaved),
        crowded: checkup.crowded,
        many_forgotten: checkup.many_forgotten,
        options: layer.local_options(),
        symptoms,
        calls: layer
            .vitals()
            .traffic(layer.now())
            .into_iter()
            .map(|(kind, it)| (kind, recent_calls(it)))
            .collect(),
        work: durables::work(hub).into_iter().map(recent_work).collect(),
        ..durable
    }
}

fn recent_calls(traffic: Traffic) -> RecentCalls {
    let sum = |periods| Sum::from_iter(traffic.periods.iter().take(periods));
    let enough = (Traffic::RECENT..MAX_PERIODS).find(|periods| sum(*periods).calls >= MIN_RECENT_CALLS);
    let Sum { calls, errors, .. } = sum(enough.unwrap_or(MAX_PERIODS));
    RecentCalls { calls, errors, last_error: traffic.last_error }
}

fn recent_work(NodeWork { kind, sort, activity, traffic, waiting_ms, is_paused }: NodeWork) -> RecentWork {
    RecentWork {
        kind,
        sort,
        activity,
        recent: traffic.map(recent_calls).unwrap_or_default(),
        waiting_ms,
        paused: is_paused,
    }
}
