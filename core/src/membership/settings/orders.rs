//! Orders: changes of settings by an operator. An order overrides the configuration that the nodes had when it was
//! given.
//!
//! An order names a setting and the configured values that it replaces; the ordered value is the setting's effective
//! value. A node that is configured with a replaced value wishes for the effective value instead, also after a restart.
//! A node with any other configured value wishes for that value as usual. An order ends when its setting changes, when
//! an operator withdraws it, or when all members are configured with its value.
//!
//! A release that had other defaults saved `cold` for a node without any flag, and the same node is configured with
//! `cold:handover` here. Its order must still hold. So a replaced value also stands for what a user gets by writing it,
//! unless the order has it spelled out too, which says that the node had turned the option off on purpose.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::Agreement;
use crate::config::stored::{read_as_written, spell_out_stored};
use crate::config::{HubConfig, SharedValues};
use crate::util::small_map::SmallMap;

/// The maximum number of configured values that one operator's order replaces. It limits the memory that hostile input
/// can use.
const MAX_REPLACED_VALUES: usize = 16;

/// For each setting that an operator has overridden, the configured values that the override replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct OperatorOrders(SmallMap<SmolStr, BTreeSet<SmolStr>>);

impl OperatorOrders {
    pub(super) fn names(&self) -> impl Iterator<Item = &SmolStr> {
        self.0.keys()
    }

    /// Lists the orders as pairs of a setting's name and a configured value that its order replaces.
    pub(super) fn to_list(&self) -> Vec<(SmolStr, SmolStr)> {
        self.0
            .iter()
            .flat_map(|(name, values)| values.iter().map(|value| (name.clone(), value.clone())))
            .collect()
    }

    /// Ends the order for a setting. Returns whether there was one.
    pub(super) fn remove(&mut self, name: &str) -> bool {
        self.0.remove(name).is_some()
    }
}

impl Agreement {
    /// Records an order for the setting `name`: its effective value overrides the configured value `configured`.
    pub(super) fn add_order(&mut self, name: &str, configured: &SmolStr) {
        if self.shared.get(name).is_none_or(|effective| effective == configured) {
            return;
        }

        let replaced = self.orders.0.entry(name.into()).or_default();
        replaced.insert(configured.clone());

        // Over the limit, drop the last value in sort order. All members drop the same value, so they converge.
        if replaced.len() > MAX_REPLACED_VALUES {
            replaced.pop_last();
        }
    }

    /// Like [`Agreement::add_order`], for an order that begins here, so that it replaces only this exact value.
    pub(super) fn begin_order(&mut self, name: &str, configured: &SmolStr) {
        if self.shared.get(name) != Some(configured) {
            self.add_order(name, configured);
            self.add_order(name, &spell_out_stored(configured));
        }
    }

    /// Adds the orders of `other` for the settings that have the same value in both agreements.
    pub(super) fn inherit_orders(&mut self, other: &Self) {
        for (name, configured) in other.orders.to_list() {
            if self.shared.get(&name) == other.shared.get(&name) {
                self.add_order(&name, &configured);
            }
        }
    }

    /// Applies the operators' orders to a node's configuration. `None` if an ordered value conflicts with the node's
    /// other settings.
    pub(super) fn with_orders_applied(&self, configured: &HubConfig) -> Option<HubConfig> {
        let replaces = |(name, _): &&(SmolStr, SmolStr)| {
            let replaced = self.orders.0.get(name);
            replaced.is_some_and(|replaced| configured.value_of(name).is_some_and(|value| covers(replaced, &value)))
        };
        configured.with_values(self.shared.fields().iter().filter(replaces))
    }
}

/// Whether an order that has replaced these values overrides the value `configured`.
fn covers(replaced: &BTreeSet<SmolStr>, configured: &SmolStr) -> bool {
    let is_from_same_flags = |value: &SmolStr| {
        !replaced.contains(&spell_out_stored(value)) && read_as_written(value).as_ref() == Some(configured)
    };
    replaced.contains(configured) || replaced.iter().any(is_from_same_flags)
}

/// The effective settings on a node's disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct SavedSettings {
    pub(super) generation: u64,
    shared: Vec<(SmolStr, SmolStr)>,
    orders: Vec<(SmolStr, SmolStr)>,
}

impl SavedSettings {
    pub(super) fn of(agreed: &Agreement) -> Self {
        Self {
            generation: agreed.generation,
            shared: agreed.shared.fields().to_vec(),
            orders: agreed.orders.to_list(),
        }
    }

    pub(super) fn to_agreement(&self) -> Agreement {
        let shared = SharedValues::from_fields(self.shared.iter().cloned()).unwrap_or_default();
        let mut agreed = Agreement::new(self.generation, shared);
        for (name, configured) in &self.orders {
            agreed.add_order(name, configured);
        }
        agreed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::HubId;

    fn config(name: &str, value: &str) -> HubConfig {
        let mut config = HubConfig::new(HubId::new("h").unwrap());
        config.set(name, value).unwrap();
        config
    }

    #[test]
    fn an_order_from_a_release_with_other_defaults_holds_for_the_same_flags() {
        for (name, flag, value) in [("migration", "cold", "hot"), ("partition", "static:2", "majority:3")] {
            let ordered = config(name, value);
            let mut agreed = Agreement::new(1, SharedValues::of(&ordered));
            agreed.add_order(name, &flag.into());
            assert_eq!(agreed.with_orders_applied(&config(name, flag)), Some(ordered));
        }
    }

    #[test]
    fn an_order_does_not_hold_for_a_node_that_has_turned_handover_on_since() {
        let ordered = config("migration", "hot");
        let mut agreed = Agreement::new(1, SharedValues::of(&ordered));
        agreed.begin_order("migration", &"cold".into());

        let changed = config("migration", "cold");
        assert_eq!(agreed.with_orders_applied(&config("migration", "cold:handover=false")), Some(ordered));
        assert_eq!(agreed.with_orders_applied(&changed), Some(changed));
    }
}
