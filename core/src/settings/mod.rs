//! The settings that the members of a hub must agree on.
//!
//! A hub has one set of *effective* settings, and each node has a *wish*: the configuration that it opened the hub
//! with, as operators' orders override it. The effective settings are a replicated register in which the higher-ranked
//! [`Agreement`] wins. So a joiner adopts the hub's settings, and the parts of a healed partition converge. A node
//! writes the next generation once all members have the same wish, or on an operator's order.
//!
//! | file | its job |
//! |---|---|
//! | `terms` | how hellos carry the settings |
//! | `agree` | when a node adopts or writes a generation |
//! | `orders` | how operators' orders override the configuration, and their form on the disk |
//! | `command` | when an order begins and ends |
//! | `switch` | how the hub applies new effective settings |
//! | `report` | the report for operators |

mod agree;
mod command;
mod orders;
mod report;
mod switch;
pub(crate) mod terms;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use smol_str::SmolStr;

use self::orders::Orders;
pub(crate) use self::orders::SavedSettings;
use crate::config::{HubConfig, Shared};
use crate::id::NodeId;

/// A setting that differs: its name, this node's value, the other one.
pub type Difference = (SmolStr, SmolStr, SmolStr);

/// The cap on generations, so that a forged one leaves room for the next.
const LAST_GENERATION: u64 = 1 << 48;

/// Effective settings, with their rank.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Agreement {
    /// How often the settings have changed. Each node begins with its own wish as generation 0.
    generation: u64,
    /// The largest number of members that have completed a view under these settings. It breaks ties within a
    /// generation: a joiner yields to any member, and a node that began alone yields to a cluster.
    reach: u32,
    /// Before any member is ready: how many nodes besides the proposer wish for these settings. So when nodes start
    /// together, one with a wrong flag yields to the others.
    votes: u32,
    /// The setting that an operator has ordered with this generation: it replaces the members' wishes.
    ordered: Option<SmolStr>,
    shared: Shared,
    orders: Orders,
}

impl Agreement {
    /// An agreement that no member has adopted yet.
    fn new(generation: u64, shared: Shared) -> Self {
        let generation = generation.min(LAST_GENERATION);
        Self { generation, reach: 0, votes: 0, ordered: None, shared, orders: Orders::default() }
    }

    /// Whether this agreement wins over `other`. On a tie, settings with leases win, because they guarantee more.
    fn outranks(&self, other: &Self) -> bool {
        let rank = |one: &Self| (one.generation, one.reach, one.votes, one.shared.is_leased());
        (rank(self), self.shared.fields()) > (rank(other), other.shared.fields())
    }
}

/// This node's wish, and the agreement that [`Hub::config`](crate::Hub::config) follows.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Settings {
    /// The configuration that this node opened the hub with.
    configured: HubConfig,
    wish: HubConfig,
    wished: Shared,
    /// The configured values that differ from the wish, because an order overrides them.
    overridden: Vec<(SmolStr, SmolStr)>,
    /// The settings that this node found on its disk.
    restored: Option<SavedSettings>,
    agreed: Agreement,
    /// How often the wish or the generation has changed in this incarnation. Peers acknowledge it in their hellos.
    version: u64,
    /// The fields of the effective configuration, and their digest, for hellos.
    all: (Vec<(SmolStr, SmolStr)>, u64),
    /// The peers, present or lost, that cannot change their settings.
    fixed: BTreeSet<NodeId>,
}

impl Settings {
    /// The settings with which a node starts. Its wish is effective until it meets other nodes.
    ///
    /// The node resumes the generation on its disk only if it still wishes for those values. A changed configuration
    /// begins at generation 0, since no member has agreed to it.
    pub(crate) fn new(configured: HubConfig, restored: Option<SavedSettings>) -> Self {
        let saved = restored.as_ref().map(SavedSettings::to_agreement);
        let wish = saved
            .as_ref()
            .and_then(|saved| saved.wish_of(&configured).or_else(|| saved.shared.applied_to(&configured, &configured)));
        let wish = wish.unwrap_or_else(|| configured.clone());
        let mut agreed = Agreement::new(0, Shared::of(&wish));
        if let Some(saved) = &saved {
            agreed.inherit(saved);
            agreed.generation = if saved.shared == agreed.shared { saved.generation } else { 0 };
        }
        Self {
            wished: agreed.shared.clone(),
            overridden: overridden(&configured, &agreed.shared),
            all: (wish.fields(), wish.digest()),
            configured,
            wish,
            restored,
            agreed,
            version: 0,
            fixed: BTreeSet::new(),
        }
    }

    pub(crate) fn wish(&self) -> &HubConfig {
        &self.wish
    }

    /// The settings to save. Generation 0 is only a configuration, so it does not replace the restored settings.
    pub(crate) fn saved(&self) -> Option<SavedSettings> {
        if self.agreed.generation == 0 { self.restored.clone() } else { Some(SavedSettings::of(&self.agreed)) }
    }

    fn restored_generation(&self) -> u64 {
        self.restored.as_ref().map_or(0, |restored| restored.generation.min(LAST_GENERATION))
    }

    /// Derives the wish from the configuration and the orders. Returns whether it has changed.
    fn follow_orders(&mut self, effective: &HubConfig) -> bool {
        // The rest of the wish is replaced only if it conflicts with an ordered value.
        self.wish = self.agreed.wish_of(&self.configured).unwrap_or_else(|| effective.clone());
        let before = core::mem::replace(&mut self.wished, Shared::of(&self.wish));
        self.overridden = overridden(&self.configured, &self.wished);
        before != self.wished
    }
}

fn overridden(configured: &HubConfig, wished: &Shared) -> Vec<(SmolStr, SmolStr)> {
    wished.changes_since(configured).into_iter().map(|(name, configured, _)| (name, configured)).collect()
}

/// A node's configured value of a setting, given its wish and the values that orders override.
fn configured_value<'a>(overridden: &'a [(SmolStr, SmolStr)], wished: &'a Shared, name: &str) -> Option<&'a SmolStr> {
    overridden.iter().find(|(other, _)| other == name).map(|(_, value)| value).or_else(|| wished.get(name))
}
