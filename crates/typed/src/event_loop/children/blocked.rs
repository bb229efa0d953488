//! Instances that did not end when they were killed: a task cannot be interrupted while it blocks its thread.

use std::collections::BTreeMap;

use process_hub_core::id::ChildId;
use process_hub_core::steering::{Explanation, Obstacle, Rule, SteerError};
use smol_str::format_smolstr;

use crate::child::shards::is_shard;
use crate::shared::{Hub, OnBlocked};

/// The maximum number of blocked instances that are logged individually. A higher number suggests an overloaded
/// runtime, so beyond this limit a line is logged only each time the number doubles.
const MAX_LOGGED: usize = 64;

/// The instances of one hub that block their threads, keyed by the instance's sequence number.
#[derive(Debug, Default)]
pub(super) struct BlockedInstances(BTreeMap<u64, ChildId>);

impl BlockedInstances {
    pub(super) fn insert(&mut self, hub: &Hub, sequence: u64, id: ChildId) {
        hub.shared().node.stats.children_blocked.increment();
        let shard = hub
            .shared()
            .view
            .declared(&id)
            .map(|(spec, _)| spec)
            .filter(|spec| is_shard(spec));
        self.0.insert(sequence, id.clone());

        let blocked = self.0.len();
        if blocked > MAX_LOGGED && !blocked.is_power_of_two() {
            return;
        }

        // An operator knows durable children by their kind, and cannot look a shard's name up.
        if let Some(shard) = shard {
            crate::log::error!(
                hub = %hub.id(), kind = %shard.kind, sequence,
                "a durable child blocks its thread, or the runtime is overloaded. Move blocking work to an activity"
            );
        } else {
            crate::log::error!(
                hub = %hub.id(), %id, sequence, blocked,
                "a child blocks its thread, or the runtime is overloaded: it has not ended in time, and {}. Move blocking work to a thread of its own",
                consequence(hub)
            );
        }
    }

    /// Records that an instance's task has ended, and logs that if it was blocked.
    pub(super) fn ended(&mut self, hub: &Hub, sequence: u64) {
        let Some(id) = self.0.remove(&sequence) else { return };
        if self.0.len() < MAX_LOGGED {
            crate::log::info!(hub = %hub.id(), %id, sequence, "a blocked child has ended");
        }
    }

    /// Adds a child's blocked instances to `core`, the core's answer to an operator's `explain`, even if the core has
    /// forgotten the child.
    pub(super) fn explain(&self, hub: &Hub, core: Result<Explanation, SteerError>) -> Result<Explanation, SteerError> {
        let mut why = match core {
            Err(SteerError::NotFound(id)) if self.0.values().any(|blocked| *blocked == id) => Explanation {
                id,
                rule: Rule::Other,
                owners: Vec::new(),
                copies: Vec::new(),
                obstacles: Vec::new(),
            },
            other => other?,
        };

        for (sequence, _) in self.0.iter().filter(|(_, id)| **id == why.id) {
            let reason = format_smolstr!("instance {sequence} blocks its thread, and {}", consequence(hub));
            why.obstacles
                .insert(0, Obstacle::Failed { node: hub.member().node.clone(), reason });
        }

        Ok(why)
    }
}

fn consequence(hub: &Hub) -> &'static str {
    match hub.shared().on_blocked {
        OnBlocked::Abandon => "the hub treats it as ended while it still runs",
        OnBlocked::Wait => "the hub waits for it",
    }
}
