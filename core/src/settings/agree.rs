//! Decides when a node adopts another node's settings, and when it writes a new generation (numbered revision) of them.

use alloc::vec::Vec;

use super::command::ORDERS_SINCE;
use super::terms::Terms;
use super::{Agreement, Difference, Settings};
use crate::config::{HubConfig, Shared};
use crate::hub::{Delivery, Hub, Step};
use crate::id::NodeId;
use crate::peers::peer::Peer;
use crate::protocol::{Hello, Phase, WireMemory};
use crate::steering::Hindrance;

impl Hub {
    /// Records the settings in a peer's hello, and adopts them if they outrank this node's.
    ///
    /// # Errors
    /// The differences, if the node with the lower rank cannot adopt the other's settings.
    pub(crate) fn meet_settings(
        &mut self,
        step: &mut Step<'_>,
        from: &NodeId,
        hello: &Hello,
        delivery: Delivery,
    ) -> Result<(), Vec<Difference>> {
        let hello =
            if sabotaged!(self, LetIn) { &Hello { config: self.settings.all.1, ..hello.clone() } } else { hello };
        let (mut theirs, terms) = self.settings.read(hello);
        let Some(peer) = self.peers.get(from) else { return Ok(()) };
        // Ignore a relayed hello that is older than the known one. A direct hello always counts, because the known
        // version may have been forged.
        if delivery == Delivery::Relayed && peer.terms.as_ref().is_some_and(|known| known.version > terms.version) {
            return peer.mismatch().cloned().map_or(Ok(()), Err);
        }
        let had_my_rule = self.has_my_rule(peer);
        // An operator's new order to change a setting overrides the configured values of all current members, even
        // values that the ordering node did not know. `obeys` is whether this node is such a member.
        let obeys = self.phase != Phase::Joining && self.view.has(&peer.member);
        self.note_terms(from, terms.clone());
        self.count_votes(step);

        // A peer that cannot change its settings (protocol version 2) sends no rank. Give it a rank that wins only if
        // the peer has finished joining, while this node is joining and knows no other member's settings.
        if terms.is_fixed {
            let is_new = self.phase == Phase::Joining && self.settings.agreed.reach == 0;
            theirs.reach = u32::from(is_new && hello.phase != Phase::Joining);
        }
        let may_yield = !self.has_fixed_settings() && (theirs.reach > 0 || !terms.is_fixed);
        let yields = may_yield && theirs.outranks(&self.settings.agreed);
        let adopted = yields.then(|| theirs.shared.applied_to(&self.settings.configured, &self.config)).flatten();
        let agreed = &self.settings.agreed.shared;
        let they_yield = !yields && !self.has_fixed_settings() && terms.can_adopt(agreed);
        let agree = theirs.shared == *agreed || adopted.is_some() || they_yield;
        let differences = (!agree).then(|| self.differences(&terms));

        // This node keeps the operators' orders that it knows in two cases: the peer has the same generation of
        // settings, but may know different orders; or the peer runs an older release, which drops all orders.
        let is_same = theirs.generation == self.settings.agreed.generation;
        if let Some(config) = adopted {
            let is_next = theirs.generation > self.settings.agreed.generation;
            if is_same || hello.terms.protocol.is_none_or(|version| version < ORDERS_SINCE) {
                theirs.inherit(&self.settings.agreed);
            }
            if let Some(name) = theirs.ordered.clone().filter(|_| obeys && is_next)
                && let Some(configured) = self.settings.configured.value_of(&name)
            {
                theirs.replace(&name, &configured);
            }
            // Skip the pinning if the peer is a ready member outside the view: it was partitioned from this node. This
            // node then stands in for owners that are still running, and must not pin their children to itself.
            if is_next && (obeys || hello.phase == Phase::Joining) {
                self.pin_fallbacks(step, &config);
            }
            self.switch(step, theirs, config, Some(&hello.memory));
        } else if is_same && !self.has_fixed_settings() {
            let mut merged = self.settings.agreed.clone();
            merged.inherit(&theirs);
            if merged != self.settings.agreed {
                self.switch(step, merged, self.config.clone(), None);
            }
        }
        if let Some(peer) = self.peers.get(from).filter(|peer| self.has_my_rule(peer) && self.view.has(&peer.member))
            && !had_my_rule
        {
            self.quorum.has_switched(&peer.member, step.now);
        }
        self.update_needs_settings(from);
        differences.map_or(Ok(()), Err)
    }

