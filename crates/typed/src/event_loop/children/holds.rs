//! Pauses the instances whose messages the core holds, so that their timers and queued messages wait too.

use std::collections::BTreeSet;

use process_hub_core::__private::HubExt;
use process_hub_core::Node;
use process_hub_core::id::ChildId;

use super::{Children, HubInstances};

/// The holds that the instances of a hub have been given.
#[derive(Debug, Default)]
pub(super) struct Holds {
    /// Whether all instances are held after a stall.
    is_waking: bool,
    /// The sequence numbers of the held instances.
    pub(super) held: BTreeSet<u64>,
}

impl HubInstances {
    fn update_hold(&mut self, core: &process_hub_core::Hub, sequence: u64) {
        let Some(instance) = self.instances.get(&sequence) else { return };
        let is_held = core.holds_instance(sequence);
        instance.mailbox.set_held(is_held);

        if is_held {
            self.holds.held.insert(sequence);
            self.close_route(sequence);
        } else {
            self.holds.held.remove(&sequence);
        }
    }
}

impl Children {
    /// Pauses all instances of each hub that has begun to wake from a stall, and lets them go on once it has woken.
    pub(crate) fn follow_waking(&mut self, node: &Node) {
        for (id, local) in self.hubs.iter_mut() {
            let Some(core) = node.hub(id) else { continue };
            if core.is_waking() == local.holds.is_waking {
                continue;
            }
            local.holds.is_waking = core.is_waking();

            // Sorted, so that tasks wake in the same order in every run of a simulation.
            let mut sequences: Vec<u64> = local.instances.keys().copied().collect();
            sequences.sort_unstable();
            for sequence in sequences {
                local.update_hold(core, sequence);
            }
        }
    }

    /// Pauses or continues the instance of a child whose registry entry has changed.
    pub(crate) fn follow_hold(&mut self, core: &process_hub_core::Hub, id: &ChildId) {
        if let Some(local) = self.hubs.get_mut(&core.config().id)
            && (core.holds_any_instance() || !local.holds.held.is_empty())
            && let Some(sequence) = core.local_instance(id)
        {
            local.update_hold(core, sequence);
        }
    }
}
