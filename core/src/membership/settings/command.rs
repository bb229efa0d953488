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
        let wanted = SharedValues::of(&config);
        let differs = |shared: &SharedValues| shared.get(name) != wanted.get(name);
        let Settings { agreed, wished_shared: wished, .. } = self;
        if differs(&agreed.shared)
            || differs(wished)
            || !peers_with(&topology.peers, |terms| differs(&terms.wished)).is_empty()
        {
            let mut next = self.next_generation(quorum, &config);
            next.ordered_setting = Some(name.into());
            for configured in &self.configured_values(&topology.peers, name) {
                next.begin_order(name, configured);
            }
            return Ok(self.write_generation(next, config));
        }

        Ok(None)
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
        let Settings { agreed, overridden, .. } = self;
        let is_outdated = agreed.generation < self.restored_generation();
        if !is_outdated && agreed.orders.names().next().is_none() {
            return None;
        }

        let is_needless = |name: &&SmolStr| {
            overridden.iter().all(|(other, _)| other != *name)
                && self
                    .configured_values(&topology.peers, name)
                    .iter()
                    .all(|value| Some(value) == agreed.shared.get(name))
                && self.switch_hindrance(topology, quorum, current).is_none()
        };

        let needless: Vec<SmolStr> = agreed.orders.names().filter(is_needless).cloned().collect();
        if (is_outdated || !needless.is_empty()) && self.wish_hindrance(current, topology, quorum).is_none() {
            let mut next = self.next_generation(quorum, current);
            if needless.is_empty() {
                // Use the disk's generation, not the one after it: this node may be cut off, and must then yield to the
                // members that have that generation.
                next.generation = self.restored_generation();
            }

            for name in &needless {
                next.orders.remove(name);
            }
            return self.write_generation(next, current.clone());
        }

        None
    }

    /// The values of a setting with which this node and its peers are configured.
    fn configured_values(&self, peers: &Peers, name: &str) -> Vec<SmolStr> {
        let peers = peers.accepted();
        let theirs = peers.filter_map(|peer| peer.settings.as_ref()?.configured(name));
        let Settings { overridden, wished_shared: wished, configured, .. } = self;
        let mine = super::configured_value(overridden, wished, name)
            .cloned()
            .or_else(|| configured.value_of(name));
        theirs.cloned().chain(mine).collect()
    }
}
