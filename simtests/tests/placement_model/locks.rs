//! States through a lock. A node that loses its lease keeps its state. Back in a complete view, the node asks the members
//! whether that state is still the newest. In this model the question and all answers are one step.

use crate::cluster::Cluster;
use crate::handover::Partner;
use crate::hub::{Hub, Rule};
use crate::node::{Event, Node};
use crate::words::{NODES, Nodes, Phase};

/// The members' records, for the first child.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Histories {
    /// For each node, the members that have let an instance serve in its absence, since its last complete view.
    overtaken_by: [Nodes; NODES],
    /// The nodes in whose absence a view was confirmed since then.
    bypassed: Nodes,
    /// The last standby of each node that has served with its state, or has kept that state as an orphan.
    delivered: [Option<Partner>; NODES],
}

impl Histories {
    pub(crate) fn record_start(&mut self, at: usize, absent: Nodes) {
        for node in (0..NODES).filter(|node| absent.has(*node)) {
            self.overtaken_by[node].add(at);
        }
    }

    /// Records the changes of one step of a node.
    pub(crate) fn record_step(&mut self, before: &Node, after: &Node) {
        let at = after.at;
        if after.complete && !before.complete {
            (0..NODES)
                .filter(|node| !after.view.has(*node))
                .for_each(|node| self.bypassed.add(node));
        }

        let is_certain = |node: &Node| node.complete && !node.instances[0].is_unproven;
        if is_certain(after) && !is_certain(before) {
            self.overtaken_by[at] = Nodes::default();
            self.bypassed.remove(at);
        }

        let standby = before.own().claims[0].filter(|claim| claim.phase == Phase::Standby);
        let has_state = after.own().claims[0].is_some_and(|claim| claim.has_state()) || after.instances[0].keeps_state;
        if let Some(standby) = standby
            && has_state
        {
            self.delivered[at] = Some(Partner { node: at, boot: after.boot, sequence: standby.sequence });
        }
    }
}

impl Node {
    /// Ends an instance at the loss of the lease, and keeps its state.
    pub(crate) fn lock_instance(&mut self, hub: &Hub, child: usize) {
        let Some(claim) = self.own().claims[child] else { return };
        let has_state = claim.has_state() || claim.phase == Phase::Inheriting || self.instances[child].keeps_state;
        // The lock has lost a standby's sender from view, but that sender may be in the majority.
        let is_orphan = claim.phase == Phase::Standby && self.complete && self.must_keep_state(hub, child);
        if hub.hands_over() && (has_state || is_orphan) {
            self.keep_state(child);
            self.instances[child].is_unproven = hub.keeps(Rule::ProvenStates);
        } else {
            self.unclaim(child);
        }
    }
}

impl Cluster {
    /// Whether a node has an unproven state, and all its members can answer for the same complete view.
    pub(crate) fn can_prove(&self, node: &Node) -> bool {
        let answers = |at: usize| {
            let member = &self.nodes[at];
            member.complete && !member.lease.locked && member.view == node.view && !self.is_parted(node.at, at)
        };
        node.instances[0].is_unproven && node.view.nodes().all(answers)
    }

    pub(crate) fn prove(&mut self, hub: &Hub, at: usize) {
        // The answers count the standbys as never having served, so the standbys must not serve later.
        let members: Nodes = self.nodes[at].view.nodes().collect();
        for member in (0..NODES).filter(|member| *member != at && members.has(*member)) {
            let instance = &self.nodes[member].instances[0];
            let is_rival = instance.begins_without.is_some_and(|absent| absent.has(at));
            if is_rival || instance.source.is_some_and(|source| source.node == at) {
                self.step(hub, member, Event::NotNeeded { child: 0 });
            }
        }

        let histories = &self.histories;
        let is_stale = (0..NODES).any(|member| members.has(member) && histories.overtaken_by[at].has(member));
        let is_unknown = histories.bypassed.has(at) && members != Nodes::all();
        let may_be_delivered = |heir: Partner| !members.has(heir.node) || histories.delivered[heir.node] == Some(heir);
        let is_newest = !is_stale && !is_unknown && !self.nodes[at].instances[0].heir.is_some_and(may_be_delivered);
        self.step(hub, at, Event::Proven { child: 0, is_newest });
    }
}
