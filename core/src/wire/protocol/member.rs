//! A member's description of itself.

use serde::{Deserialize, Serialize};

use crate::spec::Labels;

/// A member's attributes, which all members use for placement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Attributes {
    /// Counts changes to the attributes in this incarnation. The higher version wins.
    pub version: u64,
    /// The member's relative share under consistent hashing: 1 is normal, 0 owns nothing.
    pub weight: u32,
    /// The labels that children can require.
    pub labels: Labels,
    /// Whether the member takes no new children.
    pub cordoned: bool,
    /// How often the member's hub has locked (lost its quorum) in this incarnation. Each lock changes this count, and
    /// so forces a new view.
    pub term: u32,
    /// Whether the member moves its children away and takes no new ones.
    pub draining: bool,
    /// The member's rank by age: one more than the highest seniority that it knew when it became ready, or 0 before
    /// then. Lower is more senior. No clock is involved.
    pub seniority: u64,
}

impl Default for Attributes {
    fn default() -> Self {
        Self {
            version: 0,
            weight: 1,
            labels: Labels::new(),
            cordoned: false,
            term: 0,
            draining: false,
            seniority: 0,
        }
    }
}

/// A member's phase in a hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// The member is still learning which children are declared, and owns none.
    Joining,
    /// The member is fully active and can own children.
    Ready,
    /// The member is handing its children over, and owns none.
    Leaving,
}
