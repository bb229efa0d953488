//! The nodes that have left in order, but whose names still count. A majority does not shrink below its configured
//! size, so a leaver's name stays until the cluster is larger again. Members save the list and send it with each
//! comparison, because all that saw the leave may have restarted by then.
//!
//! The list only says which names to drop. `shrink.rs` drops them, which is safe for any absent name.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Quorum;
use super::switch::initial_size;
use crate::id::{Boot, Member, NodeId};
use crate::membership::peers::Topology;
use crate::membership::peers::incarnations::Incarnations;
use crate::step::Step;
use crate::wire::protocol::HubMessage;

/// The incarnation in which each node has left. It has no more entries than the quorum has names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Leavers {
    boots: BTreeMap<NodeId, Boot>,
    /// Whether the list has changed since the last review.
    has_changed: bool,
}

impl Quorum {
    pub(crate) fn leavers(&self) -> Vec<Member> {
        self.leavers
            .boots
            .iter()
            .map(|(node, boot)| Member { node: node.clone(), boot: *boot })
            .collect()
    }

    /// Records that these members have left.
    pub(crate) fn note_leavers(&mut self, members: &[Member]) {
        for Member { node, boot } in members {
            // A late report of an earlier incarnation must not replace a later leave, which would then count as undone.
            if self.admits_by_quorum() && self.memory.has_place(node) && self.leavers.boots.get(node) < Some(boot) {
                self.leavers.boots.insert(node.clone(), *boot);
                self.leavers.has_changed = true;
            }
        }
    }

    /// Merges a member's leavers, and the size to which it expects the cluster to shrink in `epoch`.
    pub(crate) fn merge_leavers(&mut self, members: &[Member], epoch: u32, size: Option<u32>) {
        self.note_leavers(members);
        // A size from another epoch refers to other names, and may have been reached already.
        if epoch == self.known().epoch && self.tracks_max_size() {
            self.memory.shrink_plan.target_size = self.memory.shrink_plan.target_size.or(size);
        }
    }

    /// Sends `to` the leavers and the size to shrink to, if there are any.
    pub(crate) fn send_leavers(&self, step: &mut Step<'_>, to: &Member) {
        let size = self.memory.shrink_plan.target_size;
        if size.is_some() || !self.leavers.boots.is_empty() {
            step.send(to, HubMessage::Leavers { members: self.leavers(), epoch: self.known().epoch, size });
        }
    }

    /// Forgets the leavers that are back or no longer count, and plans to remove the others as long as the cluster is
    /// larger than its configured size. Returns whether the list has changed, and so is to be saved.
    pub(crate) fn review_leavers(&mut self, topology: &Topology, incarnations: &Incarnations) -> bool {
        let configured = initial_size(&self.partition);
        for Member { node, boot } in self.leavers() {
            let size = self.memory.shrink_plan.target_size.unwrap_or(self.size());
            if !self.memory.has_place(&node) || incarnations.get(&node).is_some_and(|newest| newest.boot > boot) {
                self.leavers.boots.remove(&node);
                self.leavers.has_changed = true;
            } else if self.tracks_max_size() && size > configured && self.is_removable(topology, &node) {
                self.plan_removal(&node, false, configured);
            }
        }

        core::mem::take(&mut self.leavers.has_changed)
    }
}
