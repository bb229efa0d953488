//! A hub's declared children, in parts that a driver can save and restore.
//!
//! The hub merges a snapshot in the same way as data from a member that had stalled. A snapshot may therefore be old,
//! and any node of the hub may restore it at any time. Children that any member knows to be stopped stay stopped.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

pub use crate::durable::DurableState;
use crate::id::{HubId, Member};
use crate::protocol::{WireAssign, WireContext, WireEntry};
use crate::spec::ChildSpec;
use crate::wire::{DecodeError, EncodeError, bounded, record};

/// One part of a snapshot of a hub's declared children. Its bytes ([`SavedPart::encode`]) do not depend on the
/// protocol version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedPart {
    /// The hub.
    pub(crate) hub: HubId,
    /// The member that saved the part. Its boot is the one that appears in the ids of the starts that it has issued.
    pub(crate) by: Member,
    /// The highest fencing token counter that the saving member knew.
    pub(crate) token: u64,
    /// The lineage of fencing tokens that the saving member knew.
    pub(crate) lineage: u32,
    /// The inclusive range of child hashes that this part covers. Parts are restored in ascending order of ranges.
    pub(crate) range: (u64, u64),
    /// The causal context: the ids of all starts that the member had seen when the save began, including those that
    /// were stopped. A context too large for one part is split across the first parts.
    pub(crate) context: WireContext,
    /// The members that `entries` and `assigns` refer to.
    #[serde(with = "bounded::list")]
    pub(crate) origins: Vec<Member>,
    /// The starts.
    #[serde(with = "bounded::list")]
    pub(crate) entries: Vec<WireEntry>,
    /// The explicit assignments (pins) of these starts to nodes.
    #[serde(with = "bounded::list")]
    pub(crate) assigns: Vec<WireAssign>,
}

impl SavedPart {
    /// The hub.
    #[must_use]
    pub fn hub(&self) -> &HubId {
        &self.hub
    }

    /// The member that saved this part, in the incarnation that issued its starts.
    #[must_use]
    pub fn by(&self) -> &Member {
        &self.by
    }

    /// The specs of the children in this part.
    pub fn children(&self) -> impl Iterator<Item = &ChildSpec> {
        self.entries.iter().map(|entry| &*entry.spec)
    }

    /// The number of starts in this part.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether it has no starts. An empty part still records which starts the node had seen.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether it is the first part of its snapshot.
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.range.0 == 0
    }

    /// Whether it directly follows `before` in the same snapshot.
    #[must_use]
    pub fn follows(&self, before: &SavedPart) -> bool {
        let begins = before.range.1.checked_add(1);
        begins == Some(self.range.0)
            && (&self.hub, &self.by, &self.context.lives) == (&before.hub, &before.by, &before.context.lives)
    }

    /// Whether it is the last part of its snapshot.
    #[must_use]
    pub fn is_last(&self) -> bool {
        self.range.1 == u64::MAX
    }

    /// Appends the encoded part to `out`.
    ///
    /// # Errors
    /// When a field cannot be encoded. `out` is then unchanged.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        record::encode(self, out)
    }

    /// Decodes a part, which must take up all of `bytes`.
    ///
    /// # Errors
    /// When the bytes are not a valid part.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        match record::decode(bytes)? {
            (part, used) if used == bytes.len() => Ok(part),
            (_, used) => Err(DecodeError::Malformed(alloc::format!("{} bytes too many", bytes.len() - used))),
        }
    }
}

/// The progress of a save. [`crate::Hub::begin_saving`] creates it, and [`crate::Hub::save_part`] advances it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saving {
    /// The saving member. Its boot may change before the last part is saved. That is safe: a start issued under the
    /// later boot is either missing from the snapshot, or treated as new when the snapshot is restored.
    pub(crate) by: Member,
    /// The starts seen when the save began, split into one chunk per part. All remaining parts repeat the last chunk.
    /// Later starts are missing, which is safe: a restore treats a start as stopped only if it is listed here and
    /// absent from the part.
    pub(crate) contexts: VecDeque<WireContext>,
    /// The hash at which the next part begins; `None` after the last part.
    pub(crate) next: Option<u64>,
}

/// A saved part was rejected; nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The hub is not open on this node.
    #[error("this node is not in hub `{0}`: open it first")]
    UnknownHub(HubId),
    /// The part belongs to another hub.
    #[error("this snapshot belongs to hub `{of}`, not `{hub}`: restore it there")]
    OtherHub {
        /// The hub into which the caller tried to restore the part.
        hub: HubId,
        /// The hub that saved it.
        of: HubId,
    },
    /// The part does not follow the previously restored one.
    #[error(
        "parts are missing: this one begins at {begins:x}, and {expected:x} is next; restore all parts in their order"
    )]
    OutOfOrder {
        /// The hash at which this part begins.
        begins: u64,
        /// The hash at which the next part must begin.
        expected: u64,
    },
}
