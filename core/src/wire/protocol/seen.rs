//! The wire form of causal contexts (the sets of starts that members have seen), and of the known incarnations of
//! nodes.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::id::{Boot, Member};
use crate::wire::bounded;

/// The starts that a member has seen from one incarnation of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireSeen {
    /// The member that issued the starts.
    pub origin: Member,
    /// All starts up to and including this number were seen. `u64::MAX` covers all starts of this incarnation and of
    /// all earlier ones.
    pub upto: u64,
    /// Further starts that were seen after a gap, in ascending order.
    #[serde(with = "bounded::list")]
    pub beyond: Vec<u64>,
}

/// A causal context: the starts that a member has seen, including those that were stopped since.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireContext {
    /// One entry per incarnation of a node. A single entry may also cover all incarnations up to a given one.
    #[serde(with = "bounded::list")]
    pub seen: Vec<WireSeen>,
    /// A digest of the incarnations of all names that the member knows of.
    pub lives: u64,
    /// The incarnations that `lives` covers. Included only in a reply to a member whose digest differs.
    #[serde(with = "bounded::list")]
    pub names: Vec<WireLife>,
}

/// A member's record of one node name in the hub.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireLife {
    /// The newest known incarnation of the name.
    pub member: Member,
    /// The boot in the ids of the starts that this incarnation issues. It can be lower than `member.boot`, which a node
    /// may raise while it runs.
    pub mints: Boot,
    /// An operator has declared that this incarnation will never return.
    pub forgotten: bool,
}
