//! Applies new effective settings to each part of the hub. The change itself ends no instance. Once all members have
//! agreed on the next view, only the children that the new settings place elsewhere move.

use alloc::vec::Vec;

use crate::config::HubConfig;
use crate::coordinator::{Delivery, Hub, Step};
use crate::hook::HookEvent;
use crate::id::NodeId;
use crate::protocol::{Hello, Phase, WireMemory};
use crate::settings::{Difference, SettingsSwitch, SwitchScope};

impl Hub {
    /// Records the settings in a peer's hello, and adopts them if they outrank this node's.
    ///
    /// # Errors
    /// The differences, if the node with the lower rank cannot adopt the other's settings.
    pub(super) fn merge_peer_settings(
        &mut self,
        step: &mut Step<'_>,
        from: &NodeId,
        hello: &Hello,
        delivery: Delivery,
    ) -> Result<(), Vec<Difference>> {
        let (theirs, terms) = self.settings.read_hello(hello, &self.config);
        let Some(peer) = self.peers.get(from) else { return Ok(()) };
        // Ignore a relayed hello that is older than the known one. A direct hello always counts, because the known
        // version may have been forged.
        if delivery == Delivery::Relayed && peer.settings.as_ref().is_some_and(|known| known.is_newer_than(&terms)) {
            return peer.mismatch().cloned().map_or(Ok(()), Err);
        }
        let had_my_rule = self.settings.has_my_quorum_rule(peer);
        // An operator's new order to change a setting overrides the configured values of all current members, even
        // values that the ordering node did not know. `obeys` is whether this node is such a member.
        let obeys = self.phase != Phase::Joining && self.view.has(&peer.member);
        self.settings.note_peer_settings(&mut self.peers, &self.quorum, from, terms.clone());
        // Pass an empty `WireMemory`, so that the quorum's memory keeps its epoch. A new epoch would reset the memory
        // of a cluster that this node meets later.
        self.switch_settings(step, self.settings.count_votes(topology!(self)), Some(&WireMemory::default()));

        let (switch, differences) =
            self.settings.negotiate(&self.config, topology!(self), hello, theirs, &terms, obeys);
        self.switch_settings(step, switch, Some(&hello.memory));
        if let Some(peer) =
            self.peers.get(from).filter(|peer| self.settings.has_my_quorum_rule(peer) && self.view.has(&peer.member))
            && !had_my_rule
        {
            self.quorum.note_member_switched(&peer.member, step.now);
        }
        self.peers.get_mut(from).into_iter().for_each(|peer| self.settings.check_behind(peer));
        differences.map_or(Ok(()), Err)
    }

    /// Makes new settings effective, if there are any. `theirs` is the sending peer's record of the cluster's size and
    /// members, or `None` if this node wrote the settings itself.
    pub(super) fn switch_settings(
        &mut self,
        step: &mut Step<'_>,
        switch: Option<SettingsSwitch>,
        theirs: Option<&WireMemory>,
    ) {
        let Some(SettingsSwitch { agreed, config, pins_fallbacks }) = switch else { return };
        if pins_fallbacks {
            self.pin_fallbacks(step, &config);
        }
        let Some(switched) = self.settings.switch(agreed, &config) else { return };
        self.peers.values_mut().for_each(|peer| self.settings.check_behind(peer));
        self.peers.schedule_hellos(step.now);
        if switched != SwitchScope::HelloOnly {
            self.apply_settings(step, config, switched, theirs);
        }
        if self.settings.have_changed() {
            self.persist(step);
        }
    }

    fn apply_settings(
        &mut self,
        step: &mut Step<'_>,
        config: HubConfig,
        switched: SwitchScope,
        theirs: Option<&WireMemory>,
    ) {
        let before = core::mem::replace(&mut self.config, config);
        if switched == SwitchScope::QuorumRule {
            self.quorum.switch_rule(step.now, topology!(self), &self.config, theirs);
        }
        self.view.switch(&self.config);
        self.placement.update_load_sampling(&self.config, step.now);
        if self.config.synchronization.passes_on() && !before.synchronization.passes_on() {
            self.begin_gossip(step);
        }
        if site!(self).is_autonomous() {
            self.work.reconcile_all();
        }
        let fields = self.settings.effective().changes_since(&before);
        step.hook(HookEvent::SettingsChanged { fields });
        // Force a new view on all members. Each member announces that view only after all its actions under the old
        // settings.
        self.attributes.version += 1;
        self.outbox.set_attributes(self.attributes.clone());
        self.refresh_view(step);
    }

    /// Prepares a switch to the guided distribution, under which no other node stands in for an absent pinned node.
    /// Each child for which this node stands in is pinned to its current nodes. The pins must be sent before this node
    /// confirms the next view, so that every deciding member has them in time. The scan is therefore not spread over
    /// several steps.
    fn pin_fallbacks(&mut self, step: &mut Step<'_>, next: &HubConfig) {
        for (key, nodes) in self.placement.pins_before_switch(site!(self), next) {
            self.pin_child(step, &key, nodes);
        }
    }
}
