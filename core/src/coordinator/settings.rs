//! Applies new effective settings to each part of the hub. The change itself ends no instance. Once all members have
//! agreed on the next view, only the children that the new settings place elsewhere move.

use alloc::vec::Vec;

use crate::api::status::Difference;
use crate::config::HubConfig;
use crate::coordinator::Hub;
use crate::id::NodeId;
use crate::membership::peers::peer::Peer;
use crate::membership::settings::SettingsSwitch;
use crate::step::{Delivery, Step};
use crate::wire::protocol::{Hello, WireMemory};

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
        let shared_rule = self.site.shares_quorum_rule(from);
        let Some(offer) = self.site.membership.record_settings(from, hello, delivery) else {
            let differences = self.site.peers.get(from).and_then(Peer::mismatched_settings);
            return differences.cloned().map_or(Ok(()), Err);
        };

        // Pass an empty `WireMemory`, so that the quorum's memory keeps its epoch. A new epoch would reset the memory
        // of a cluster that this node meets later.
        let voted = self.site.settings().count_votes(&self.site);
        self.switch_settings(step, voted, Some(&WireMemory::default()));

        let (switch, differences) = self.site.negotiate_settings(hello, offer);
        self.switch_settings(step, switch, Some(&hello.memory));
        self.site.membership.review_peer_settings(step.now, from, shared_rule);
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
        let Some(switch) = switch else { return };
        if switch.pins_fallbacks {
            self.pin_fallbacks(step, &switch.config);
        }

        let Some(before) = self.site.membership.adopt_settings(step, switch, theirs) else { return };
        self.placement.update_load_sampling(self.site.config(), step.now);
        if self.site.config().synchronization.passes_on() && !before.synchronization.passes_on() {
            self.begin_gossip(step);
        }

        if self.site.is_autonomous() {
            self.work.reconcile_all();
        }
        self.update_membership(step, |membership, update| membership.announce_settings(update, &before));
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
