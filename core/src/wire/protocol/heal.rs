//! The parts of messages that decide which copy of a child survives a heal.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::NodeId;
use crate::wire::bounded;

/// A copy's right to survive a heal. The higher rank stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HealRank(u16);

impl HealRank {
    const NOT_BLANK: u16 = 1 << 15;
    const MAX_SIDE: u16 = (1 << 13) - 1;

    /// Ranks by these facts in turn: not blank, on the larger `side`, changed since the split, older than the split.
    /// A copy is *blank* if it is neither changed nor older.
    #[must_use]
    pub fn new(side: u16, is_changed: bool, is_older: bool) -> Self {
        let not_blank = if is_changed || is_older { Self::NOT_BLANK } else { 0 };
        Self(not_blank | (side.min(Self::MAX_SIDE) << 2) | (u16::from(is_changed) << 1) | u16::from(is_older))
    }

    pub(crate) fn is_blank(self) -> bool {
        self.0 & Self::NOT_BLANK == 0
    }
}

/// The history of a state and of its node. Each duration is an age, since nodes share no clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WirePast {
    /// When the state began from nothing, if a member was lost then.
    pub began: Option<Duration>,
    /// When a caller is last known to have changed the state.
    pub changed: Option<Duration>,
    /// The rank that the state has against its rivals, if it has any.
    pub rank: Option<HealRank>,
    /// The members that the sender has lost most recently.
    #[serde(with = "bounded::list")]
    pub absent: Vec<WireAbsence>,
}

/// A member that the sender has lost.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireAbsence {
    /// The member's name.
    pub node: NodeId,
    /// The time since the loss.
    pub age: Duration,
    /// The least number of members that the sender's side has had since.
    pub side: u16,
}
