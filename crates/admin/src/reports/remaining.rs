//! Describes what a hub still has on this node, and which children a drain cannot move.

use process_hub_core::id::NodeId;
use process_hub_core::steering::{Change, Explanation, Obstacle};
use process_hub_typed::__private::layer::{Layer, RegistryRow, is_shard};
use process_hub_typed::{ChildId, Hub, NodeHandle};

use crate::http::error::ApiError;
use crate::reports::durables;
use crate::reports::scan::scan;
use crate::shared::api::remaining::{HubRemainingRow, RemainingRow, StayingRow};

/// How many children are named with the reason why they stay.
const MAX_NAMED: usize = 3;
/// How many children are explained, since each takes a turn of the node's loop.
const MAX_EXPLAINED: usize = 32;

/// What all hubs still have on this node. `None` unless the node drains in some hub, since this reads whole registries.
pub(crate) async fn on_node(node: &NodeHandle) -> Result<Option<RemainingRow>, ApiError> {
    let hubs = node.hubs();
    if !hubs.iter().any(is_draining) {
        return Ok(None);
    }

    let mut row = RemainingRow::default();
    for hub in hubs.iter() {
        row.hubs.insert(hub.id().to_string(), in_hub(hub).await?);
    }

    let stats = node.stats();
    row.instances = stats.children_started.saturating_sub(stats.children_ended);
    Ok(Some(row))
}

/// What the hub has on this node, with the children that would stay if the node began to drain now.
pub(crate) async fn forecast(hub: &Hub) -> Result<HubRemainingRow, ApiError> {
    let mut row = in_hub(hub).await?;
    // The load balancer chooses the new owners only once the drain has begun.
    if is_draining(hub) || distribution_is(hub, "load-balancer") {
        return Ok(row);
    }

    let plan = hub.operator().plan(Change::Leave(hub.member().node.clone())).await?;
    for stranded in plan.moves.iter().filter(|planned| planned.to.is_empty()) {
        add_staying(&mut row, &stranded.id, || why_no_owner(hub, &stranded.id));
    }
    Ok(row)
}

async fn in_hub(hub: &Hub) -> Result<HubRemainingRow, ApiError> {
    let me = &hub.member().node;
    let pass = {
        let me = me.clone();
        move |layer: Layer| census(&layer, &me)
    };
    let Census { mut row, here, nowhere } = scan(hub.clone(), pass).await?;
    row.attempts = durables::running_attempts(hub);

    // A child that serves nowhere may be starting or stopping here, or have left its state here for a successor.
    let mut held = Vec::new();
    for id in &nowhere {
        let why = hub.operator().explain(id).await.ok();
        held.extend(why.filter(|why| why.copies.iter().any(|copy| copy.pid.node == *me)));
    }
    row.children += held.len();
    if !is_draining(hub) {
        return Ok(row);
    }

    for id in &here {
        // A child that has ended meanwhile needs no explanation.
        held.extend(hub.operator().explain(id).await.ok());
    }
    for why in &held {
        if let Some(reason) = why_it_stays(hub, why) {
            add_staying(&mut row, &why.id, || reason);
        }
    }
    Ok(row)
}

/// The result of one pass over a hub's registry.
#[derive(Default)]
struct Census {
    row: HubRemainingRow,
    /// The first children that serve on this node.
    here: Vec<ChildId>,
    /// The first children that serve nowhere.
    nowhere: Vec<ChildId>,
}

fn census(layer: &Layer, me: &NodeId) -> Census {
    let mut census = Census::default();
    let note = |ids: &mut Vec<ChildId>, child: RegistryRow<'_>| {
        if ids.len() < MAX_EXPLAINED {
            ids.push(child.id().clone());
        }
    };

    let _ = layer.page(&[], None, 0, |child| {
        if child.nodes().next().is_none() {
            note(&mut census.nowhere, child);
        } else if child.nodes().any(|node| node == me) {
            note(&mut census.here, child);
            if child.spec().is_some_and(is_shard) {
                census.row.shards += 1;
            } else {
                census.row.children += 1;
            }
        }
        false
    });

    census.here.sort();
    census
}

fn add_staying(row: &mut HubRemainingRow, id: &ChildId, reason: impl FnOnce() -> String) {
    row.staying_total += 1;
    if row.staying.len() < MAX_NAMED {
        row.staying.push(StayingRow { id: id.to_string(), reason: reason() });
    }
}

/// `None` if the child is merely on its way.
fn why_it_stays(hub: &Hub, why: &Explanation) -> Option<String> {
    why.obstacles.iter().find_map(|obstacle| match obstacle {
        Obstacle::Locked => Some("the hub is locked".to_owned()),
        Obstacle::NoOwner => Some(why_no_owner(hub, &why.id)),
        Obstacle::Failed { node, reason } => Some(format!("it failed on {node}: {reason}")),
        Obstacle::HandoverFailed { node, reason, .. } => Some(format!("its handover to {node} has failed: {reason}")),
        Obstacle::Deferred => Some("its move was put off, and is tried again".to_owned()),
        _ => None,
    })
}

fn why_no_owner(hub: &Hub, id: &ChildId) -> String {
    if distribution_is(hub, "guided") {
        return "the hub is guided, so only `process-hub migrate` moves it".to_owned();
    }

    let spec = hub.child(id).lookup().and_then(|child| child.spec);
    let labels = Vec::from_iter(spec.iter().flat_map(|spec| spec.requires.iter()).map(ToString::to_string));
    if labels.is_empty() {
        "no other node may take it".to_owned()
    } else {
        format!("no other node that takes children has its required labels ({})", labels.join(", "))
    }
}

fn is_draining(hub: &Hub) -> bool {
    let steering = hub.operator().steering();
    steering.nodes.get(&hub.member().node).is_some_and(|own| own.draining)
}

/// Whether the hub's distribution has this name, with any options.
fn distribution_is(hub: &Hub, wanted: &str) -> bool {
    let settings = hub.operator().settings();
    let mut effective = settings.effective.iter();
    effective.any(|(name, value)| name == "distribution" && value.split(':').next() == Some(wanted))
}
