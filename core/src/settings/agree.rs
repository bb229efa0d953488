//! When a node adopts another's settings, and when it writes the next generation.

use alloc::vec::Vec;

use smol_str::SmolStr;

use super::terms::Terms;
use super::{Agreement, Difference, LAST_GENERATION};
use crate::config::{HubConfig, Shared};
use crate::hub::{Delivery, Hub, Step};
use crate::id::NodeId;
use crate::members::peer::Peer;
use crate::message::{Hello, Phase};
use crate::steering::{Hindrance, SteerError};

impl Hub {
    /// Takes in what a hello says of its sender's settings, and adopts them if they outrank this node's.
    ///
    /// # Errors
    /// What differs, if the node that would have to yield cannot.
    pub(crate) fn meet_settings(
        &mut self,
        step: &mut Step<'_>,
        from: &NodeId,
        hello: &Hello,
        delivery: Delivery,
    ) -> Result<(), Vec<Difference>> {
        #[cfg(feature = "sabotage")]
        let hello = &Hello {
            config: if self.is_sabotaged(crate::config::Sabotage::LetIn) { self.settings.all.1 } else { hello.config },
            ..hello.clone()
        };
        let (mut theirs, terms) = self.settings.read(hello);
        let Some(peer) = self.peers.get(from) else { return Ok(()) };
        // A relayed hello may be stale. A direct one overrides any version, which may have been forged.
        if delivery == Delivery::Relayed && peer.terms.as_ref().is_some_and(|known| known.version > terms.version) {
            return peer.mismatch.clone().map_or(Ok(()), Err);
        }
        let had_my_rule = self.has_my_rule(peer);
        // A node with fixed settings has no rank. A joiner that knows no other member follows it.
        let is_new = self.phase == Phase::Joining && self.settings.agreed.reach == 0;
        if terms.is_fixed {
            theirs.reach = u32::from(is_new && hello.phase != Phase::Joining);
        }
        let may_yield = !self.has_fixed_settings() && (theirs.reach > 0 || !terms.is_fixed);
        let yields = may_yield && theirs.outranks(&self.settings.agreed);
        let adopted = yields.then(|| theirs.shared.applied_to(&self.settings.wish, &self.config)).flatten();
        let agreed = &self.settings.agreed.shared;
        let they_yield = !yields && !self.has_fixed_settings() && terms.can_adopt(agreed);
        let agree = theirs.shared == *agreed || adopted.is_some() || they_yield;
        let differences = (!agree).then(|| self.differences(&terms));
        if let Some(peer) = self.peers.get_mut(from) {
            peer.terms = Some(terms);
        }
        if let Some(config) = adopted {
            self.switch(step, theirs, config, Some(&hello.memory));
        }
        if let Some(peer) = self.peers.get(from).filter(|peer| self.has_my_rule(peer) && self.view.has(&peer.member))
            && !had_my_rule
        {
            self.quorum.has_switched(&peer.member, step.now);
        }
        self.note_untold(from);
        differences.map_or(Ok(()), Err)
    }

    /// Whether this node is held to protocol version 2, in which settings never change.
    pub(crate) fn has_fixed_settings(&self) -> bool {
        self.max_protocol() <= 2
    }

    fn differences(&self, terms: &Terms) -> Vec<Difference> {
        let shared = self.settings.agreed.shared.differences(&terms.effective);
        if shared.is_empty() { terms.effective.differences_from(&self.settings.all.0) } else { shared }
    }

    /// Has hellos repeated to a peer until it has seen this node's settings.
    pub(super) fn note_untold(&mut self, node: &NodeId) {
        let (version, agreed) = (self.settings.version, &self.settings.agreed.shared);
        let Some(peer) = self.peers.get_mut(node) else { return };
        let is_untold = |terms: &Terms| terms.effective != *agreed || !terms.is_fixed && terms.seen < version;
        peer.is_untold = peer.terms.as_ref().is_some_and(is_untold);
    }

    /// Whether a peer follows this node's effective settings. No view is complete until all its members do.
    pub(crate) fn has_my_settings(&self, peer: &Peer) -> bool {
        peer.terms.as_ref().is_some_and(|terms| terms.effective == self.settings.agreed.shared)
    }

    /// Whether a peer has this node's partition strategy and lease times. Only then do the two exchange leases and
    /// memories.
    pub(crate) fn has_my_rule(&self, peer: &Peer) -> bool {
        peer.terms.as_ref().is_some_and(|terms| terms.effective.has_rule_of(&self.settings.agreed.shared))
    }

    /// In a complete view: makes the wish of all members effective.
    pub(crate) fn follow_wishes(&mut self, step: &mut Step<'_>) {
        if !self.view.is_complete() {
            return;
        }
        // A node that was refused is not ready. It stays without reach, so that it never outranks the hub that refused it.
        let members = if self.readiness().is_ok() { self.quorum.connected } else { 0 };
        let settings = &mut self.settings;
        settings.agreed.reach = settings.agreed.reach.max(members);
        settings.is_pinning &= !self.work.is_empty();
        if settings.wished != settings.agreed.shared && self.phase == Phase::Ready && self.hindrance().is_none() {
            self.write_generation(step, self.settings.wish.clone(), None);
        }
    }

    /// Why this node's wish cannot take effect now.
    pub(super) fn hindrance(&self) -> Option<Hindrance> {
        let others = self.peers_with(|terms| terms.wished != self.settings.wished);
        if !others.is_empty() {
            return Some(Hindrance::OtherWishes(others));
        }
        // Or a node that is cut off would impose its wish on all others when it is back.
        let lost = self.quorum.memory.lost_members();
        if lost.len() >= self.view.members().len() {
            return Some(Hindrance::MembersLost(lost.into_iter().map(|member| member.node).collect()));
        }
        self.bars(&self.settings.wish)
    }

    /// What keeps this node from making a configuration effective, whoever asks for it.
    fn bars(&self, config: &HubConfig) -> Option<Hindrance> {
        let mut fixed = self.peers_with(|terms| terms.is_fixed);
        fixed.extend(self.has_fixed_settings().then(|| self.me.node.clone()));
        if !fixed.is_empty() {
            Some(Hindrance::OlderRelease(fixed))
        } else if self.quorum.locked {
            Some(Hindrance::Locked)
        } else if Shared::of(config).has_rule_of(&self.settings.agreed.shared) {
            None
        } else {
            self.misfit(&config.partition)
        }
    }

    fn peers_with(&self, have: impl Fn(&Terms) -> bool) -> Vec<NodeId> {
        let peers = self.peers.values().filter(|peer| peer.is_accepted() && peer.terms.as_ref().is_some_and(&have));
        peers.map(|peer| peer.member.node.clone()).collect()
    }

    /// An operator's order: one setting changes on all members, whatever they wish.
    pub(crate) fn order_setting(&mut self, step: &mut Step<'_>, name: &str, value: &str) -> Result<(), SteerError> {
        let config = self.config.with_shared(name, value).map_err(SteerError::BadSetting)?;
        if let Some(hindrance) = self.bars(&config) {
            return Err(SteerError::Hindered(hindrance));
        }
        self.write_generation(step, config, Some(SmolStr::new(name)));
        Ok(())
    }

    fn write_generation(&mut self, step: &mut Step<'_>, config: HubConfig, ordered: Option<SmolStr>) {
        let (generation, reach) = (self.settings.agreed.generation + 1, self.quorum.connected);
        if generation <= LAST_GENERATION {
            self.switch(step, Agreement { generation, reach, ordered, shared: Shared::of(&config) }, config, None);
        }
    }
}
