//! The facts from which both procedures decide.

use alloc::vec::Vec;

use crate::id::HubId;
use crate::membership::peers::takeover::LastCopies;

/// The node's condition in the hubs that it is to leave.
#[derive(Clone, Debug, Default)]
pub struct Situation {
    /// The children that no other node would take.
    pub last_copies: Vec<LastCopies>,
    /// Whether members that stay would keep the states of all those children.
    pub has_keepers: bool,
    /// The hubs whose quorums need the node.
    pub needed_by: Vec<HubId>,
    /// Whether each of those hubs has a ready member that takes children, and is not known to stop too.
    pub has_lasting_takers: bool,
    /// Whether the node has begun to move its children away in all those hubs.
    pub has_begun: bool,
}

impl Situation {
    /// Whether a leave would lose no child although other nodes stay.
    pub(super) fn has_taker(&self) -> bool {
        self.last_copies.is_empty()
    }

    /// Whether the children can move while a service still needs them, the quorum, and a node for new children.
    pub(super) fn allows_early_leave(&self) -> bool {
        self.has_lasting_takers && self.has_taker() && self.needed_by.is_empty()
    }
}
