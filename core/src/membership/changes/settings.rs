//! Agrees on the shared settings, and carries a switch to the peers, the quorum and the view.
//!
//! A switch passes through the hub first, because some children must be pinned under the old settings.

use alloc::vec::Vec;

use crate::api::status::Difference;
use crate::config::HubConfig;
use crate::hook::HookEvent;
use crate::id::NodeId;
use crate::membership::settings::peer_settings::PeerSettings;
use crate::membership::settings::{Agreement, SettingsSwitch, SwitchScope};
use crate::membership::{Membership, Update};
use crate::step::{Delivery, Step};
use crate::time::Time;
use crate::wire::protocol::{Hello, Phase, WireMemory};

/// The settings in a peer's hello, between the steps that merge them.
pub(crate) struct SettingsOffer {
    agreement: Agreement,
    settings: PeerSettings,
    /// Whether this node was a member with the peer. An operator's new order then overrides this node's configured
    /// value, even one that the ordering node did not know.
    accepts_orders: bool,
}

impl Membership {
    /// Records the settings in a peer's hello. `None` if the hello is outdated.
    pub(crate) fn record_settings(
        &mut self,
        from: &NodeId,
        hello: &Hello,
        delivery: Delivery,
    ) -> Option<SettingsOffer> {
        let (agreement, settings) = self.settings.read_hello(hello, &self.config);
        let peer = self.topology.peers.get_mut(from)?;
        // A direct hello always counts, because the known version may have been forged.
        if delivery == Delivery::Relayed && peer.settings.as_ref().is_some_and(|known| known.is_newer_than(&settings)) {
            return None;
        }

        let obeys = self.topology.phase != Phase::Joining && self.topology.view.has_member(&peer.member);
        peer.settings = Some(settings.clone());
        Some(SettingsOffer { agreement, settings, accepts_orders: obeys })
    }

    /// The switch to a peer's settings, if they outrank this node's, and the differences that keep the two apart.
    pub(crate) fn negotiate_settings(
        &self,
        hello: &Hello,
        offer: SettingsOffer,
    ) -> (Option<SettingsSwitch>, Option<Vec<Difference>>) {
        self.settings
            .negotiate(&self.config, hello, offer.agreement, &offer.settings, offer.accepts_orders)
    }

    pub(crate) fn shares_quorum_rule(&self, node: &NodeId) -> bool {
        self.topology
            .peers
            .get(node)
            .is_some_and(|peer| self.settings.has_my_quorum_rule(peer))
    }

    /// Records whether a peer has caught up with this node's settings. `shared_rule` is whether the two had the same
    /// quorum rule before the peer's hello.
    pub(crate) fn review_peer_settings(&mut self, now: Time, node: &NodeId, shared_rule: bool) {
        let Some(peer) = self.topology.peers.get_mut(node) else { return };
        if !shared_rule && self.settings.has_my_quorum_rule(peer) && self.topology.view.has_member(&peer.member) {
            self.quorum.note_member_switched(&peer.member, now);
        }
        self.settings.update_peer_behind(peer);
    }

    /// The switch that the members' wishes call for. Only a complete view shows all wishes.
    pub(crate) fn follow_wishes(&mut self) -> Option<SettingsSwitch> {
        if !self.topology.view.is_complete() {
            return None;
        }
        let is_ready = self.presence.readiness(&self.config, &self.topology, &self.quorum).is_ok();
        self.settings
            .follow_wishes(&self.config, &self.topology, &self.quorum, is_ready)
    }

    /// Makes new settings effective. If a value has changed, returns the former configuration, which the caller passes
    /// to [`Self::announce_settings`].
    pub(crate) fn adopt_settings(
        &mut self,
        step: &mut Step<'_>,
        switch: SettingsSwitch,
        theirs: Option<&WireMemory>,
    ) -> Option<HubConfig> {
        let scope = self.settings.switch(switch.agreed, &switch.config)?;
        for peer in self.topology.peers.values_mut() {
            self.settings.update_peer_behind(peer);
        }
        self.topology.peers.schedule_hellos(step.now);

        if scope == SwitchScope::HelloOnly {
            self.save_settings(step);
            return None;
        }

        let before = core::mem::replace(&mut self.config, switch.config);
        if scope == SwitchScope::QuorumRule {
            self.quorum.switch_rule(step.now, &self.topology, &self.config, theirs);
        }
        self.topology.view.switch_strategies(&self.config);
        Some(before)
    }

    /// Forces a new view on all members. Each member marks that view only after all its acts under the old settings.
    pub(crate) fn announce_settings(&mut self, update: &mut Update<'_, '_>, before: &HubConfig) {
        update
            .step
            .emit_hook(HookEvent::SettingsChanged { fields: self.settings.effective().changes_since(before) });
        self.topology.attributes.version += 1;
        update.outbox.set_attributes(self.topology.attributes.clone());
        self.refresh_view(update);
        self.save_settings(update.step);
    }

    fn save_settings(&mut self, step: &mut Step<'_>) {
        if self.settings.have_changed() {
            self.persist(step);
        }
    }
}
