//! Causal contexts and incarnations, as messages carry them.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::id::{Boot, Member};
use crate::wire::bounded;

/// What a member has seen of the starts of one incarnation of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireSeen {
    /// Whose starts.
    pub origin: Member,
    /// All up to and including this one. The highest number there is stands for all starts of this incarnation and of
    /// all before it.
    pub upto: u64,
    /// And these, beyond a gap, in ascending order.
    #[serde(with = "bounded::list")]
    pub beyond: Vec<u64>,
}

/// A causal context: which starts a member has seen, whatever became of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireContext {
    /// One entry for each incarnation of a node, or one for all incarnations of a name up to one.
    #[serde(with = "bounded::list")]
    pub seen: Vec<WireSeen>,
    /// A digest of the incarnations of all names that the member knows of.
    pub lives: u64,
    /// These incarnations, in an answer to a member whose digest differs.
    #[serde(with = "bounded::list")]
    pub names: Vec<WireLife>,
}

/// What a member knows of a node name in the hub.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireLife {
    /// Its newest incarnation.
    pub member: Member,
    /// The boot in the starts that this incarnation mints.
    pub mints: Boot,
    /// An operator has declared that this incarnation will never return.
    pub forgotten: bool,
}
