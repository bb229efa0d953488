//! A change of the effective settings.

use crate::config::stored::shorten_all;
use crate::config::{HubConfig, SharedValues};
use crate::membership::settings::{Agreement, Settings};

/// Settings that this node has decided to make effective.
pub(crate) struct SettingsSwitch {
    pub(crate) agreed: Agreement,
    /// This node's configuration under them.
    pub(crate) config: HubConfig,
    /// Whether this node first pins the children for whose absent owners it stands in.
    pub(crate) pins_fallbacks: bool,
}

impl SettingsSwitch {
    pub(super) fn new(agreed: Agreement, config: &HubConfig) -> Self {
        Self { agreed, config: config.clone(), pins_fallbacks: false }
    }
}

/// How far a switch reaches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SwitchScope {
    /// Only the generation, the wish or the orders, which hellos carry.
    HelloOnly,
    /// Also some effective values.
    Values,
    /// Also the partition strategy or the times of leases.
    QuorumRule,
}

impl Settings {
    /// Makes `agreed` effective, with `config` as this node's configuration. `None` if peers need not learn of it.
    pub(crate) fn switch(&mut self, agreed: Agreement, config: &HubConfig) -> Option<SwitchScope> {
        let before = core::mem::replace(&mut self.agreed, agreed);
        invariant!(self.agreed.generation >= before.generation, "[generation] the settings go back a generation");

        let wish_changed = self.apply_orders(config);
        let Agreement { generation, shared, orders, .. } = &self.agreed;
        if !(*generation > before.generation || *shared != before.shared || wish_changed || *orders != before.orders) {
            return None;
        }

        self.version += 1;
        if *shared == before.shared {
            return Some(SwitchScope::HelloOnly);
        }

        self.effective_fields = shorten_all(config.fields());
        self.effective_digest = config.digest();
        Some(if shared.has_same_quorum_rule(&before.shared) {
            SwitchScope::Values
        } else {
            SwitchScope::QuorumRule
        })
    }

    pub(crate) fn effective(&self) -> &SharedValues {
        &self.agreed.shared
    }

    /// Whether the settings are more than some node's configuration, and so must be saved.
    pub(crate) fn have_changed(&self) -> bool {
        self.agreed.generation > 0
    }
}
