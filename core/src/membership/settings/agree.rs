//! Decides when a node adopts another node's settings, and when it writes a new generation of them.

use alloc::vec::Vec;

use super::peer_settings::PeerSettings;
use super::{Agreement, Difference, Settings, SettingsSwitch};
use crate::config::{HubConfig, SharedValues};
use crate::id::NodeId;
use crate::membership::peers::peer::Peer;
use crate::membership::peers::{Peers, Topology};
use crate::quorum::Quorum;
use crate::steering::Hindrance;
use crate::wire::protocol::{Hello, Phase};

impl Settings {
    /// Updates whether a peer has yet to see this node's settings.
    pub(crate) fn update_peer_behind(&self, peer: &mut Peer) {
        if let Some(terms) = &mut peer.settings {
            terms.is_behind = terms.effective != self.agreed.shared || terms.acked_version < self.version;
        }
    }

    /// Weighs a peer's settings against this node's. Returns the settings to switch to, and the differences if the two
    /// cannot agree. `obeys` is whether the peer's new orders override this node's configuration.
    pub(crate) fn negotiate(
        &self,
        current: &HubConfig,
        hello: &Hello,
        mut theirs: Agreement,
        terms: &PeerSettings,
        obeys: bool,
    ) -> (Option<SettingsSwitch>, Option<Vec<Difference>>) {
        let yields = theirs.outranks(&self.agreed);
        let adopted = yields.then(|| theirs.shared.applied_to(&self.configured, current)).flatten();
        let agreed = &self.agreed.shared;
        let they_yield = !yields && terms.can_adopt(agreed);
        let agree = theirs.shared == *agreed || adopted.is_some() || they_yield;
        let differences = (!agree).then(|| self.differences(terms));

        // A peer with the same generation of settings may know other orders, so this node keeps those that it knows.
        let is_same = theirs.generation == self.agreed.generation;
        if let Some(config) = adopted {
            let is_next = theirs.generation > self.agreed.generation;
            if is_same {
                theirs.inherit_orders(&self.agreed);
            }

            if obeys
                && is_next
                && let Some(name) = theirs.ordered_setting.clone()
                && let Some(configured) = self.configured.value_of(&name)
            {
                theirs.begin_order(&name, &configured);
            }

            // Skip the pinning if the peer is a ready member outside the view: it was partitioned from this node. This
            // node then stands in for owners that are still running, and must not pin their children to itself.
            let pins_fallbacks = is_next && (obeys || hello.phase == Phase::Joining);
            return (Some(SettingsSwitch { agreed: theirs, config, pins_fallbacks }), differences);
        }

        let mut merged = self.agreed.clone();
        if is_same {
            merged.inherit_orders(&theirs);
        }

        let has_new_orders = merged != self.agreed;
        let switch = has_new_orders.then(|| SettingsSwitch::new(merged, current));
        (switch, differences)
    }

    /// Until any member has been ready, proposes this node's wish if more nodes wish for those settings than for the
    /// present ones.
    pub(crate) fn count_votes(&self, topology: &Topology) -> Option<SettingsSwitch> {
        let Settings { agreed, wished_shared: wished, .. } = self;
        let wishes = || topology.peers.values().filter_map(|peer| Some(&peer.settings.as_ref()?.wished));
        let is_contested = *wished != agreed.shared || wishes().any(|wish| wish != wished);
        if (agreed.generation, agreed.peak_members) != (0, 0) || !is_contested {
            return None;
        }

        let votes = u32::try_from(wishes().filter(|wish| *wish == wished).count()).unwrap_or(u32::MAX);
        let votes = votes.saturating_add(super::votes_for_orders(&self.overridden));
        let mut proposal = Agreement { votes, ..Agreement::new(0, wished.clone()) };
        proposal.inherit_orders(agreed);
        proposal.outranks(agreed).then(|| SettingsSwitch::new(proposal, &self.wish))
    }

    fn differences(&self, terms: &PeerSettings) -> Vec<Difference> {
        let shared = self.agreed.shared.differences(&terms.effective);
        if shared.is_empty() {
            terms.effective.differences_from(&self.effective_fields)
        } else {
            shared
        }
    }

    /// Whether a peer follows this node's effective settings. No view is complete until every member does.
    pub(crate) fn has_my_settings(&self, peer: &Peer) -> bool {
        peer.settings
            .as_ref()
            .is_some_and(|terms| terms.effective == self.agreed.shared)
    }

