//! The reports about a member.

use serde::{Deserialize, Serialize};

use crate::id::{Addr, Member};
use crate::spec::Labels;

/// A member's state, as this node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// The member answers probes.
    Up,
    /// The member missed recent probes and has not yet refuted the suspicion.
    Suspect,
    /// The member is considered dead. This node keeps trying to connect to it.
    Down,
    /// It left gracefully.
    Left,
}

/// This node's information about a member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MemberInfo {
    /// The member.
    pub member: Member,
    /// Where it listens.
    pub addr: Addr,
    /// Its state.
    pub state: MemberState,
}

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
