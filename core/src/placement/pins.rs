//! Pins: explicit assignments of a child to nodes. They come from the caller, an operator or the load balancer, or from
//! the child's home when it avoids a node that is cordoned or cannot run the child.
//!
//! A pin is a preference, which any member may write. If the child's deciding member has not received the pin yet, it
//! may cause an extra move, but never a duplicate copy.

use alloc::vec::Vec;

use super::Placement;
use super::targets::targets;
use crate::config::{Distribution, HubConfig};
use crate::hashing::Subject;
use crate::id::NodeId;
use crate::registry::{Key, RangeStart, Record};
use crate::site::Site;
use crate::wire::protocol::RowState;

impl Site {
    /// Whether a child was declared before the hub switched to the guided distribution, and has no mapping yet.
    pub(super) fn lacks_mapping(&self, subject: &Subject<'_>) -> bool {
        self.config().distribution == Distribution::Guided && subject.assigned.is_none_or(|pin| pin.is_preference)
    }

    /// Chooses the nodes for a child that has no mapping under the guided distribution: first its pinned nodes, then
    /// nodes that run it, then others by its hash. Assigned nodes that are absent get any places that are left.
    pub(super) fn default_mapping(&self, key: &Key) -> Option<Vec<NodeId>> {
        let record = self.registry.record(key)?;
        let subject = record.placement_subject(key).filter(|subject| self.lacks_mapping(subject))?;
        let pinned = subject.assigned.map_or(&[][..], |pin| &pin.nodes);
        let claims = self.claims(record);
        let mut takers = self.view.eligible_owners(&subject);
        let running = claims.iter().filter(|claim| !claim.outdated).map(|claim| claim.node);
        let first = key.hash.checked_rem(takers.len() as u64).unwrap_or(0);
        takers.rotate_left(usize::try_from(first).unwrap_or(0));

        let mut nodes: Vec<NodeId> = Vec::new();
        for node in pinned.iter().chain(running).chain(takers) {
            if nodes.len() < self.view.wanted_copy_count() && !nodes.contains(node) && self.view.can_own(node, &subject)
            {
                nodes.push(node.clone());
            }
        }

        if nodes.is_empty() {
            return None;
        }

        let absent: Vec<NodeId> = pinned.iter().filter(|node| !nodes.contains(node)).cloned().collect();
        let left = pinned.len().saturating_sub(nodes.len());
        nodes.extend(absent.into_iter().take(left));
        Some(nodes)
    }
}

impl Placement {
    /// As the child's home, chooses nodes for the copies that have none. The caller pins the child to them.
    pub(crate) fn nodes_to_pin(&mut self, site: &Site, key: &Key) -> Option<Vec<NodeId>> {
        match site.config().distribution {
            Distribution::ConsistentHashing | Distribution::Custom(_) => self.owners_with_substitutes(site, key),
            Distribution::CentralizedLoadBalancer(_) => {
                self.balance(site, key).or_else(|| self.owners_with_substitutes(site, key))
            }
            Distribution::Guided => site.default_mapping(key),
        }
    }

    /// The children to pin before a switch to `next`, each with its nodes.
    pub(crate) fn pins_before_switch(&self, site: &Site, next: &HubConfig) -> Vec<(Key, Vec<NodeId>)> {
        if !site.config().becomes_guided(next) || site.quorum().is_locked() || !site.registry.has_constrained_starts() {
            return Vec::new();
        }

        let fallback = |(key, record): (&Key, &Record)| {
            let subject = record.placement_subject(key)?;
            let pinned = &subject.assigned?.nodes;
            let claims = site.claims(record);
            let targets = targets(&self.target_inputs(site, &subject, &claims), &claims);
            let fills_in = targets.contains(&&site.me.node) && !pinned.contains(&site.me.node);
            fills_in.then(|| (key.clone(), targets.into_iter().cloned().collect()))
        };

        site.registry
            .range(&RangeStart::Hash(0), u64::MAX)
            .filter_map(fallback)
            .collect()
    }

    /// The child's owners, with substitutes for those that are cordoned or cannot run it.
    fn owners_with_substitutes(&self, site: &Site, key: &Key) -> Option<Vec<NodeId>> {
        let record = site.registry.record(key)?;
        let subject = record.placement_subject(key)?;
        let claims = site.claims(record);
        let wanted = Some(self.target_inputs(site, &subject, &claims)).filter(|wanted| !wanted.cordoned.is_empty())?;
        if !wanted.stand_ins.is_empty() {
            return None;
        }

        let mut others = self.substitutes(site, key, &subject, &wanted.owners, &claims);
        others.truncate(wanted.cordoned.len());

        // Write no pin if the owner is skipped only because it cannot read the spec: the child should move to that
        // owner as soon as its release can take the child. A state that is kept for a cold swap returns to its node
        // without a pin too.
        let returns = site.move_settings(key).hands_over;
        let serves = |node: &&NodeId| {
            claims.iter().any(|claim| {
                claim.node == *node && (claim.is_current_in(RowState::Running) || returns && claim.holds_child())
            })
        };
        let lasts = |node: &&NodeId| {
            site.view.is_cordoned_for(node, &subject) || self.fitness(site, node, key).failing().is_some()
        };
        if others.iter().all(serves) && !wanted.cordoned.iter().any(lasts) {
            return None;
        }

        let staying = wanted.owners.iter().copied().filter(|node| !wanted.cordoned.contains(node));
        (!others.is_empty()).then(|| staying.chain(others).cloned().collect())
    }
}