    /// Whether a peer has this node's partition strategy and lease times. Only then do the two exchange leases and
    /// their records of the cluster's size and members.
    pub(crate) fn has_my_quorum_rule(&self, peer: &Peer) -> bool {
        peer.settings
            .as_ref()
            .is_some_and(|terms| terms.effective.has_same_quorum_rule(&self.agreed.shared))
    }

    /// Returns the settings to switch to once all members have agreed on the view, and all wish for those settings.
    pub(crate) fn follow_wishes(
        &mut self,
        current: &HubConfig,
        topology: &Topology,
        quorum: &Quorum,
        is_ready: bool,
    ) -> Option<SettingsSwitch> {
        invariant!(topology.view.is_complete(), "settings follow the wishes of an incomplete view");

        // A rejected node is not ready. Its `peak_members` stays 0, so that it never outranks the hub that rejected it.
        let members = if is_ready { quorum.connected_count() } else { 0 };
        self.agreed.peak_members = self.agreed.peak_members.max(members);

        if topology.phase != Phase::Ready {
            return None;
        }
        if self.wished_shared == self.agreed.shared {
            return self.renew_generation(current, topology, quorum);
        }
        if self.wish_hindrance(current, topology, quorum).is_some() {
            return None;
        }

        self.write_generation(self.next_generation(quorum, &self.wish), self.wish.clone())
    }

    /// The reason, if any, why this node's wish cannot take effect now.
    pub(super) fn wish_hindrance(
        &self,
        current: &HubConfig,
        topology: &Topology,
        quorum: &Quorum,
    ) -> Option<Hindrance> {
        let others = peers_with(&topology.peers, |terms| terms.wished != self.wished_shared);
        if !others.is_empty() {
            return Some(Hindrance::OtherWishes(others));
        }

        // A node that is cut off must not impose its settings on the majority.
        let lost: Vec<NodeId> = quorum.lost_members().into_iter().map(|member| member.node).collect();
        if lost.len() >= topology.view.members().len() {
            return Some(Hindrance::MembersLost(lost));
        }

        // In a rolling restart, the running nodes first agree on the new configuration while the last node is down. So
        // a switch to `Guided` waits for that node to return.
        let owning = topology.view.members().values().filter(|seat| seat.can_own()).count();
        let away = self
            .agreed
            .peak_members
            .saturating_sub(u32::try_from(owning).unwrap_or(u32::MAX));
        if away > 0 && current.becomes_guided(&self.wish) {
            return Some(Hindrance::NodesAway(away));
        }

        self.switch_hindrance(topology, quorum, &self.wish)
    }

    /// The reason why this node cannot switch to `config`, if there is one.
    pub(super) fn switch_hindrance(
        &self,
        topology: &Topology,
        quorum: &Quorum,
        config: &HubConfig,
    ) -> Option<Hindrance> {
        if quorum.is_locked() {
            Some(Hindrance::Locked)
        } else if SharedValues::of(config).has_same_quorum_rule(&self.agreed.shared) {
            None
        } else {
            quorum.switch_hindrance(topology, &config.partition)
        }
    }

    /// Builds the next generation of the settings, with the values of `config`. It keeps the operators' orders for the
    /// values that do not change.
    pub(super) fn next_generation(&self, quorum: &Quorum, config: &HubConfig) -> Agreement {
        let last = self.agreed.generation.max(self.restored_generation());
        let mut next = Agreement::new(last.saturating_add(1), SharedValues::of(config));
        next.peak_members = quorum.connected_count();
        next.inherit_orders(&self.agreed);
        next
    }

    /// The switch to `next`. `None` unless its generation is later than the present one.
    pub(super) fn write_generation(&self, next: Agreement, config: HubConfig) -> Option<SettingsSwitch> {
        let config = next.shared.applied_to(&self.configured, &config).unwrap_or(config);
        (next.generation > self.agreed.generation).then_some(SettingsSwitch {
            agreed: next,
            config,
            pins_fallbacks: true,
        })
    }
}

pub(super) fn peers_with(peers: &Peers, have: impl Fn(&PeerSettings) -> bool) -> Vec<NodeId> {
    peers.names(|peer| peer.is_accepted() && peer.settings.as_ref().is_some_and(&have))
}
