//! A member's description of itself.

use serde::{Deserialize, Serialize};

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
