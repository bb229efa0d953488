//! Takes names out of the quorum: those that an operator forgets, and those of nodes that leave a cluster which has
//! grown. `docs/internals/ALGORITHM.md` argues why that is safe, and `simtests/tests/placement_model/roster.rs` is its model.
//!
//! The cluster shrinks in steps, which the first member of a complete view takes. Each step begins a new epoch of the
//! `QuorumMemory`, and either drops names and keeps the size, or lowers the size by one. So the quorums before and
//! after a step share a member. The next step waits until a quorum has recorded the previous one.

use alloc::collections::BTreeSet;

use super::Quorum;
use crate::id::NodeId;
use crate::membership::peers::Topology;
use crate::membership::peers::incarnations::Incarnations;
use crate::step::Step;
use crate::time::Time;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{HubMessage, Known, Phase, Standing};

/// The work that is left to make the cluster smaller. The first member of a view does this work, but every member keeps
/// the list, since any of them may become first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ShrinkPlan {
    /// The node names to drop. The flag is true if the operator made the request at this node, which then repeats it to
    /// the other members.
    names_to_drop: SmallMap<NodeId, bool>,
    /// The cluster size to shrink to. The size never falls below the number of names that remain.
    pub(super) target_size: Option<u32>,
    /// The view's epoch and the quorum's epoch at this node's last shrinking step.
    last_step: Option<(u64, u32)>,
    is_postponed: bool,
}

impl ShrinkPlan {
    /// The node names that an operator has asked this node to forget, and that still count towards the quorum.
    pub(super) fn operator_removals(&self) -> impl Iterator<Item = &NodeId> {
        self.names_to_drop.iter().filter(|(_, ordered)| **ordered).map(|(node, _)| node)
    }
}

impl Quorum {
    /// Notes that `node` is to be dropped, and the size lowered by one but not below `least`.
    pub(super) fn plan_removal(&mut self, node: &NodeId, ordered: bool, least: u32) {
        let size = self.size();
        let counts = self.tracks_max_size() && self.names().contains(node);
        let shrinking = &mut self.memory.shrink_plan;
        if counts && !shrinking.names_to_drop.contains_key(node) {
            shrinking.target_size = Some(shrinking.target_size.unwrap_or(size).saturating_sub(1).max(least));
        }
        *shrinking.names_to_drop.entry(node.clone()).or_default() |= ordered;
    }

    /// Begins to remove a node that an operator has asked the cluster to forget. Returns false if that node is up or is
    /// not among the quorum's names.
    pub(crate) fn retire_forgotten(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        incarnations: &Incarnations,
        node: &NodeId,
    ) -> bool {
        self.drop_forgotten_names(incarnations);
        let retires = self.is_removable(topology, node);
        if retires {
            self.plan_removal(node, true, 1);
            self.repeat_retirements(step, topology);
        }

        retires
    }

    /// Drops the node names that an operator has asked to forget, if the partition rule uses no leases. No quorum
    /// depends on the names then, so each node can drop them by itself.
    pub(super) fn drop_forgotten_names(&mut self, incarnations: &Incarnations) {
        if self.votes_needed().is_none() {
            self.memory
                .drop_names(|name| incarnations.get(name).is_some_and(|last| last.forgotten));
        }
    }

    /// Handles a member's request to remove a node's name from the quorum. A request from another epoch is ignored,
    /// since that node may have rejoined in between.
    pub(crate) fn receive_retire(&mut self, topology: &Topology, epoch: u32, node: &NodeId) {
        if epoch == self.known().epoch && self.is_removable(topology, node) {
            self.plan_removal(node, false, 1);
        }
    }

    pub(super) fn is_removable(&self, topology: &Topology, node: &NodeId) -> bool {
        // A late request must not take the vote of a node that is back.
        let is_here = *node == topology.me.node || topology.peers.contains_key(node);
        !is_here && self.votes_needed().is_some() && self.memory.has_place(node)
    }

    /// Drops the pending removals that are done or whose node is back. Sends the members a new request for each
    /// remaining removal that the operator ordered at this node.
    pub(super) fn repeat_retirements(&mut self, step: &mut Step<'_>, topology: &Topology) {
        self.prune_removals(topology);

        let memory = &self.memory;
        for node in memory.shrink_plan.operator_removals() {
            let request = HubMessage::Retire { epoch: memory.known().epoch, node: node.clone() };
            let members = topology.peers.values().filter(|peer| topology.view.has_member(&peer.member));
            for peer in members {
                step.send_priority(&peer.member, request.clone());
            }
        }
    }

    fn prune_removals(&mut self, topology: &Topology) {
        let mut shrinking = core::mem::take(&mut self.memory.shrink_plan);
        let memory = &self.memory;
        let is_back = |node: &NodeId| topology.peers.get(node).is_some_and(|peer| peer.is_accepted());
        shrinking
            .names_to_drop
            .retain(|node, _| memory.has_place(node) && !is_back(node));

        let is_reached = |size: &mut u32| self.size() as usize <= memory.names().len().max(*size as usize);
        if shrinking.names_to_drop.is_empty() {
            shrinking.target_size.take_if(is_reached);
        }
        self.memory.shrink_plan = shrinking;
    }

