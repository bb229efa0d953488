//! The report on settings for operators.

use alloc::collections::BTreeMap;

use crate::config::stored::spell_out_all;
use crate::config::{HubConfig, SharedValues};
use crate::membership::peers::Topology;
use crate::membership::settings::Settings;
use crate::quorum::Quorum;
use crate::steering::SharedSettings;

impl Settings {
    /// See [`Hub::settings`](crate::Hub::settings).
    pub(crate) fn report(
        &self,
        current: &HubConfig,
        topology: &Topology,
        quorum: &Quorum,
        is_saved: bool,
    ) -> SharedSettings {
        let effective = &self.agreed.shared;
        let peers = || topology.peers.accepted();
        let theirs = peers().filter_map(|peer| Some((&peer.member.node, &peer.settings.as_ref()?.wished)));
        let waiting = |wished: &SharedValues| (wished != effective).then(|| wished.changes_since(current));
        let wishes = theirs.chain([(&topology.me.node, &self.wished_shared)]);
        let waiting: BTreeMap<_, _> = wishes.filter_map(|(node, wish)| Some((node.clone(), waiting(wish)?))).collect();
        let theirs = peers().filter_map(|peer| Some((&peer.member.node, &peer.settings.as_ref()?.overridden)));
        let overridden = theirs
            .chain([(&topology.me.node, &self.overridden)])
            .filter(|(_, list)| !list.is_empty());
        SharedSettings {
            ordered: self.agreed.orders.names().cloned().collect(),
            overridden: overridden.map(|(node, list)| (node.clone(), spell_out_all(list))).collect(),
            is_saved,
            effective: spell_out_all(effective.fields()),
            hindrance: waiting
                .contains_key(&topology.me.node)
                .then(|| self.wish_hindrance(current, topology, quorum))
                .flatten(),
            waiting,
            behind: peers()
                .filter(|peer| !self.has_my_settings(peer))
                .map(|peer| peer.member.node.clone())
                .collect(),
        }
    }
}
