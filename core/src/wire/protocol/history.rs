//! A member's report on the views that a quorum confirmed while another member was absent.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::wire::bounded;

/// A member's report on the views that were confirmed without the requester after a given ballot (the part of a fencing
/// token that grows with each confirmed view).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireHistory {
    /// Whether the sender has been a member, without a restart, since the ballot in the request.
    pub reaches_back: bool,
    /// Whether the report is complete: the sender remembers every view that it helped to confirm without the requester,
    /// and the children that it started in those views. In addition, all members of those views are in the present
    /// view, so they report too.
    pub is_whole: bool,
    /// The hashes of the children that the sender started in the views without the requester.
    #[serde(with = "bounded::list")]
    pub started: Vec<u64>,
    /// The sequence numbers of the sender's standby instances that received a state from the requester, and never
    /// served.
    #[serde(with = "bounded::list")]
    pub unserved: Vec<u64>,
}
