//! Keeps casts in order when their child moves on while they still follow it.
//!
//! A leave cannot wait for all casts to arrive. The leaver then has the older casts, and this node the later ones. So
//! before this node turns to another receiver, it asks the former one for a flush. The casts that come back meanwhile go
//! in front of its own.

use super::queue::Queue;
use crate::id::Member;

/// The casts that have left a backlog ahead of those that remain.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Detour {
    /// The member that got them.
    pub(super) receiver: Member,
    /// Whether that member has been asked for a flush.
    pub(super) is_recalled: bool,
    /// The casts that it has sent back, oldest first.
    pub(super) returned: Queue,
}

impl Detour {
    pub(super) fn to(receiver: &Member) -> Self {
        Self { receiver: receiver.clone(), is_recalled: false, returned: Queue::default() }
    }
}
