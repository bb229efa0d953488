//! Snapshots of a hub's declared children (those that should be running), split into parts that a driver can save and
//! restore.
//!
//! The hub merges a snapshot in the same way as data from a member that had stalled. A snapshot may therefore be old,
//! and any node of the hub may restore it at any time. Children that any member knows to be stopped stay stopped.
//!
//! A large snapshot need not be written again for each change. [`Hub::begin_saving_after`](crate::Hub::begin_saving_after)
//! yields only the changed children, in parts that a driver appends to the snapshot.

pub(crate) mod attached;
pub(crate) mod changes;
pub(crate) mod files;

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use self::changes::Change;
pub use self::changes::apply_changes;
use crate::api::bounded;
use crate::id::{Boot, HubId, Member};
pub use crate::membership::disk::SavedState;
use crate::spec::ChildSpec;
use crate::wire::protocol::{Assignment, WireAssign, WireAttached, WireContext, WireDot, WireEntry, WireMetadata};
use crate::wire::{DecodeError, EncodeError, record};

/// One part of a snapshot of the children that a hub should run. Its bytes ([`SavedPart::encode`]) do not depend on the
/// protocol version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedPart {
    /// The hub.
    pub(crate) hub: HubId,
    /// The member that saved the part. Its boot is the one that it puts into the unique id of each child start that it
    /// issues.
    pub(crate) by: Member,
    /// The highest fencing token counter that the saving member knew.
    pub(crate) token: u64,
    /// The `lineage` (the most significant part of a fencing token) that the saving member knew.
    pub(crate) lineage: u32,
    /// The inclusive range of child hashes that this part covers. Parts are restored in ascending order of ranges.
    pub(crate) range: (u64, u64),
    /// The causal context: the ids of all child starts that the member had seen when the save began, including those of
    /// children that have been stopped. A context too large for one part is split across the first parts.
    pub(crate) context: WireContext,
    /// The members that `entries` and `assigns` refer to.
    #[serde(with = "bounded::list")]
    pub(crate) origins: Vec<Member>,
    /// The saved starts. Each records that a child should run, and holds its spec.
    #[serde(with = "bounded::list")]
    pub(crate) entries: Vec<WireEntry>,
    /// The pins and the changed metadata of the children in `entries`.
    #[serde(with = "attached")]
    pub(crate) assigns: WireAttached,
    /// Set if the part changes an earlier snapshot. Its range is then [`changes::NO_RANGE`].
    #[serde(skip)]
    pub(crate) change: Option<Change>,
}

impl Saving {
    /// Whether this save has only the changes since the last one.
    #[must_use]
    pub fn is_change(&self) -> bool {
        self.changed.is_some()
    }
}

impl SavedPart {
    /// The hub.
    #[must_use]
    pub fn hub(&self) -> &HubId {
        &self.hub
    }

    /// The member that saved this part, with the boot under which it started children.
    #[must_use]
    pub fn by(&self) -> &Member {
        &self.by
    }

    /// The boot of the incarnation that wrote this part. `by` has the boot in the ids of its starts, which is higher if
    /// it has moved them above an earlier incarnation's.
    pub(crate) fn writer_boot(&self) -> Boot {
        let writer = self
            .context
            .names
            .iter()
            .find(|incarnation| incarnation.member.node == self.by.node);
        writer.map_or(self.by.boot, |incarnation| incarnation.member.boot.min(self.by.boot))
    }

    /// The specs of the children in this part, with the metadata of their starts.
    pub fn children(&self) -> impl Iterator<Item = &ChildSpec> {
        self.entries.iter().map(|entry| &*entry.spec)
    }

    /// The number of starts (records that a child should run) in this part.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether this part holds no children. An empty part still records which child starts the saving node had seen.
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

    /// Whether it belongs to no snapshot, but changes the last one. [`apply_changes`] must precede a restore.
    #[must_use]
    pub fn is_change(&self) -> bool {
        self.change.is_some()
    }

    /// Appends the encoded part to `out`.
    ///
    /// # Errors
    /// When a field cannot be encoded. `out` is then unchanged.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        match &self.change {
            Some(change) => record::encode(&(self, change), out),
            None => record::encode(self, out),
        }
    }

    /// Decodes a part, which must take up all of `bytes`.
    ///
    /// # Errors
    /// When the bytes are not a valid part.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut part, mut used) = record::decode::<Self>(bytes)?;
        if part.range == changes::NO_RANGE {
            let (change, len) = record::decode(&bytes[used..])?;
            part.change = Some(change);
            used += len;
        }

        match bytes.len() - used {
            0 => Ok(part),
            surplus => Err(DecodeError::Malformed(alloc::format!("{surplus} bytes too many"))),
        }
    }
}

/// The progress of a save. [`crate::Hub::begin_saving`] creates it, and [`crate::Hub::save_part`] advances it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saving {
    /// The member that is saving. Its boot may change before the last part is saved. That is safe: a child started
    /// under the later boot is either missing from the snapshot, or treated as new when the snapshot is restored.
    pub(crate) writer: Member,
    /// The ids of the child starts seen when the save began, split into one chunk per part. If there are more parts
    /// than chunks, the last chunk is repeated. Later starts are missing, which is safe: a restore treats a start as
    /// stopped only if it is listed here and absent from the part.
    pub(crate) contexts: VecDeque<WireContext>,
    /// The hash at which the next part begins; `None` after the last part.
    pub(crate) next_hash: Option<u64>,
    /// The position of the registry's journal when the save began.
    pub(crate) position: u64,
    /// The hashes of the children that are left to list, if the save has only the changes since the last one.
    pub(crate) changed: Option<Vec<u64>>,
    pub(crate) size: SavedSize,
}

/// The estimated size of a snapshot, and of the changes that follow it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SavedSize {
    pub(crate) parts: usize,
    pub(crate) bytes: usize,
    pub(crate) change_bytes: usize,
}

/// A saved part was rejected; nothing changed.
#[derive(Clone, PartialEq, Eq, Hash, thiserror::Error)]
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

crate::debug_as_sentence!(RestoreError);
