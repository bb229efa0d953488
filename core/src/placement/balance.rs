//! The load balancer: every node broadcasts its load, and the leader (the longest-serving member) assigns children to
//! nodes.

use alloc::vec::Vec;

use crate::config::{Distribution, LoadBalancer};
use crate::driver::{Effect, LoadSample};
use crate::hook::HookEvent;
use crate::id::NodeId;
use crate::placement::Placement;
use crate::registry::Key;
use crate::site::Site;
use crate::step::Step;
use crate::wire::protocol::HubMessage;

impl Site {
    pub(crate) fn balancer_options(&self) -> Option<LoadBalancer> {
        match &self.config().distribution {
            Distribution::CentralizedLoadBalancer(options) => Some(options.clone()),
            _ => None,
        }
    }

    /// Whether this node is the leader, and all members have confirmed the current view.
    fn is_leader(&self) -> bool {
        self.view.is_complete() && self.view.leader() == Some(&self.me.node)
    }

    /// Whether the balancer has yet to choose a node for a child, and this node is a possible choice.
    pub(super) fn awaits_balancer(&self, key: &Key) -> bool {
        let lacks = |subject| {
            self.view.owners(&subject).len() < self.view.wanted_copy_count()
                && self.view.can_own(&self.me.node, &subject)
        };
        self.balancer_options().is_some()
            && self
                .registry
                .record(key)
                .and_then(|record| record.placement_subject(key))
                .is_some_and(lacks)
    }
}

impl Placement {
    /// Asks the driver for this node's load, once per interval.
    pub(crate) fn ask_for_load(&mut self, step: &mut Step<'_>, site: &Site) {
        let Some(at) = self.sample_load_at.filter(|at| *at <= step.now) else { return };
        if let Some(options) = site.balancer_options() {
            // After a long stall, skip the missed samples instead of catching up.
            self.sample_load_at = Some((at + options.push_interval).max(step.now));
            step.fx.push(Effect::SampleLoad { hub: step.hub.clone() });
        }
    }

    /// Sends this node's load to all members, so that the next leader has it too.
    pub(crate) fn broadcast_load(&mut self, step: &mut Step<'_>, site: &Site, sample: LoadSample) {
        if site.balancer_options().is_none() {
            return;
        }

        for peer in site.peers.values().filter(|peer| peer.takes_part()) {
            step.send(&peer.member, HubMessage::Load(sample));
        }
        self.record_load(step, site, &site.me.node, &sample);
    }

    /// Records a node's load sample. The leader also emits the updated scoreboard.
    pub(crate) fn record_load(&mut self, step: &mut Step<'_>, site: &Site, node: &NodeId, sample: &LoadSample) {
        let Some(options) = site.balancer_options() else { return };
        self.balancer.record_sample(node, sample, &options);
        if site.is_leader() {
            let nodes: Vec<NodeId> = site.view.members().keys().cloned().collect();
            let scoreboard = self.balancer.scoreboard(&nodes, &options);
            // Scores are kept in millionths, but the hook reports thousandths.
            let scoreboard = scoreboard.into_iter().map(|(node, score)| (node, score / 1_000)).collect();
            step.emit_hook(HookEvent::ScoreboardUpdated { scoreboard, node: site.me.node.clone() });
        }
    }

    /// Extends the child's list of owners to the wanted number of copies: first with nodes that already run it, then
    /// with nodes chosen by their load. `None` if no node could be added.
    pub(super) fn balance(&mut self, site: &Site, key: &Key) -> Option<Vec<NodeId>> {
        let options = site.balancer_options()?;
        if !site.is_leader() {
            return None;
        }

        let record = site.registry.record(key)?;
        let subject = record.placement_subject(key)?;
        let mut nodes: Vec<NodeId> = site.view.owners(&subject).into_iter().cloned().collect();
        let owners = nodes.len();

        for claim in site.claims(record).iter().filter(|claim| !claim.outdated) {
            if nodes.len() < site.view.wanted_copy_count()
                && !nodes.contains(claim.node)
                && site.view.can_own(claim.node, &subject)
            {
                nodes.push(claim.node.clone());
            }
        }

        let mut candidates = site.view.eligible_owners(&subject);
        // A leader without a quorum chooses no new node. It only assigns existing copies to the nodes where they run.
        while nodes.len() < site.view.wanted_copy_count() && !site.quorum().is_locked() {
            candidates.retain(|candidate| !nodes.contains(candidate));
            let mut fit = candidates.clone();
            fit.retain(|node| self.fitness(site, node, key).is_fit());

            let Some(chosen) = self.balancer.choose(if fit.is_empty() { &candidates } else { &fit }, &options) else {
                break;
            };
            nodes.push(chosen);
        }

        (nodes.len() > owners).then_some(nodes)
    }
}
