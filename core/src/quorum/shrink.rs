//! Takes names out of the quorum: those that an operator forgets, and those of nodes that leave a cluster which has
//! grown. `docs/ALGORITHM.md` argues why that is safe, and `simtests/tests/protocol/roster.rs` is its model.
//!
//! The first member of a complete view takes the steps, each in a new epoch of the memory. A step either drops names
//! and keeps the size, or lowers the size by one. So the quorums before and after it share a member. The next step
//! waits until a quorum has recorded the last one.

use alloc::collections::{BTreeMap, BTreeSet};

use super::Quorum;
use super::switch::first_size;
use crate::hub::{Hub, Step};
use crate::id::NodeId;
use crate::protocol::{HubMessage, Known, Phase, Standing};

/// The work that is left to make the cluster smaller. Every member keeps it, since any may become the first member of a
/// view, which takes the steps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Shrinking {
    /// The names to drop, each with whether the operator asked this node. If so, it repeats the request to the others.
    names: BTreeMap<NodeId, bool>,
    /// The size to reach, as far as the remaining names allow.
    size: Option<u32>,
    /// The epochs of the view and of the memory in which this node took its last step.
    stepped: Option<(u64, u32)>,
}

impl Shrinking {
    /// The names that an operator has forgotten at this node, and that still count.
    pub(super) fn ordered(&self) -> impl Iterator<Item = &NodeId> {
        self.names.iter().filter(|(_, ordered)| **ordered).map(|(node, _)| node)
    }
}

impl Quorum {
    /// Notes that `node` is to be dropped, and the size lowered by one but not below `least`.
    pub(super) fn plan_removal(&mut self, node: &NodeId, ordered: bool, least: u32) {
        let (size, counts) = (self.size(), self.grows() && self.memory.names().contains(node));
        let shrinking = &mut self.memory.shrinking;
        if counts && !shrinking.names.contains_key(node) {
            shrinking.size = Some(shrinking.size.unwrap_or(size).saturating_sub(1).max(least));
        }
        *shrinking.names.entry(node.clone()).or_default() |= ordered;
    }
}

impl Hub {
    /// Begins to remove a name that an operator has forgotten. Returns false if it is up or has no place in the quorum.
    pub(crate) fn retire_forgotten(&mut self, step: &mut Step<'_>, node: &NodeId) -> bool {
        self.drop_forgotten_names();
        let retires = self.is_removable(node);
        if retires {
            self.quorum.plan_removal(node, true, 1);
            self.repeat_retirements(step);
            self.save_promises(step);
        }
        retires
    }

    /// Under a rule without leases no quorum depends on the names, so each node drops the forgotten ones by itself.
    pub(super) fn drop_forgotten_names(&mut self) {
        if self.quorum.needed().is_none() {
            let incarnations = self.part.incarnations();
            self.quorum.memory.drop_names(|name| incarnations.get(name).is_some_and(|last| last.forgotten));
        }
    }

    /// Handles a member's request to remove a name. A request from another epoch is ignored: the name may have
    /// returned.
    pub(crate) fn retire_asked(&mut self, epoch: u32, node: &NodeId) {
        if epoch == self.quorum.memory.known().epoch && self.is_removable(node) {
            self.quorum.plan_removal(node, false, 1);
        }
    }

    /// Begins to remove the name of a node that has left, if the cluster is larger than its configured size.
    pub(crate) fn retire_leaver(&mut self, node: &NodeId) {
        let configured = first_size(&self.config.partition);
        let size = self.quorum.memory.shrinking.size.unwrap_or(self.quorum.size());
        if self.quorum.grows() && size > configured && self.protocol() >= 4 && self.is_removable(node) {
            self.quorum.plan_removal(node, false, configured);
        }
    }

    fn is_removable(&self, node: &NodeId) -> bool {
        let is_here = *node == self.me.node || self.peers.contains_key(node);
        !is_here && self.quorum.needed().is_some() && self.quorum.memory.has_place(node)
    }

    /// Drops the removals that are done or whose node is back, and repeats those that the operator ordered here.
    pub(super) fn repeat_retirements(&mut self, step: &mut Step<'_>) {
        self.prune_removals();
        let memory = &self.quorum.memory;
        for node in memory.shrinking.ordered() {
            let request = HubMessage::Retire { epoch: memory.known().epoch, node: node.clone() };
            let members = self.peers.values().filter(|peer| self.view.has(&peer.member) && peer.protocol >= 4);
            for peer in members.filter(|_| self.max_protocol() >= 4) {
                self.send_first(step, &peer.member, request.clone());
            }
        }
    }