    /// Lets the steps wait while members recover from a lock. In a new epoch, a state that was kept through the lock would
    /// need the word of every former member, and so also that of a member which has left.
    pub(crate) fn postpone_shrinking(&mut self, is_postponed: bool) {
        self.memory.shrink_plan.is_postponed = is_postponed;
    }

    /// Takes the next step in shrinking the cluster, if one is pending and this node is the view's first ready member.
    /// Returns whether it took one.
    pub(crate) fn shrink(&mut self, step: &mut Step<'_>, topology: &Topology) -> bool {
        let shrinking = &self.memory.shrink_plan;
        if shrinking.is_postponed || shrinking.names_to_drop.is_empty() && shrinking.target_size.is_none() {
            return false;
        }

        let known = self.known();
        let leads = topology.view.first_ready() == Some(&topology.me.node);
        // A step of an incomplete view, or without a lease, could race with a step of another view.
        let is_settled = topology.view.is_complete() && !self.locked;
        if !(leads && is_settled && self.view_has_recorded(topology, |theirs| theirs.epoch == known.epoch)) {
            return false;
        }

        self.prune_removals(topology);
        let memory = &self.memory;
        let size = self.size();
        let ShrinkPlan { names_to_drop: dropped, target_size: goal, last_step, .. } = &memory.shrink_plan;
        if dropped.is_empty() && goal.is_none() {
            return false;
        }
        let Some(epoch) = known.epoch.checked_add(1) else { return false };

        let names: BTreeSet<NodeId> = memory
            .names()
            .iter()
            .filter(|name| !dropped.contains_key(*name))
            .cloned()
            .collect();

        // The first shrinking step in a view never lowers the size, so that it overrides any step that an earlier view
        // left unfinished.
        let lowers = dropped.is_empty() && *last_step == Some((topology.view.epoch(), known.epoch));
        reached!(SizeLowered, if lowers);
        invariant!(!lowers || names.len() < size as usize, "[shrink] a step lowers the size below the number of names");
        invariant!(
            !lowers || names == *memory.names() && last_step.is_some_and(|(view, _)| view == topology.view.epoch()),
            "[shrink] a step lowers the size although it drops a name, or is the first in its view"
        );

        self.apply_shrink_step(step.now, topology, epoch, size - u32::from(lowers), names);
        self.memory.shrink_plan.last_step = Some((topology.view.epoch(), epoch));
        topology.send_to_all(step, &HubMessage::Memory(self.wire_memory(step.now)));
        true
    }

    /// Adopts the epoch, size and node names that result from one or more steps by which other members shrank the
    /// cluster.
    pub(super) fn follow_shrink_step(&mut self, now: Time, topology: &Topology, theirs: Known, names: &[NodeId]) {
        let names: BTreeSet<NodeId> = names.iter().take(self.max_merged_names()).cloned().collect();
        let mut size = theirs.size;
        if theirs.epoch - 1 == self.known().epoch && self.tracks_max_size() {
            // Keep the size large enough for both sets of names: the member that took the step may not have known of a
            // newcomer whose vote counts in the earlier epoch.
            let all = names.len() + self.names().difference(&names).count();
            size = size.max(u32::try_from(all).unwrap_or(u32::MAX));
        }

        if self.standing == Standing::Counted && !names.contains(&topology.me.node) {
            // This node's name is not among the new names. Like a newcomer, the node must ask a quorum to admit it.
            self.standing = Standing::Waited;
            // An earlier reset must not let the node count again by itself, and its lease rests on names that are gone.
            self.reset_by_operator = false;
            self.witnesses_needed = None;
            self.lease.clear();
        }
        self.apply_shrink_step(now, topology, theirs.epoch, size, names);
    }

    fn apply_shrink_step(&mut self, now: Time, topology: &Topology, epoch: u32, size: u32, names: BTreeSet<NodeId>) {
        invariant!(epoch > self.known().epoch, "[shrink] a step does not begin a new epoch");
        invariant!(
            self.standing != Standing::Counted || names.contains(&topology.me.node),
            "[shrink] a node counts although its name is dropped"
        );

        self.memory.shrink_to(epoch, size, names);
        // These votes came from a quorum of the earlier names.
        self.lease.discard_votes();

        // Record a grant to each member, so that this node waits out its lease if it is lost: that lease may rest on a
        // quorum of the earlier names, with which later quorums need not overlap. A leaving member that has released
        // its lease is skipped.
        for peer in topology.peers.values().filter(|peer| topology.view.has_member(&peer.member)) {
            if peer.phase() == Some(Phase::Ready) || self.lease.grantees().any(|member| *member == peer.member) {
                self.lease.grant(&peer.member, 0, now);
            }
        }
    }
}
