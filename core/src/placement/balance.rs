//! The load balancer: every node broadcasts its load, and the leader (the longest-serving member) assigns children to
//! nodes.

use alloc::vec::Vec;

use crate::config::{Distribution, LoadBalancer};
use crate::driver::{Effect, LoadSample};
use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::id::NodeId;
use crate::protocol::HubMessage;
use crate::registry::Key;

impl Hub {
    fn balancing(&self) -> Option<LoadBalancer> {
        match &self.config.distribution {
            Distribution::CentralizedLoadBalancer(options) => Some(options.clone()),
            _ => None,
        }
    }

    /// Asks the driver for this node's load, once per interval.
    pub(crate) fn ask_for_load(&mut self, step: &mut Step<'_>) {
        let Some(at) = self.placement.load_at.filter(|at| *at <= step.now) else { return };
        if let Some(options) = self.balancing() {
            // After a long stall, skip the missed samples instead of catching up.
            self.placement.load_at = Some((at + options.push_interval).max(step.now));
            step.fx.push(Effect::SampleLoad { hub: self.config.id.clone() });
        }
    }

    /// Sends this node's load to all members, so that the next leader has it too.
    pub(crate) fn load(&mut self, step: &mut Step<'_>, sample: LoadSample) {
        if self.balancing().is_none() {
            return;
        }
        for peer in self.peers.values().filter(|peer| peer.takes_part()) {
            step.send(&peer.member, HubMessage::Load(sample));
        }
        let me = self.me.node.clone();
        self.record_load(step, &me, &sample);
    }

    /// Records a node's load sample. The leader also emits the updated scoreboard.
    pub(crate) fn record_load(&mut self, step: &mut Step<'_>, node: &NodeId, sample: &LoadSample) {
        let Some(options) = self.balancing() else { return };
        self.placement.balancer.sample(node, sample, &options);
        if self.leads() {
            let nodes: Vec<NodeId> = self.view.members().keys().cloned().collect();
            let scoreboard = self.placement.balancer.scoreboard(&nodes, &options);
            // Scores are kept in millionths, but the hook reports thousandths.
            let scoreboard = scoreboard.into_iter().map(|(node, score)| (node, score / 1_000)).collect();
            step.hook(HookEvent::ScoreboardUpdated { scoreboard, node: self.me.node.clone() });
        }
    }

    /// The member that chooses nodes for children, if there is one and all agree on it.
    #[must_use]
    pub fn leader(&self) -> Option<&NodeId> {
        self.balancing().and_then(|_| self.view.leader()).filter(|_| self.view.is_complete())
    }

    /// Whether this node is the leader, and all members have confirmed the current view.
    pub(crate) fn leads(&self) -> bool {
        self.view.is_complete() && self.view.leader() == Some(&self.me.node)
    }

    /// Whether the balancer has yet to choose a node for a child, and this node is a possible choice.
    pub(super) fn awaits_balancer(&self, key: &Key) -> bool {
        let lacks = |subject| {
            self.view.owners(&subject).len() < self.view.copies() && self.view.can_own(&self.me.node, &subject)
        };
        self.balancing().is_some()
            && self.registry.record(key).and_then(|record| record.subject(key)).is_some_and(lacks)
    }

    /// Extends the child's list of owners to the wanted number of copies: first with nodes that already run it, then
    /// with nodes chosen by their load. `None` if no node could be added.
    pub(super) fn balance(&mut self, key: &Key) -> Option<Vec<NodeId>> {
        let options = self.balancing().filter(|_| self.leads())?;
        let record = self.registry.record(key)?;
        let subject = record.subject(key)?;
        let mut nodes: Vec<NodeId> = self.view.owners(&subject).into_iter().cloned().collect();
        let owners = nodes.len();
        for claim in self.claims(record).iter().filter(|claim| !claim.outdated) {
            if nodes.len() < self.view.copies()
                && !nodes.contains(claim.node)
                && self.view.can_own(claim.node, &subject)
            {
                nodes.push(claim.node.clone());
            }
        }
        let mut candidates = self.view.takers(&subject);
        // A leader without a quorum (locked) chooses no new node. It only assigns existing copies to the nodes where
        // they run.
        while nodes.len() < self.view.copies() && !self.quorum.is_locked() {
            candidates.retain(|candidate| !nodes.contains(candidate));
            let Some(chosen) = self.placement.balancer.choose(&candidates, &options) else { break };
            nodes.push(chosen);
        }
        (nodes.len() > owners).then_some(nodes)
    }
}
