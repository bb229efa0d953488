//! A peer's settings, and how hellos carry them.

use alloc::vec::Vec;

use smol_str::SmolStr;

use super::{Agreement, Settings};
use crate::config::{HubConfig, SharedValues};
use crate::wire::protocol::{Hello, WireTerms};

/// A peer's settings, as this node knows them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PeerSettings {
    pub(super) effective: SharedValues,
    pub(super) wished: SharedValues,
    /// The peer's configured values that operators' orders override.
    pub(super) overridden: Vec<(SmolStr, SmolStr)>,
    /// The peer's [`Settings::version`]. `acked_version`, below, is the last version of this node's settings that the
    /// peer has seen.
    pub(super) version: u64,
    pub(super) acked_version: u64,
    pub(super) is_behind: bool,
}

impl Settings {
    /// The configuration digest and the settings to put in a hello to a peer.
    pub(crate) fn for_hello(&self, peer: Option<&PeerSettings>) -> (u64, WireTerms) {
        let Agreement { generation, peak_members: reach, votes, ordered_setting: ordered, shared, orders } =
            &self.agreed;
        let wished = if self.wished_shared == *shared {
            &[]
        } else {
            self.wished_shared.fields()
        };
        let terms = WireTerms {
            shared: shared.fields().to_vec(),
            wished: wished.to_vec(),
            generation: *generation,
            reach: *reach,
            votes: *votes,
            version: self.version,
            seen: peer.map_or(0, |peer| peer.version),
            ordered: ordered.clone(),
            orders: orders.to_list(),
            overridden: self.overridden.clone(),
            ..WireTerms::default()
        };

        (self.effective_digest, terms)
    }

    /// Reads a hello. Returns the agreement that its sender follows, and the sender's settings as `PeerSettings`.
    pub(crate) fn read_hello(&self, hello: &Hello, config: &HubConfig) -> (Agreement, PeerSettings) {
        let shared = |fields: &[(SmolStr, SmolStr)]| SharedValues::from_fields(fields.iter().cloned());
        let terms = &hello.terms;
        let effective = if hello.config == self.effective_digest || sabotaged!(config, LetIn) {
            self.agreed.shared.clone()
        } else {
            shared(&terms.shared).unwrap_or_default()
        };

        let mut agreed = Agreement {
            peak_members: terms.reach,
            votes: terms.votes,
            ordered_setting: terms.ordered.clone().filter(|name| effective.get(name).is_some()),
            ..Agreement::new(terms.generation, effective.clone())
        };

        for (name, configured) in &terms.orders {
            agreed.add_order(name, configured);
        }

        let wished = shared(&terms.wished).unwrap_or_else(|| effective.clone());
        let overridden = terms.overridden.iter().take(wished.fields().len()).cloned().collect();
        (
            agreed,
            PeerSettings {
                effective,
                wished,
                overridden,
                version: terms.version,
                acked_version: terms.seen,
                is_behind: false,
            },
        )
    }
}

impl PeerSettings {
    /// The peer's configured value of a setting.
    pub(super) fn configured(&self, name: &str) -> Option<&SmolStr> {
        super::configured_value(&self.overridden, &self.wished, name)
    }

    /// Whether the peer can adopt `shared`: it has the code of every custom strategy in `shared`.
    pub(super) fn can_adopt(&self, shared: &SharedValues) -> bool {
        let has = |(name, value): &(SmolStr, SmolStr)| {
            [self.effective.get(name), self.wished.get(name), self.configured(name)].contains(&Some(value))
        };
        shared.custom_fields().all(has)
    }

    /// Whether the peer has yet to acknowledge this node's settings, so that hellos are repeated.
    pub(crate) fn is_behind(&self) -> bool {
        self.is_behind
    }

    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        self.version > other.version
    }
}
