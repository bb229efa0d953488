//! Explains where a child runs, and why.

use futures_util::future::join_all;
use process_hub_core::steering::{Explanation, Obstacle, Rule};
use process_hub_typed::{Hub, NodeHandle};

use crate::http::error::ApiError;
use crate::http::params::{child_id, hub};
use crate::reports::rows::names;
use crate::reports::{encode, instances, peers};
use crate::shared::api::steering::{AvoidedRow, CopyRow, ExplanationRow, ObstacleRow, RuleRow};

/// Explains the place of the child `id` in the hub `name`, with the details that only other nodes know.
pub(crate) async fn explain_child(node: &NodeHandle, name: &str, id: &str) -> Result<ExplanationRow, ApiError> {
    let hub = hub(node, name)?;
    let id = child_id(id)?;
    let why = hub.operator().explain(&id).await?;
    let mut row = explanation(&hub, &why);
    row.obstacles.splice(0..0, handover_failed_elsewhere(&hub, &why).await);
    instances::add(&hub, &why, &mut row).await;
    Ok(row)
}

/// Asks the two ends of a move why its handover has failed, since other nodes do not learn of that.
async fn handover_failed_elsewhere(hub: &Hub, why: &Explanation) -> Option<ObstacleRow> {
    let mut from = None;
    let mut to = None;
    for obstacle in &why.obstacles {
        match obstacle {
            Obstacle::HandoverFailed { .. } => return None,
            Obstacle::Occupied(node) => from = Some(node),
            Obstacle::Starting(node) => to = Some(node),
            _ => {}
        }
    }

    let others = [from?, to?].into_iter().filter(|node| **node != hub.member().node);
    let answers = join_all(others.map(|node| peers::ask_about(hub, node, peers::HANDOVER, &why.id))).await;
    answers.into_iter().find_map(|answer| answer.ok().flatten())
}

/// This node's answer to [`handover_failed_elsewhere`].
pub(crate) async fn handover_failed_here(hub: &Hub, id: &[u8]) -> Option<ObstacleRow> {
    let id = str::from_utf8(id).ok()?.parse().ok()?;
    let why = hub.operator().explain(&id).await.ok()?;
    why.obstacles
        .iter()
        .find(|it| matches!(it, Obstacle::HandoverFailed { .. }))
        .map(|it| obstacle(hub, it))
}

fn explanation(hub: &Hub, why: &Explanation) -> ExplanationRow {
    let spec = hub.child(&why.id).lookup().and_then(|child| child.spec);
    let copies = why.copies.iter().map(|copy| CopyRow {
        node: copy.pid.node.to_string(),
        pid: copy.pid.to_string(),
        role: copy.role,
        serves: copy.serves,
    });

    let avoided = if let Rule::Avoiding { avoided, .. } = &why.rule {
        &avoided[..]
    } else {
        &[]
    };
    let avoided = avoided
        .iter()
        .map(|(node, reason)| AvoidedRow { node: node.to_string(), reason: reason.to_string() });
    ExplanationRow {
        avoided: avoided.collect(),
        served_by: None,
        instances: Default::default(),
        unchecked: Vec::new(),
        id: why.id.to_string(),
        rule: rule(&why.rule),
        owners: names(&why.owners),
        requires: spec
            .iter()
            .flat_map(|spec| spec.requires.iter())
            .map(ToString::to_string)
            .collect(),
        copies: copies.collect(),
        obstacles: why.obstacles.iter().map(|it| obstacle(hub, it)).collect(),
    }
}

fn rule(rule: &Rule) -> RuleRow {
    match rule {
        Rule::Ring { hash } => RuleRow::ConsistentHashing { hash: format!("{hash:016x}") },
        Rule::Mapping(nodes) => RuleRow::Mapping { nodes: names(nodes) },
        Rule::Balancer(nodes) => RuleRow::LoadBalancer { nodes: names(nodes) },
        Rule::Assigned { nodes, by } | Rule::Avoiding { nodes, by, .. } => {
            RuleRow::Assigned { nodes: names(nodes), through: by.to_string() }
        }
        Rule::Unassigned => RuleRow::Unassigned,
        _ => RuleRow::Custom,
    }
}

fn obstacle(hub: &Hub, obstacle: &Obstacle) -> ObstacleRow {
    match obstacle {
        Obstacle::NoOwner => ObstacleRow::NoOwner,
        Obstacle::ViewIncomplete(nodes) => {
            ObstacleRow::ViewIncomplete { nodes: names(nodes), takeover_ms: takeover_ms(hub) }
        }
        Obstacle::Paused => ObstacleRow::Paused,
        Obstacle::Occupied(node) => ObstacleRow::Occupied { node: node.to_string() },
        Obstacle::BackOff => ObstacleRow::BackOff,
        Obstacle::Deferred => ObstacleRow::Deferred,
        Obstacle::Queued => ObstacleRow::Queued,
        Obstacle::Locked => ObstacleRow::Locked,
        Obstacle::Starting(node) => ObstacleRow::Starting { node: node.to_string() },
        Obstacle::Failed { node, reason } => ObstacleRow::Failed { node: node.to_string(), reason: reason.to_string() },
        Obstacle::OtherSettings { node, fields } => {
            ObstacleRow::OtherSettings { node: node.to_string(), differs: encode::differences(fields) }
        }
        Obstacle::AwaitsNode(node) => ObstacleRow::AwaitsNode { node: node.to_string() },
        Obstacle::HandoverFailed { node, reason, .. } => {
            ObstacleRow::HandoverFailed { node: node.to_string(), reason: reason.to_string() }
        }
        _ => ObstacleRow::Other,
    }
}

/// How long the children of a lost node wait under the hub's effective settings. `None` in a hub without leases.
fn takeover_ms(hub: &Hub) -> Option<u64> {
    let mut config = hub.config().clone();
    for (name, value) in &hub.operator().settings().effective {
        // Only a custom strategy has no text form, and this node's configuration has that strategy already.
        let _ = config.set(name, value);
    }

    config
        .partition
        .is_leased()
        .then(|| (config.lease + config.stop_timeout + config.pause_bound).as_millis() as u64)
}
