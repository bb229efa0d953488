//! Applies new effective settings to each part of the hub. The change itself ends no instance. Once all members have
//! agreed on the next view, only the children that the new settings place elsewhere move.

use alloc::vec::Vec;

use super::Agreement;
use crate::config::HubConfig;
use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::id::NodeId;
use crate::protocol::WireMemory;

impl Hub {
    /// Makes `agreed` effective, with `config` as this node's configuration. `theirs` is the sending peer's record of
    /// the cluster's size and members, or `None` if this node wrote the agreement itself.
    pub(super) fn switch(
        &mut self,
        step: &mut Step<'_>,
        agreed: Agreement,
        config: HubConfig,
        theirs: Option<&WireMemory>,
    ) {
        let before = core::mem::replace(&mut self.settings.agreed, agreed);
        let wish_changed = self.settings.follow_orders(&config);
        let agreed = &self.settings.agreed;
        let is_next = agreed.generation > before.generation;
        let (differs, same_rule) = (agreed.shared != before.shared, agreed.shared.has_rule_of(&before.shared));
        if !(is_next || differs || wish_changed || agreed.orders != before.orders) {
            return;
        }
        self.announce_settings(step);
        if differs {
            self.apply_settings(step, config, same_rule, theirs);
        }
        if self.settings.agreed.generation > 0 {
            self.persist(step);
        }
    }

    fn apply_settings(&mut self, step: &mut Step<'_>, config: HubConfig, same_rule: bool, theirs: Option<&WireMemory>) {
        let before = core::mem::replace(&mut self.config, config);
        self.settings.all = (self.config.fields(), self.config.digest());
        if !same_rule {
            self.quorum.switch_rule(step.now, topology!(self), &self.config, theirs);
        }
        self.view.switch(&self.config);
        self.placement.switch(&self.config, step.now);
        if self.config.synchronization.passes_on() && !before.synchronization.passes_on() {
            self.begin_gossip(step);
        }
        if self.acts_alone() {
            self.work.reconcile_all();
        }
        let fields = self.settings.agreed.shared.changes_since(&before);
        step.hook(HookEvent::SettingsChanged { fields });
        // Force a new view on all members. Each member announces that view only after all its actions under the old
        // settings.
        self.attributes.version += 1;
        self.outbox.attributes(self.attributes.clone());
        self.refresh_view(step);
    }

    /// Raises the version of the settings, and schedules a hello to every peer for the next tick.
    fn announce_settings(&mut self, step: &Step<'_>) {
        self.settings.version += 1;
        for node in self.peers.keys().cloned().collect::<Vec<NodeId>>() {
            self.update_needs_settings(&node);
        }
        self.peers.greet_all(step.now);
    }
}
