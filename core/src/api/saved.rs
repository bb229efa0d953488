//! A hub's declared children, in parts that a driver can save and restore.
//!
//! The hub merges a snapshot as it would the listing of a member that had stalled. A snapshot may therefore be old, and
//! any node of the hub may restore it at any time. Children that any member knows to be stopped stay stopped.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::id::{HubId, Member};
use crate::protocol::{WireAssign, WireContext, WireEntry};
use crate::spec::ChildSpec;
use crate::wire::{DecodeError, EncodeError, bounded, record};

/// A part of what a hub had declared. Its bytes ([`SavedPart::encode`]) are read by versions with the same
/// [`crate::wire::ENCODING`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedPart {
    /// The hub.
    pub(crate) hub: HubId,
    /// Who saved it, as the starts that it minted name it.
    pub(crate) by: Member,
    /// The highest counter of a token that it knew of.
    pub(crate) token: u64,
    /// The lineage of tokens that it knew of.
    pub(crate) lineage: u32,
    /// The hashes that it is complete for, both ends included. Parts are handed back in this order.
    pub(crate) range: (u64, u64),
    /// What had been seen when the first part was made. Where that is too much for one part, each of the first ones tells some.
    pub(crate) context: WireContext,
    /// The members that `entries` and `assigns` refer to.
    #[serde(with = "bounded::list")]
    pub(crate) origins: Vec<Member>,
    /// The starts.
    #[serde(with = "bounded::list")]
    pub(crate) entries: Vec<WireEntry>,
    /// What of them was given to nodes.
    #[serde(with = "bounded::list")]
    pub(crate) assigns: Vec<WireAssign>,
}

impl SavedPart {
    /// The hub.
    #[must_use]
    pub fn hub(&self) -> &HubId {
        &self.hub
    }

    /// The member that saved it, in the incarnation that issued its starts.
    #[must_use]
    pub fn by(&self) -> &Member {
        &self.by
    }

    /// The specs of its starts.
    pub fn children(&self) -> impl Iterator<Item = &ChildSpec> {
        self.entries.iter().map(|entry| &*entry.spec)
    }

    /// How many starts it has.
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

    /// Appends its bytes to `out`.
    ///
    /// # Errors
    /// When a field cannot be expressed; `out` is then as it was.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        record::encode(self, out)
    }

    /// Reads a part, all of `bytes`.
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

/// The progress of a save: from [`crate::Hub::begin_saving`], for [`crate::Hub::save_part`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saving {
    /// Who saves. It may come to mint in a later incarnation before the last part; what it mints then is in no part, or new.
    pub(crate) by: Member,
    /// What had been seen at the beginning, as much as one part tells each; the last is told by all that come after it. To claim less
    /// than has been seen by the time of a later part is safe: what came since counts as unseen, and is in the part or is new.
    pub(crate) contexts: VecDeque<WireContext>,
    /// Where the next part begins.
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
        /// The hub that was asked.
        hub: HubId,
        /// The hub that saved it.
        of: HubId,
    },
    /// A part is missing before it.
    #[error(
        "parts are missing: this one begins at {begins:x}, and {expected:x} is next; restore all parts in their order"
    )]
    OutOfOrder {
        /// Where it begins.
        begins: u64,
        /// Where the next one has to begin.
        expected: u64,
    },
}