    fn note_terms(&mut self, node: &NodeId, terms: Terms) {
        let (peers, lost) = (&self.peers, self.quorum.lost_members());
        let is_known = |name: &NodeId| peers.contains_key(name) || lost.iter().any(|member| member.node == *name);
        self.settings.fixed.retain(|name| name != node && is_known(name));
        self.settings.fixed.extend(terms.is_fixed.then(|| node.clone()));
        if let Some(peer) = self.peers.get_mut(node) {
            peer.terms = Some(terms);
        }
    }

    /// Until any member has been ready, proposes this node's wish (its configured settings) if more nodes wish for
    /// those settings than for the present ones.
    fn count_votes(&mut self, step: &mut Step<'_>) {
        let Settings { agreed, wished, .. } = &self.settings;
        let wishes = || self.peers.values().filter_map(|peer| Some(&peer.terms.as_ref()?.wished));
        let is_contested = *wished != agreed.shared || wishes().any(|wish| wish != wished);
        if (agreed.generation, agreed.reach) != (0, 0) || !is_contested || self.has_fixed_settings() {
            return;
        }
        let votes = u32::try_from(wishes().filter(|wish| *wish == wished).count()).unwrap_or(u32::MAX);
        let mut proposal = Agreement { votes, ..Agreement::new(0, wished.clone()) };
        proposal.inherit(agreed);
        if proposal.outranks(agreed) {
            // Pass an empty `WireMemory`, so that the quorum's memory (its record of the cluster's size and names)
            // keeps its epoch. A new epoch would reset the memory of a cluster that this node meets later.
            self.switch(step, proposal, self.settings.wish.clone(), Some(&WireMemory::default()));
        }
    }

    /// Whether this node is limited to protocol version 2, in which settings never change.
    pub(crate) fn has_fixed_settings(&self) -> bool {
        self.max_protocol() <= 2
    }

    fn differences(&self, terms: &Terms) -> Vec<Difference> {
        let shared = self.settings.agreed.shared.differences(&terms.effective);
        if shared.is_empty() { terms.effective.differences_from(&self.settings.all.0) } else { shared }
    }

    /// Updates whether `node` has yet to see this node's settings. Hellos to it are repeated until it has.
    pub(super) fn update_needs_settings(&mut self, node: &NodeId) {
        let (version, agreed) = (self.settings.version, &self.settings.agreed.shared);
        let Some(peer) = self.peers.get_mut(node) else { return };
        let needs_settings = |terms: &Terms| terms.effective != *agreed || !terms.is_fixed && terms.seen < version;
        peer.needs_settings = peer.terms.as_ref().is_some_and(needs_settings);
    }

    /// Whether a peer follows this node's effective settings. No view is complete (agreed by all its members) until
    /// every member does.
    pub(crate) fn has_my_settings(&self, peer: &Peer) -> bool {
        peer.terms.as_ref().is_some_and(|terms| terms.effective == self.settings.agreed.shared)
    }

    /// Whether a peer has this node's partition strategy and lease times. Only then do the two exchange leases and
    /// their records of the cluster's size and members.
    pub(crate) fn has_my_rule(&self, peer: &Peer) -> bool {
        peer.terms.as_ref().is_some_and(|terms| terms.effective.has_rule_of(&self.settings.agreed.shared))
    }