    fn prune_removals(&mut self) {
        let mut shrinking = core::mem::take(&mut self.quorum.memory.shrinking);
        let memory = &self.quorum.memory;
        let is_back = |node: &NodeId| self.peers.get(node).is_some_and(|peer| peer.is_accepted());
        shrinking.names.retain(|node, _| memory.has_place(node) && !is_back(node));
        let is_reached = |size: &mut u32| self.quorum.size() as usize <= memory.names().len().max(*size as usize);
        if shrinking.names.is_empty() {
            shrinking.size.take_if(is_reached);
        }
        self.quorum.memory.shrinking = shrinking;
    }

    /// Takes the next step, if there is one and this node is the one to take it.
    pub(super) fn shrink(&mut self, step: &mut Step<'_>) {
        let shrinking = &self.quorum.memory.shrinking;
        if shrinking.names.is_empty() && shrinking.size.is_none() {
            return;
        }
        let known = self.quorum.memory.known();
        let first = self.view.members().iter().find(|(_, seat)| seat.phase == Phase::Ready);
        let leads = first.is_some_and(|(node, _)| *node == self.me.node) && self.protocol() >= 4;
        let is_settled = self.view.is_complete() && !self.quorum.locked;
        if !(leads && is_settled && self.view_knows(|theirs| theirs.epoch == known.epoch)) {
            return;
        }
        self.prune_removals();
        let (memory, size) = (&self.quorum.memory, self.quorum.size());
        let Shrinking { names: dropped, size: goal, stepped } = &memory.shrinking;
        let Some(epoch) = known.epoch.checked_add(1).filter(|_| !dropped.is_empty() || goal.is_some()) else { return };
        let names: BTreeSet<NodeId> =
            memory.names().iter().filter(|name| !dropped.contains_key(*name)).cloned().collect();
        // The first step in a view never lowers the size. It outranks any step that an earlier view left unfinished.
        let lowers = dropped.is_empty() && *stepped == Some((self.view.epoch(), known.epoch));
        reached!(SizeLowered, if lowers);
        self.take_step(step, epoch, size - u32::from(lowers), names);
        self.quorum.memory.shrinking.stepped = Some((self.view.epoch(), epoch));
        self.send_to_all(step, &HubMessage::Memory(self.wire_memory(step.now)));
        self.refresh_view(step);
        self.begin_round(step);
    }

    /// Adopts the memory that results from one or more shrinking steps of other members.
    pub(super) fn follow_step(&mut self, step: &mut Step<'_>, theirs: Known, names: &[NodeId]) {
        let names: BTreeSet<NodeId> = names.iter().take(self.quorum.names_to_learn()).cloned().collect();
        let mut size = theirs.size;
        if theirs.epoch - 1 == self.quorum.memory.known().epoch && self.quorum.grows() {
            // The step's author may not have known of a newcomer, whose vote counts in the earlier epoch.
            size = size.max(u32::try_from(names.union(self.quorum.memory.names()).count()).unwrap_or(u32::MAX));
        }
        if self.quorum.standing == Standing::Counted && !names.contains(&self.me.node) {
            // This node's name does not count. Like a newcomer, the node must ask a quorum for a place.
            (self.quorum.standing, self.quorum.reset_by_operator) = (Standing::Waited, false);
            self.quorum.witnesses_needed = None;
            self.quorum.lease.clear();
        }
        self.take_step(step, theirs.epoch, size, names);
    }

    fn take_step(&mut self, step: &Step<'_>, epoch: u32, size: u32, names: BTreeSet<NodeId>) {
        self.quorum.memory.step_to(epoch, size, names);
        self.quorum.lease.discard_votes();
        self.requests.recount();
        // A member's lease may rest on a quorum of the earlier names, with which later quorums need not overlap.
        // A leaving member that has released its lease needs no fence.
        for peer in self.peers.values().filter(|peer| self.view.has(&peer.member)) {
            if peer.phase == Some(Phase::Ready) || self.quorum.lease.grantees().any(|member| *member == peer.member) {
                self.quorum.lease.give(&peer.member, 0, step.now);
            }
        }
    }
}
