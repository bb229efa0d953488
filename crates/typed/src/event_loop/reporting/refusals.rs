//! Reports the moves that fail or hang on this node: to `doctor` and to the log.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use process_hub_core::__private::{HubExt, RefusedState, WaitingState};
use process_hub_core::status::NotReady;

use crate::layer::{Layer, Symptom};
use crate::shared::Hub;

/// An idle driver renews the findings once a second.
const FINDING_TTL: Duration = Duration::from_secs(3);

pub(crate) fn report(core: &process_hub_core::Hub, hub: &Hub) {
    for RefusedState { kind, id, reason, verdict, .. } in core.refused_states() {
        let message = format!("{id} ({kind}) cannot move to this node: {reason}");
        let remedy = format!(
            "keep the other nodes running, and mend the cause of the error or this node's release; the node tries \
             again by itself; to lose the kind's states instead, add the label `accept-loss:{kind}` to this node"
        );

        let symptom = if verdict == NotReady::CannotStart {
            // Finding `cannot_start` (warning): while this node [refuses a child](../children/failed-moves.md#the-new-node)
            //   whose arguments it cannot read, or whose start has failed in a move
            Symptom::new("cannot_start", kind.as_str(), &message, &remedy)
        } else if verdict == NotReady::CannotServe {
            let remedy =
                "keep the other nodes running, and mend the cause of the error; the node tries again by itself";
            // Finding `cannot_serve` (warning): while this node [refuses a child](../children/failed-moves.md#the-new-node)
            //   whose `begin_serving` has failed in a move
            Symptom::new("cannot_serve", kind.as_str(), &message, remedy)
        } else {
            // Finding `undecodable_states` (warning): while this node
            //   [refuses a child](../children/failed-moves.md#the-new-node) that has failed to take its state
            Symptom::new("undecodable_states", kind.as_str(), &message, &remedy)
        };
        Layer::of(hub).warn(FINDING_TTL, symptom);
    }

    if let Some((id, count)) = core.slow_successors() {
        let message = format!("`start` or `begin_serving` of {id} holds up its move; slow children in all: {count}");
        let remedy = "look at what the callback awaits, and give that wait a timeout: the hub has none for it";
        // Finding `slow_successor` (warning): while a `start` or `begin_serving` in a move
        //   [has taken over 5 s](../children/failed-moves.md#a-callback-that-hangs)
        Layer::of(hub).warn(FINDING_TTL, Symptom::new("slow_successor", "", &message, remedy));
    }

    if let Some((id, losses @ 2..)) = core.worst_suspect() {
        let message = format!("{losses} nodes were lost while they started {id}, so its next try is delayed");
        let remedy = format!("look for a crash in those nodes' last log lines; mend its cause, or stop {id}");
        // Finding `suspect_child` (warning): while a child whose start
        //   [may have killed two nodes](../reference/rare-children.md#a-child-that-kills-its-node) has not served again
        Layer::of(hub).warn(FINDING_TTL, Symptom::new("suspect_child", "", &message, &remedy));
    }

    if let Some(WaitingState { id, reason, count, .. }) = core.waiting_state(hub.runtime().now()) {
        let message =
            format!("no instance of {id} serves, and its state waits here: {reason}; states that wait: {count}");
        let remedy = format!(
            "keep this node running, and mend the cause of the error; only if the child stays down and may lose its \
             state, run `process-hub drop-state {id}` against this node"
        );
        // Finding `state_waits` (warning): while a child's state
        //   [waits on this node](../children/failed-moves.md#a-state-that-waits) for an instance that can begin to serve
        Layer::of(hub).warn(FINDING_TTL, Symptom::new("state_waits", "", &message, &remedy));
    }
}