    /// Makes new settings effective once all members have agreed on the view, and all wish for (are configured with)
    /// those settings.
    pub(crate) fn follow_wishes(&mut self, step: &mut Step<'_>) {
        if !self.view.is_complete() {
            return;
        }
        // A rejected node is not ready. Its `reach` (the member count that ranks its settings) stays 0, so that it
        // never outranks the hub that rejected it.
        let members = if self.presence.readiness(&self.config, topology!(self), &self.quorum).is_ok() {
            self.quorum.connected()
        } else {
            0
        };
        let settings = &mut self.settings;
        settings.agreed.reach = settings.agreed.reach.max(members);
        if self.phase != Phase::Ready {
            return;
        }
        if settings.wished == settings.agreed.shared {
            self.renew_generation(step);
        } else if self.hindrance().is_none() {
            self.write_generation(step, self.next_generation(&self.settings.wish), self.settings.wish.clone());
        }
    }

    /// The reason, if any, why this node's wish (the settings that it is configured with) cannot take effect now.
    pub(super) fn hindrance(&self) -> Option<Hindrance> {
        let others = self.peers_with(|terms| terms.wished != self.settings.wished);
        if !others.is_empty() {
            return Some(Hindrance::OtherWishes(others));
        }
        // A node that is cut off must not impose its settings on the majority. Nor may members make a change while a
        // node that cannot change its settings is lost, since that node could not follow.
        let lost: Vec<NodeId> = self.quorum.lost_members().into_iter().map(|member| member.node).collect();
        if lost.len() >= self.view.members().len() || lost.iter().any(|node| self.settings.fixed.contains(node)) {
            return Some(Hindrance::MembersLost(lost));
        }
        // In a rolling restart, the running nodes first agree on the new configuration while the last node is down. So
        // a switch to `Guided` waits for that node to return.
        let owning = self.view.members().values().filter(|seat| seat.owns()).count();
        let away = self.settings.agreed.reach.saturating_sub(u32::try_from(owning).unwrap_or(u32::MAX));
        if away > 0 && self.becomes_guided(&self.settings.wish) {
            return Some(Hindrance::NodesAway(away));
        }
        self.switch_hindrance(&self.settings.wish)
    }

    /// The reason why this node cannot switch to `config`, if there is one.
    pub(super) fn switch_hindrance(&self, config: &HubConfig) -> Option<Hindrance> {
        let mut fixed = self.peers_with(|terms| terms.is_fixed);
        fixed.extend(self.has_fixed_settings().then(|| self.me.node.clone()));
        if !fixed.is_empty() {
            Some(Hindrance::OlderRelease(fixed))
        } else if self.quorum.is_locked() {
            Some(Hindrance::Locked)
        } else if Shared::of(config).has_rule_of(&self.settings.agreed.shared) {
            None
        } else {
            self.quorum.misfit(topology!(self), &config.partition)
        }
    }

    pub(super) fn peers_with(&self, have: impl Fn(&Terms) -> bool) -> Vec<NodeId> {
        let peers = self.peers.values().filter(|peer| peer.is_accepted() && peer.terms.as_ref().is_some_and(&have));
        peers.map(|peer| peer.member.node.clone()).collect()
    }

    /// Builds the next generation of the settings, with the values of `config`. It keeps the operators' orders for the
    /// values that do not change.
    pub(super) fn next_generation(&self, config: &HubConfig) -> Agreement {
        let last = self.settings.agreed.generation.max(self.settings.restored_generation());
        let mut next = Agreement::new(last.saturating_add(1), Shared::of(config));
        next.reach = self.quorum.connected();
        next.inherit(&self.settings.agreed);
        next
    }

    pub(super) fn write_generation(&mut self, step: &mut Step<'_>, next: Agreement, config: HubConfig) {
        if next.generation > self.settings.agreed.generation {
            let config = next.shared.applied_to(&self.settings.configured, &config).unwrap_or(config);
            self.pin_fallbacks(step, &config);
            self.switch(step, next, config, None);
        }
    }
}
