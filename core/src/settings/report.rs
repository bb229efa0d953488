//! The report on settings for operators.

use alloc::collections::BTreeMap;

use crate::config::{HubConfig, Shared};
use crate::hub::Hub;
use crate::steering::SharedSettings;

impl Hub {
    /// The configuration that this node asks for: the one that it opened the hub with, after applying operators'
    /// overrides. [`Hub::config`] is the effective configuration.
    #[must_use]
    pub fn wish(&self) -> &HubConfig {
        &self.settings.wish
    }

    /// The effective values of the settings that members must agree on, and the values that members ask for but that
    /// are not in effect yet.
    #[must_use]
    pub fn settings(&self) -> SharedSettings {
        let effective = &self.settings.agreed.shared;
        let peers = || self.peers.accepted();
        let theirs = peers().filter_map(|peer| Some((&peer.member.node, &peer.terms.as_ref()?.wished)));
        let waiting = |wished: &Shared| (wished != effective).then(|| wished.changes_since(&self.config));
        let wishes = theirs.chain([(&self.me.node, &self.settings.wished)]);
        let waiting: BTreeMap<_, _> = wishes.filter_map(|(node, wish)| Some((node.clone(), waiting(wish)?))).collect();
        let theirs = peers().filter_map(|peer| Some((&peer.member.node, &peer.terms.as_ref()?.overridden)));
        let overridden =
            theirs.chain([(&self.me.node, &self.settings.overridden)]).filter(|(_, list)| !list.is_empty());
        SharedSettings {
            ordered: self.settings.agreed.orders.names().cloned().collect(),
            overridden: overridden.map(|(node, list)| (node.clone(), list.clone())).collect(),
            is_saved: self.has_disk(),
            effective: effective.fields().to_vec(),
            hindrance: waiting.contains_key(&self.me.node).then(|| self.hindrance()).flatten(),
            waiting,
            behind: peers().filter(|peer| !self.has_my_settings(peer)).map(|peer| peer.member.node.clone()).collect(),
        }
    }
}
