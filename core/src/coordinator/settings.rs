//! Applies new effective settings to each part of the hub. The change itself ends no instance. Once all members have
//! agreed on the next view, only the children that the new settings place elsewhere move.

use alloc::vec::Vec;

use crate::config::HubConfig;
use crate::coordinator::Hub;
use crate::hook::HookEvent;
use crate::id::NodeId;
use crate::protocol::{Hello, Phase, WireMemory};
use crate::settings::{Difference, SettingsSwitch, SwitchScope};
use crate::step::{Delivery, Step};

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
        let (theirs, terms) = self.site.membership.settings.read_hello(hello, &self.site.membership.config);
        let Some(peer) = self.site.membership.topology.peers.get(from) else { return Ok(()) };
        // Ignore a relayed hello that is older than the known one. A direct hello always counts, because the known
        // version may have been forged.
        if delivery == Delivery::Relayed && peer.settings.as_ref().is_some_and(|known| known.is_newer_than(&terms)) {
            return peer.mismatch().cloned().map_or(Ok(()), Err);
        }
        let had_my_rule = self.site.membership.settings.has_my_quorum_rule(peer);
        // An operator's new order to change a setting overrides the configured values of all current members, even
        // values that the ordering node did not know. `obeys` is whether this node is such a member.
        let obeys = self.site.membership.topology.phase != Phase::Joining
            && self.site.membership.topology.view.has(&peer.member);
        self.site.membership.settings.note_peer_settings(
            &mut self.site.membership.topology.peers,
            &self.site.membership.quorum,
            from,
            terms.clone(),
        );
        // Pass an empty `WireMemory`, so that the quorum's memory keeps its epoch. A new epoch would reset the memory
        // of a cluster that this node meets later.
        self.switch_settings(
            step,
            self.site.membership.settings.count_votes(&self.site.membership.topology),
            Some(&WireMemory::default()),
        );

        let (switch, differences) = self.site.membership.settings.negotiate(
            &self.site.membership.config,
            &self.site.membership.topology,
            hello,
            theirs,
            &terms,
            obeys,
        );
        self.switch_settings(step, switch, Some(&hello.memory));
        if let Some(peer) = self.site.membership.topology.peers.get(from).filter(|peer| {
            self.site.membership.settings.has_my_quorum_rule(peer)
                && self.site.membership.topology.view.has(&peer.member)
        }) && !had_my_rule
        {
            self.site.membership.quorum.note_member_switched(&peer.member, step.now);
        }
        self.site
            .membership
            .topology
            .peers
            .get_mut(from)
            .into_iter()
            .for_each(|peer| self.site.membership.settings.check_behind(peer));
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
        let Some(switched) = self.site.membership.settings.switch(agreed, &config) else { return };
        self.site
            .membership
            .topology
            .peers
            .values_mut()
            .for_each(|peer| self.site.membership.settings.check_behind(peer));
        self.site.membership.topology.peers.schedule_hellos(step.now);
        if switched != SwitchScope::HelloOnly {
            self.apply_settings(step, config, switched, theirs);
        }
        if self.site.membership.settings.have_changed() {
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
        let before = core::mem::replace(&mut self.site.membership.config, config);
        if switched == SwitchScope::QuorumRule {
            self.site.membership.quorum.switch_rule(
                step.now,
                &self.site.membership.topology,
                &self.site.membership.config,
                theirs,
            );
        }
        self.site.membership.topology.view.switch(&self.site.membership.config);
        self.placement.update_load_sampling(&self.site.membership.config, step.now);
        if self.site.membership.config.synchronization.passes_on() && !before.synchronization.passes_on() {
            self.begin_gossip(step);
        }
        if self.site.is_autonomous() {
            self.work.reconcile_all();
        }
        let fields = self.site.membership.settings.effective().changes_since(&before);
        step.hook(HookEvent::SettingsChanged { fields });
        // Force a new view on all members. Each member announces that view only after all its actions under the old
        // settings.
        self.site.membership.topology.attributes.version += 1;
        self.outbox.set_attributes(self.site.membership.topology.attributes.clone());
        self.refresh_view(step);
    }

    /// Prepares a switch to the guided distribution, under which no other node stands in for an absent pinned node.
    /// Each child for which this node stands in is pinned to its current nodes. The pins must be sent before this node
    /// confirms the next view, so that every deciding member has them in time. The scan is therefore not spread over
    /// several steps.
    fn pin_fallbacks(&mut self, step: &mut Step<'_>, next: &HubConfig) {
        for (key, nodes) in self.placement.pins_before_switch(&self.site, next) {
            self.pin_child(step, &key, nodes);
        }
    }
}
