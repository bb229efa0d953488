//! A member's record of the views that a quorum confirmed without another member.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::wire::bounded;

/// A member's report on the views without the requester that were confirmed after a given ballot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireHistory {
    /// The sender has been a member since that ballot, without a restart.
    pub reaches_back: bool,
    /// The sender remembers all such views that it helped to confirm, and the children that it started in them. All
    /// members of those views are in the present view, so they report too.
    pub is_whole: bool,
    /// The hashes of the children that the sender started in those views.
    #[serde(with = "bounded::list")]
    pub started: Vec<u64>,
    /// The sequences of the sender's standbys that took a state from the requester, and never served.
    #[serde(with = "bounded::list")]
    pub unserved: Vec<u64>,
}
