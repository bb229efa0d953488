//! Reports the states on which this node has failed: to `doctor` and to the log.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use process_hub_core::RefusedState;

use crate::layer::{Layer, Symptom};
use crate::shared::Hub;

/// An idle driver renews the finding once a second.
const FINDING_TTL: Duration = Duration::from_secs(3);

pub(crate) fn report(core: &process_hub_core::Hub, hub: &Hub) {
    for RefusedState { kind, id, reason, is_from_older_node, .. } in core.refused_states() {
        let message = format!("this node cannot take the state of {id} ({kind}): {reason}");
        let mend = if is_from_older_node {
            "keep the old nodes running, and give this node a release that reads their states"
        } else {
            "the state comes from a newer node: keep that node running until a release that reads the state has joined"
        };
        let remedy = format!("{mend}; to lose those states instead, add the label `accept-loss:{kind}` to this node");

        // Finding `undecodable_states` (warning): while this node refuses a child because it has
        //   [failed on its state](../children/types.md#a-node-that-cannot-take-a-kind)
        Layer::of(hub).warn(FINDING_TTL, Symptom::new("undecodable_states", kind.as_str(), &message, &remedy));
    }
}
