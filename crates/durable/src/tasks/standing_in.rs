//! Drives the rosters: shows them the hub, and makes this node's host, calls and subscriptions follow their choices.
//! Also announces when this node has lost its store.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::__private::layer::{decode, encode};
use process_hub_typed::core::Time;
use process_hub_typed::core::config::limits;
use process_hub_typed::{ChildError, NodeId, Partition, Responder, Runtime};
use smol_str::SmolStr;

use super::keeper::label;
use super::shard::finish;
use super::state::routes::SERVICE;
use super::state::stand_ins::{FAILING, Surroundings};
use super::{DurableLayer, State};
use crate::machine::repeat::LONGEST_ATTEMPT;
use crate::machine::{Controller, Maintenance, STAND_IN_LEASE};
use crate::store::StateStore;
use crate::wire::{Answer, Request};

/// The longest and the shortest time between two reviews.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
const REVIEW_PAUSE: Duration = Duration::from_millis(20);
const WATCH_EVERY: Duration = Duration::from_millis(500);

pub(super) async fn keep_stand_ins(node: DurableLayer) {
    let hub = node.layer.hub();
    let mut had_any = false;
    loop {
        let changed = node.layer.placement_changed();
        let is_alive = hub.is_alive();
        let next = review(&node);
        if !is_alive {
            return;
        }

        match (had_any, node.state.stand_ins.count()) {
            (false, shards @ 1..) => {
                crate::log::info!(hub = %hub.id(), shards, "this node stands in for shards that cannot serve")
            }
            (true, 0) => crate::log::info!(hub = %hub.id(), "this node no longer stands in for shards"),
            _ => {}
        }

        had_any = node.state.stand_ins.count() > 0;
        node.sleep(REVIEW_PAUSE).await;
        node.layer.within(next.since(node.layer.now()), changed).await;
    }
}

/// Returns the time of the next review.
fn review(node: &DurableLayer) -> Time {
    let State { config, condition, leaves, stand_ins, routes, .. } = &*node.state;
    let layer = &node.layer;
    let around = Surroundings { layer, config, condition, leaves };
    stand_ins
        .review(around, routes, |input| node.input(input))
        .unwrap_or(layer.now() + REVIEW_EVERY)
}

pub(super) fn take_node_calls(node: &DurableLayer) {
    node.layer.serve(SERVICE, |layer, payload, responder| {
        if let Some(node) = DurableLayer::of(layer) {
            called(&node, &payload, responder);
        }
    });
}

/// The host refuses the request unless it has the shard or stands in for it, so no request is forwarded.
fn called(node: &DurableLayer, payload: &[u8], responder: Responder<Bytes>) {
    let decoded = decode::<(SmolStr, Request)>(payload).map_err(ChildError::from);
    match decoded.and_then(|(kind, request)| Ok((node.kind(&kind)?, request))) {
        // An answer always fits, since replies have a lower limit.
        Ok((kind, request)) => node.call(
            kind,
            request,
            responder.map(|answer: Answer| encode(&answer, limits::PAYLOAD).unwrap_or_default()),
        ),
        Err(error) => responder.fail(error),
    }
}

/// Rule 48: a node that no longer offers to host ends its stand-ins before it drops its labels.
pub(super) async fn end_stand_ins(node: &DurableLayer) {
    review(node);
    let ended = node.layer.now();
    for kind in 0..node.state.names.len() {
        finish(node, kind, 0..=u8::MAX, ended).await;
    }
}

/// A member that may still stand in, because it has a label of this store (rule 48).
pub(crate) fn possible_stand_in(node: &DurableLayer) -> Option<NodeId> {
    let steering = node.layer.hub().operator().steering();
    let prefix = label(node.state.condition.identity()?, "");
    let labelled = steering
        .nodes
        .iter()
        .find(|(_, it)| it.labels.iter().any(|label| label.starts_with(&prefix)));
    labelled.map(|(node, _)| node.clone())
}

/// Rule 49: how long a maintenance waits for stand-ins that this node cannot see, and for their last calls. A quorum
/// does not know of every such node, so only a backup trusts it: its second pass would find their writes.
/// Without a quorum any node may be cut off, so a move also waits unless the store's fence stops every node.
pub(crate) fn wait_for_unseen(node: &DurableLayer, purpose: Maintenance) -> Duration {
    let hub = node.layer.hub();
    let may_exist = match hub.operator().margin() {
        Some(margin) => purpose != Maintenance::Backup || !margin.absent.is_empty(),
        None => matches!(hub.config().partition, Partition::Custom(_)),
    };
    let is_fenced = node.state.config.profile.has_fence;
    let may_exist = may_exist || purpose == Maintenance::Moved && !is_fenced;
    if may_exist {
        STAND_IN_LEASE + 2 * REVIEW_EVERY + LONGEST_ATTEMPT
    } else {
        Duration::ZERO
    }
}

/// Gives this node the label [`FAILING`] while it has no contact with the store.
pub(super) async fn watch_contact(node: DurableLayer) {
    let hub = node.layer.hub();
    let mut is_announced = false;
    let Ok(test) = Controller::new(hub.id().as_str(), String::new()).map(|it| [it.read()]) else { return };
    while hub.is_alive() {
        let calls_wait = node.state.waiters.unanswered() > 0;
        let answers = async { node.state.storage.heads().load(&test).await.is_ok() };
        let is_lost = node.state.condition.is_lost(&node.layer, calls_wait, answers).await;
        if is_lost != is_announced {
            let offered = node.layer.offer_labels([FAILING].into_iter().collect(), is_lost).await;
            if offered.is_ok() {
                is_announced = is_lost;
                if is_lost {
                    crate::log::warn!(hub = %hub.id(), "this node has lost its store: nodes that reach it stand in");
                }
            }
        }
        node.sleep(WATCH_EVERY).await;
    }
}
