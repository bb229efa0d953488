//! The terms in a `Hello` message: the sender's settings, its protocol version, and which of its instances it started
//! before it had met another node.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::wire::bounded;

/// The name and the value of a setting.
type Field = (SmolStr, SmolStr);

/// The sender's settings, the counters that rank them against other members' settings, and its highest protocol
/// version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireTerms {
    /// The effective settings that members must share.
    #[serde(with = "bounded::list")]
    pub shared: Vec<Field>,
    /// The shared settings that the sender is configured with; empty if they equal the effective ones.
    #[serde(with = "bounded::list")]
    pub wished: Vec<Field>,
    /// How often the shared settings were changed.
    pub generation: u64,
    /// The largest number of members that the hub has had under these settings. In a conflict between settings of the
    /// same generation, the higher number wins.
    pub reach: u32,
    /// How many other nodes are configured with these settings. Used only before any member is ready.
    pub votes: u32,
    /// How often the sender's desired settings or the generation have changed in this incarnation.
    pub version: u64,
    /// The receiver's latest `version` that the sender has seen.
    pub seen: u64,
    /// The setting that an operator changed in this generation, if any.
    pub ordered: Option<SmolStr>,
    /// The settings that operators have changed at run time, each with every configured value that the change replaces.
    #[serde(with = "bounded::list")]
    pub orders: Vec<Field>,
    /// The sender's configured values that are overridden by an operator's change at run time.
    #[serde(with = "bounded::list")]
    pub overridden: Vec<Field>,
    /// The sender's highest protocol version.
    pub protocol: u16,
    /// The sequence number of the last instance that the sender started before it had met another node, or 0 if there
    /// is none.
    pub lone: u64,
}

impl WireTerms {
    /// The names and values in all lists of settings.
    pub(crate) fn settings(&self) -> impl Iterator<Item = &Field> {
        self.shared
            .iter()
            .chain(&self.wished)
            .chain(&self.orders)
            .chain(&self.overridden)
    }
}
