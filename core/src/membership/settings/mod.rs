//! The settings that the members of a hub must agree on.
//!
//! A hub has one set of *effective* settings, and each node has a *wish*: the configuration that it opened the hub
//! with, after applying operators' *orders* (overrides of single settings). The effective settings are a replicated
//! register in which the higher-ranked [`Agreement`] wins. So a joiner adopts the hub's settings, and the parts of a
//! healed partition converge. A node writes the next *generation* of the settings once all members have the same wish,
//! or on an operator's order.
//!
//! | file | its job |
//! |---|---|
//! | `peer_settings` | how hellos carry the settings |
//! | `agree` | when a node adopts or writes a generation |
//! | `orders` | how operators' orders override the configuration, and their form on the disk |
//! | `command` | when an order begins and ends |
//! | `switch` | a change of the effective settings, which `coordinator/settings.rs` carries to the other parts |
//! | `report` | the report for operators |

mod agree;
mod command;
mod orders;
pub(crate) mod peer_settings;
mod report;
mod switch;

use alloc::vec::Vec;

use smol_str::SmolStr;

use self::orders::OperatorOrders;
pub(crate) use self::orders::SavedSettings;
pub(crate) use self::switch::{SettingsSwitch, SwitchScope};
use crate::api::status::Difference;
use crate::config::stored::{shorten, shorten_all};
use crate::config::{HubConfig, SharedValues};

/// The highest generation number of the settings. The cap keeps a forged number from overflowing when it is
/// incremented.
const MAX_GENERATION: u64 = 1 << 48;

/// A set of effective settings, with the rank that decides which of two such sets wins.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Agreement {
    /// How many times the settings have changed. Each node begins with its own configuration as generation 0.
    generation: u64,
    /// The largest number of members that have agreed on a view under these settings. It breaks ties within a
    /// generation: a joiner yields to any member, and a node that began alone yields to a cluster.
    peak_members: u32,
    /// How many nodes besides the proposer are configured with these settings, counted only until a member is ready. So
    /// when nodes start together, a misconfigured node yields to the others.
    votes: u32,
    /// The name of the setting that an operator has changed with this generation, if any. Its value overrides the
    /// members' configured values.
    ordered_setting: Option<SmolStr>,
    shared: SharedValues,
    orders: OperatorOrders,
}

impl Agreement {
    /// An agreement that no member has adopted yet.
    fn new(generation: u64, shared: SharedValues) -> Self {
        let generation = generation.min(MAX_GENERATION);
        Self {
            generation,
            peak_members: 0,
            votes: 0,
            ordered_setting: None,
            shared,
            orders: OperatorOrders::default(),
        }
    }

    /// Whether this agreement wins over `other`. On a tie, settings with leases win, because they guarantee more.
    fn outranks(&self, other: &Self) -> bool {
        let rank = |one: &Self| (one.generation, one.peak_members, one.votes, one.shared.is_leased());
        (rank(self), self.shared.fields()) > (rank(other), other.shared.fields())
    }
}

/// This node's wish (its configuration, with operators' overrides), and the agreed settings that
/// [`Hub::config`](crate::Hub::config) follows.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Settings {
    /// The configuration that this node opened the hub with.
    configured: HubConfig,
    wish: HubConfig,
    wished_shared: SharedValues,
    /// The configured values that an operator's order overrides, so that they differ from those in `wish`.
    overridden: Vec<(SmolStr, SmolStr)>,
    /// The settings that this node found on its disk.
    restored: Option<SavedSettings>,
    agreed: Agreement,
    /// How many times `wish` or the generation of `agreed` has changed in this incarnation. Peers acknowledge this
    /// number in their hellos.
    version: u64,
    /// The fields of the effective configuration, for hellos.
    effective_fields: Vec<(SmolStr, SmolStr)>,
    /// The digest of those fields.
    effective_digest: u64,
}

impl Settings {
    /// The settings with which a node starts. Its own configuration, with any saved overrides, is effective until it
    /// meets other nodes.
    ///
    /// The node resumes the generation on its disk only if its configuration still gives the saved values. A changed
    /// configuration begins at generation 0, since no member has agreed to it.
    pub(crate) fn new(mut configured: HubConfig, restored: Option<SavedSettings>) -> Self {
        configured.migration = configured.migration_in_effect();

        let saved = restored.as_ref().map(SavedSettings::to_agreement);
        let wish = saved.as_ref().and_then(|saved| {
            saved
                .with_orders_applied(&configured)
                .or_else(|| saved.shared.applied_to(&configured, &configured))
        });

        let wish = wish.unwrap_or_else(|| configured.clone());
        let mut agreed = Agreement::new(0, SharedValues::of(&wish));
        if let Some(saved) = &saved {
            agreed.inherit_orders(saved);
            agreed.generation = if saved.shared == agreed.shared { saved.generation } else { 0 };
        }

        let overridden = overridden(&configured, &agreed.shared);
        if agreed.generation == 0 {
            agreed.votes = votes_for_orders(&overridden);
        }

        Self {
            wished_shared: agreed.shared.clone(),
            overridden,
            effective_fields: shorten_all(wish.fields()),
            effective_digest: wish.digest(),
            configured,
            wish,
            restored,
            agreed,
            version: 0,
        }
    }

    pub(crate) fn wish(&self) -> &HubConfig {
        &self.wish
    }

    /// The settings to save. At generation 0 the settings are only this node's configuration, so those restored from
    /// the disk are kept instead.
    pub(crate) fn saved(&self) -> Option<SavedSettings> {
        if self.agreed.generation == 0 {
            self.restored.clone()
        } else {
            Some(SavedSettings::of(&self.agreed))
        }
    }

    fn restored_generation(&self) -> u64 {
        self.restored
            .as_ref()
            .map_or(0, |restored| restored.generation.min(MAX_GENERATION))
    }

    /// Recomputes `wish` by applying the operators' orders to the configuration. Returns whether the wish has changed.
    fn apply_orders(&mut self, effective: &HubConfig) -> bool {
        // If an ordered value conflicts with the other configured values, fall back to the whole effective
        // configuration.
        self.wish = self
            .agreed
            .with_orders_applied(&self.configured)
            .unwrap_or_else(|| effective.clone());

        // Each step compares the wish with the agreement, which is quick only for clones.
        let wished = SharedValues::of(&self.wish);
        let wished = if wished == self.agreed.shared {
            self.agreed.shared.clone()
        } else {
            wished
        };
        let before = core::mem::replace(&mut self.wished_shared, wished);
        self.overridden = overridden(&self.configured, &self.wished_shared);
        before != self.wished_shared
    }
}

/// A wish with an operator's orders outvotes all others. Otherwise a node with an empty disk could undo the orders, if
/// the cluster restarts with a changed configuration or with a release's new default.
fn votes_for_orders(overridden: &[(SmolStr, SmolStr)]) -> u32 {
    if overridden.is_empty() { 0 } else { u16::MAX.into() }
}

fn overridden(configured: &HubConfig, wished: &SharedValues) -> Vec<(SmolStr, SmolStr)> {
    wished
        .changes_since(configured)
        .into_iter()
        .map(|(name, configured, _)| (name, shorten(configured)))
        .collect()
}

/// A node's configured value of a setting: the one in `overridden` if an operator's order overrides it, else the one in
/// `wished`.
fn configured_value<'a>(
    overridden: &'a [(SmolStr, SmolStr)],
    wished: &'a SharedValues,
    name: &str,
) -> Option<&'a SmolStr> {
    overridden
        .iter()
        .find(|(other, _)| other == name)
        .map(|(_, value)| value)
        .or_else(|| wished.get(name))
}
