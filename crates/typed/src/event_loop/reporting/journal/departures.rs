//! Reports the members that are gone from a hub, and tells an orderly leave from a loss.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::__private::HubExt;
use process_hub_core::id::Member;
use process_hub_core::status::Phase;
use process_hub_core::{Hub, Time};

use crate::layer::Symptom;
use crate::shared::HubShared;

const FINDING_TTL: Duration = Duration::from_secs(3_600);

const LOSS_REMEDY: &str =
    "see that node's last log lines, its machine and the network; stop a node with SIGTERM, and give it time to leave";

/// The other members of the last view, with their phases.
#[derive(Debug, Default)]
pub(super) struct Departures(BTreeMap<Member, Phase>);

impl Departures {
    /// Logs each member that the core's new view lacks. The read view must still be the old one, since it has the
    /// instances of those members.
    pub(super) fn log(&mut self, now: Time, core: &Hub, shared: &HubShared) {
        let me = &shared.node.member.node;
        let others = core.phases().filter(|(member, _)| member.node != *me).collect();
        let mut gone = std::mem::replace(&mut self.0, others);
        gone.retain(|member, _| !self.0.contains_key(member));
        if gone.is_empty() {
            return;
        }

        let hub = &core.config().id;
        let nodes = self.0.len() + 1;
        let instances = shared.view.copy_counts();
        for (member, phase) in gone {
            let node = &member.node;
            let copies = instances.get(&member).copied().unwrap_or(0);

            // A leaving member that still had instances has not finished its leave.
            if phase != Phase::Ready && copies == 0 {
                crate::log::info!(%hub, %node, nodes, "a node has left the hub");
                continue;
            }

            // An operator has started no shard, and `ls` lists none.
            let children = copies.saturating_sub(shared.view.shard_count(&member));
            crate::log::warn!(
                %hub, %node, nodes, children,
                "the hub has lost a node, which has crashed, stalled or been cut off: its children restart on other \
                 nodes, without the states that only that node had"
            );

            let message = format!("the hub has lost {node}, which ran {children} children");
            // Finding `node_lost` (note): for an hour after a node has crashed, stalled or been cut off; once for each
            //   such node
            let symptom = Symptom::new("node_lost", node.as_str(), &message, LOSS_REMEDY);
            shared.timing.vitals.report(now, FINDING_TTL, symptom);
        }
    }
}
