//! Handles operators' commands that give and withdraw orders (overrides of a configured setting), and removes orders
//! that no member needs.

use alloc::vec::Vec;
use core::time::Duration;

use smol_str::SmolStr;

use super::Settings;
use crate::config::{ConfigError, HubConfig, Shared};
use crate::hub::{Hub, Step};
use crate::id::NodeId;
use crate::steering::{Hindrance, SteerError};

/// The shortest lease that an operator may set. A lease that expires within one round trip locks the hub, and a locked
/// hub rejects further changes of settings.
const SHORTEST_LEASE: Duration = Duration::from_millis(500);
/// The first protocol version in which nodes forward operators' orders (overrides of settings) to each other.
pub(super) const ORDERS_SINCE: u16 = 4;

impl Hub {
    /// Applies an operator's order to change one setting on all members, regardless of their configuration.
    pub(crate) fn order_setting(&mut self, step: &mut Step<'_>, name: &str, value: &str) -> Result<(), SteerError> {
        let config = self.config.with_shared(name, value).map_err(SteerError::BadSetting)?;
        if name == "lease" && config.lease < SHORTEST_LEASE {
            let problem = "a lease that runs out within a round trip locks the hub for good: name 500ms or more";
            return Err(SteerError::BadSetting(ConfigError::new("lease", value, problem)));
        }
        if let Some(hindrance) = self.switch_hindrance(&config) {
            return Err(SteerError::Hindered(hindrance));
        }
        // Skip an order that changes nothing: it would raise the generation, and so make this node's settings outrank
        // those of others.
        let wanted = Shared::of(&config);
        let differs = |shared: &Shared| shared.get(name) != wanted.get(name);
        let Settings { agreed, wished, .. } = &self.settings;
        if differs(&agreed.shared) || differs(wished) || !self.peers_with(|terms| differs(&terms.wished)).is_empty() {
            let mut next = self.next_generation(&config);
            next.ordered = Some(name.into());
            self.configured_values(name).iter().for_each(|configured| next.replace(name, configured));
            self.write_generation(step, next, config);
        }
        Ok(())
    }

    /// Withdraws the operator's order for a setting, so that the members ask for their configured values again.
    pub(crate) fn withdraw_order(&mut self, step: &mut Step<'_>, name: &str) -> Result<(), SteerError> {
        let field = HubConfig::SETTINGS.iter().find(|known| **known == name).unwrap_or(&"hub");
        let refuse = |problem| Err(SteerError::BadSetting(ConfigError::new(field, name, problem)));
        if self.settings.agreed.shared.get(name).is_none() {
            return refuse("this is not a shared setting of the hub: name one of the effective settings");
        }
        let mut next = self.next_generation(&self.config);
        if !next.orders.remove(name) {
            return Ok(());
        }
        if next.wish_of(&self.settings.configured).is_none() {
            return refuse("its configured value conflicts with another ordered setting: withdraw that order first");
        }
        if let Some(hindrance) = self.withdrawal_hindrance() {
            return Err(SteerError::Hindered(hindrance));
        }
        self.write_generation(step, next, self.config.clone());
        Ok(())
    }

    /// The reason why orders cannot be withdrawn now, if any. A member whose protocol version does not forward orders
    /// cannot forward their withdrawal either.
    fn withdrawal_hindrance(&self) -> Option<Hindrance> {
        let older = self.protocols().into_iter().filter(|(_, version)| *version < ORDERS_SINCE);
        let older: Vec<NodeId> = older.map(|(node, _)| node).collect();
        if older.is_empty() { self.switch_hindrance(&self.config) } else { Some(Hindrance::OlderRelease(older)) }
    }

    /// Writes a new generation of the settings with unchanged values, in two cases. One is an operator's order that is
    /// no longer needed, and would override a later return to the old configuration. The other is a later generation on
    /// this node's disk: a node with such an outdated disk would outrank the hub.
    pub(super) fn renew_generation(&mut self, step: &mut Step<'_>) {
        let Settings { agreed, overridden, .. } = &self.settings;
        let is_outdated = agreed.generation < self.settings.restored_generation();
        let is_needless = |name: &&SmolStr| {
            overridden.iter().all(|(other, _)| other != *name)
                && self.configured_values(name).iter().all(|value| Some(value) == agreed.shared.get(name))
                && self.withdrawal_hindrance().is_none()
        };
        let needless: Vec<SmolStr> = agreed.orders.names().filter(is_needless).cloned().collect();
        if (is_outdated || !needless.is_empty()) && self.hindrance().is_none() {
            let mut next = self.next_generation(&self.config);
            if needless.is_empty() {
                // Use the disk's generation, not the one after it: this node may be cut off, and must then yield to the
                // members that have that generation.
                next.generation = self.settings.restored_generation();
            }
            for name in &needless {
                next.orders.remove(name);
            }
            self.write_generation(step, next, self.config.clone());
        }
    }

    /// The values of a setting with which this node and its peers are configured.
    fn configured_values(&self, name: &str) -> Vec<SmolStr> {
        let peers = self.peers.accepted();
        let theirs = peers.filter_map(|peer| peer.terms.as_ref()?.configured(name));
        let Settings { overridden, wished, configured, .. } = &self.settings;
        let mine = super::configured_value(overridden, wished, name).cloned().or_else(|| configured.value_of(name));
        theirs.cloned().chain(mine).collect()
    }
}
