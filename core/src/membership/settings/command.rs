//! Handles operators' commands that give and withdraw orders (overrides of a configured setting), and removes orders
//! that no member needs.

use alloc::vec::Vec;
use core::time::Duration;

use smol_str::SmolStr;

use super::agree::peers_with;
use super::{Settings, SettingsSwitch};
use crate::config::{ConfigError, HubConfig, SharedValues};
use crate::membership::peers::{Peers, Topology};
use crate::quorum::Quorum;
use crate::steering::SteerError;

/// The shortest lease that an operator may set. A lease that expires within one round trip locks the hub, and a locked
/// hub rejects further changes of settings.
const MIN_LEASE: Duration = Duration::from_millis(500);

impl Settings {
    /// Applies an operator's order to change one setting on all members, regardless of their configuration.
    pub(crate) fn order_setting(
        &self,
        current: &HubConfig,
        topology: &Topology,
        quorum: &Quorum,
        name: &str,
        value: &str,
    ) -> Result<Option<SettingsSwitch>, SteerError> {
        let config = current.with_shared(name, value).map_err(SteerError::BadSetting)?;
        if name == "lease" && config.lease < MIN_LEASE {
            let problem = "a lease that runs out within a round trip locks the hub for good: name 500ms or more";
            return Err(SteerError::BadSetting(ConfigError::new("lease", value, problem)));
        }
        if let Some(hindrance) = self.switch_hindrance(topology, quorum, &config) {
            return Err(SteerError::Hindered(hindrance));
        }

        // Skip an order that changes nothing: it would raise the generation, and so make this node's settings outrank
        // those of others.
        if self.is_unanimous(&topology.peers, name, &SharedValues::of(&config)) {
            return Ok(None);
        }

        let mut next = self.next_generation(quorum, &config);
        next.ordered_setting = Some(name.into());
        for configured in &self.configured_values(&topology.peers, name) {
            next.begin_order(name, configured);
        }

        Ok(self.write_generation(next, config))
    }

    /// Whether the setting `name` has its `wanted` value already, and this node and its peers all wish for that value.
    fn is_unanimous(&self, peers: &Peers, name: &str, wanted: &SharedValues) -> bool {
        let differs = |shared: &SharedValues| shared.get(name) != wanted.get(name);
        if differs(&self.agreed.shared) || differs(&self.wished_shared) {
            return false;
        }

        peers_with(peers, |terms| differs(&terms.wished)).is_empty()
    }

    /// Withdraws the operator's order for a setting, so that the members ask for their configured values again.
    pub(crate) fn withdraw_order(
        &self,
        current: &HubConfig,
        topology: &Topology,
        quorum: &Quorum,
        name: &str,
    ) -> Result<Option<SettingsSwitch>, SteerError> {
        let field = HubConfig::SETTINGS.iter().find(|known| **known == name).unwrap_or(&"hub");
        let refuse = |problem| Err(SteerError::BadSetting(ConfigError::new(field, name, problem)));
        if self.agreed.shared.get(name).is_none() {
            return refuse("this is not a shared setting of the hub: name one of the effective settings");
        }

        let mut next = self.next_generation(quorum, current);
        if !next.orders.remove(name) {
            return Ok(None);
        }

        if next.with_orders_applied(&self.configured).is_none() {
            return refuse("its configured value conflicts with another ordered setting: withdraw that order first");
        }
        if let Some(hindrance) = self.switch_hindrance(topology, quorum, current) {
            return Err(SteerError::Hindered(hindrance));
        }

        Ok(self.write_generation(next, current.clone()))
    }

    /// Writes a new generation of the settings with unchanged values, in two cases. One is an operator's order that is
    /// no longer needed, and would override a later return to the old configuration. The other is a later generation on
    /// this node's disk: a node with such an outdated disk would outrank the hub.
    pub(super) fn renew_generation(
        &self,
        current: &HubConfig,
        topology: &Topology,
        quorum: &Quorum,
    ) -> Option<SettingsSwitch> {
        let is_outdated = self.agreed.generation < self.restored_generation();
        let needless = self.needless_orders(current, topology, quorum);
        let has_reason = is_outdated || !needless.is_empty();
        if !has_reason || self.wish_hindrance(current, topology, quorum).is_some() {
            return None;
        }

        let mut next = self.next_generation(quorum, current);
        if needless.is_empty() {
            // Use the disk's generation, not the one after it: this node may be cut off, and must then yield to the
            // members that have that generation.
            next.generation = self.restored_generation();
        }
        for name in &needless {
            next.orders.remove(name);
        }

        self.write_generation(next, current.clone())
    }

    /// The settings whose orders can end now, because all members are configured with the ordered value.
    fn needless_orders(&self, current: &HubConfig, topology: &Topology, quorum: &Quorum) -> Vec<SmolStr> {
        let mut needless = Vec::new();
        for name in self.agreed.orders.names() {
            let overrides_this_node = self.overridden.iter().any(|(overridden, _)| overridden == name);
            if overrides_this_node {
                continue;
            }

            let ordered = self.agreed.shared.get(name);
            let configured = self.configured_values(&topology.peers, name);
            let is_configured_everywhere = configured.iter().all(|value| Some(value) == ordered);
            if is_configured_everywhere && self.switch_hindrance(topology, quorum, current).is_none() {
                needless.push(name.clone());
            }
        }

        needless
    }

    /// The values of a setting with which this node and its peers are configured.
    fn configured_values(&self, peers: &Peers, name: &str) -> Vec<SmolStr> {
        let peers = peers.accepted();
        let theirs = peers.filter_map(|peer| peer.settings.as_ref()?.configured(name));
        let mine = super::configured_value(&self.overridden, &self.wished_shared, name)
            .cloned()
            .or_else(|| self.configured.value_of(name));
        theirs.cloned().chain(mine).collect()
    }
}
