//! Tells the instances with running work that their move has begun, so that they choose the timers that it waits for.

use process_hub_core::__private::{HubExt, NodeExt};
use process_hub_core::Node;
use process_hub_core::id::{ChildId, HubId};

use super::{Children, Instance};
use crate::instance::timers::awaited::MoveBeginning;

impl Children {
    /// The core has put off the move of a child.
    pub(crate) fn announce_move(&self, node: &Node, hub: &HubId, id: &ChildId) {
        let Some((local, core)) = self.hubs.get(hub).zip(node.hub(hub)) else { return };
        for pid in local.hub.shared().view.pids(id) {
            if pid.node == local.hub.member().node
                && let Some(instance) = local.instances.get(&pid.sequence)
                && instance.has_work
            {
                let beginning = MoveBeginning::of_move(node.now(), core.work_deadline(pid.sequence));
                instance.mailbox.announce_move(beginning);
            }
        }
    }

    /// Does nothing unless the node leaves the hub. The core reports no move for a child that has no successor.
    pub(crate) fn announce_leave(&self, node: &Node, hub: &HubId) {
        let Some(local) = self.hubs.get(hub) else { return };
        if node.leave_deadline(hub).is_none() {
            return;
        }

        // Sorted, so that every run of a simulation has the same order.
        let mut working = Vec::from_iter(local.instances.iter().filter(|(_, instance)| instance.has_work));
        working.sort_unstable_by_key(|(sequence, _)| **sequence);
        for (sequence, instance) in working {
            instance.announce_leave(node, hub, *sequence);
        }
    }
}

impl Instance {
    pub(super) fn note_work(&mut self, node: &Node, hub: &HubId, sequence: u64, has_work: bool) {
        self.has_work = has_work;
        if has_work && node.leave_deadline(hub).is_some() {
            self.announce_leave(node, hub, sequence);
        }
    }

    fn announce_leave(&self, node: &Node, hub: &HubId, sequence: u64) {
        if let Some(core) = node.hub(hub) {
            let beginning = MoveBeginning::of_leave(node.now(), core.work_deadline(sequence));
            self.mailbox.announce_move(beginning);
        }
    }
}
