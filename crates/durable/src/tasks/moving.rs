//! Lets the running attempts of all nodes finish before the children move, since the old store takes no result afterwards.

use std::time::Duration;

use process_hub_typed::__private::layer::Symptom;
use process_hub_typed::{NodeId, Runtime};

use super::keeper::label;
use super::leaving::LEAVING;
use super::{DurableLayer, is_store_label};
use crate::error::{DurableError, ErrorKind};

/// The label of a node that begins no attempt because of a move, and has stored all its results.
const IDLE: &str = "store-idle";
/// How long one request waits. The lease outlasts that, so a repeated request finds the attempts still held back.
const WAIT: Duration = Duration::from_secs(15);
const CHECK_EVERY: Duration = Duration::from_millis(200);

fn is_idle_for_move(node: &DurableLayer) -> bool {
    node.state.host.settings().holds_attempts && node.state.host.running_attempts() == 0
}

pub(super) async fn announce_idle(node: &DurableLayer) {
    let hub = node.layer.hub();
    let is_idle = is_idle_for_move(node);
    let steering = hub.operator().steering();
    if steering
        .nodes
        .get(&hub.member().node)
        .is_some_and(|it| it.labels.iter().any(|it| it == IDLE) != is_idle)
    {
        // After a failure, the next probe tries again.
        let _ = node.layer.offer_labels([IDLE].into_iter().collect(), is_idle).await;
    }
}

/// The members that may run attempts. A member on another store never learns of the move.
fn busy_nodes(node: &DurableLayer) -> Vec<NodeId> {
    let own = &node.layer.hub().member().node;
    let steering = node.layer.hub().operator().steering();
    let store = node.state.condition.identity().map(|store| label(store, ""));
    let busy = steering.nodes.iter().filter(|(name, it)| {
        let is_idle = if *name == own {
            is_idle_for_move(node)
        } else {
            it.labels.iter().any(|it| it == IDLE)
        };
        let is_foreign = store
            .as_deref()
            .is_some_and(|store| it.labels.iter().any(|label| is_store_label(label) && !label.starts_with(store)));
        !is_idle && !is_foreign && it.labels.iter().any(|label| is_store_label(label) || label == LEAVING)
    });

    busy.map(|(name, _)| name.clone()).collect()
}

/// Keeps all nodes from beginning attempts, and waits until they have stored their results. Calls go on meanwhile.
pub(crate) async fn finish_attempts_for_move(node: &DurableLayer) -> Result<(), DurableError> {
    let number = node.layer.random_u64();
    let deadline = node.layer.now() + WAIT;
    node.change_control(|control| control.finishing = Some(number)).await?;

    loop {
        let busy = busy_nodes(node);
        let Some(awaited) = busy.first() else { return Ok(()) };

        if node.layer.now() >= deadline {
            let problem = "no attempt begins while a move waits, but queued activities still time out";
            let remedy = "wait, or end the move's command";
            node.layer
                .warn(2 * WAIT, Symptom::new("activity_paused", "a move", problem, remedy));
            let text = format!("node {awaited} still runs activities, whose results a move would lose: try again");
            return Err(DurableError::new(ErrorKind::Overloaded, text));
        }

        node.sleep(CHECK_EVERY).await;
    }
}
