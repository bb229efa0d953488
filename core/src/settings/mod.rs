//! The settings that the members of a hub must agree on.
//!
//! A hub has one set of *effective* settings, and each node has a *wish*: the configuration that it opened the hub
//! with. The effective settings are a replicated register in which the higher-ranked [`Agreement`] wins. So a joiner
//! adopts the hub's settings, and the parts of a healed partition converge. A node writes the next generation once all
//! members have the same wish, or on an operator's order.
//!
//! | file | its job |
//! |---|---|
//! | `terms` | how hellos carry the settings |
//! | `agree` | when a node adopts or writes a generation |
//! | `switch` | how the hub applies new effective settings |
//! | `report` | the report for operators |

mod agree;
mod report;
mod switch;
pub(crate) mod terms;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use smol_str::SmolStr;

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
}

impl Agreement {
    /// Whether this agreement wins over `other`. On a tie, settings with leases win, because they guarantee more.
    fn outranks(&self, other: &Self) -> bool {
        let rank = |one: &Self| (one.generation, one.reach, one.votes, one.shared.is_leased());
        (rank(self), self.shared.fields()) > (rank(other), other.shared.fields())
    }
}

/// This node's wish, and the agreement that [`Hub::config`](crate::Hub::config) follows.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Settings {
    wish: HubConfig,
    wished: Shared,
    agreed: Agreement,
    /// How often the wish or the generation has changed in this incarnation. Peers acknowledge it in their hellos.
    version: u64,
    /// The fields of the effective configuration, and their digest, for hellos.
    all: (Vec<(SmolStr, SmolStr)>, u64),
    /// The peers, present or lost, that cannot change their settings.
    fixed: BTreeSet<NodeId>,
}

impl Settings {
    pub(crate) fn new(config: &HubConfig) -> Self {
        let shared = Shared::of(config);
        Self {
            wish: config.clone(),
            wished: shared.clone(),
            agreed: Agreement { generation: 0, reach: 0, votes: 0, ordered: None, shared },
            version: 0,
            all: (config.fields(), config.digest()),
            fixed: BTreeSet::new(),
        }
    }

    /// Copies the setting that an operator has ordered with `agreed`, if any, into this node's wish.
    fn wish_as_ordered(&mut self, agreed: &Agreement, effective: &HubConfig) {
        let Some((name, value)) = agreed.ordered.as_ref().and_then(|name| Some((name, agreed.shared.get(name)?)))
        else {
            return;
        };
        if self.wished.get(name).is_some_and(|wished| wished != value) {
            // The rest of the wish is replaced only if it conflicts with the ordered value.
            self.wish = self.wish.with_shared(name, value).unwrap_or_else(|_| effective.clone());
            self.wished = Shared::of(&self.wish);
        }
    }
}
