//! The versioned values that are attached to starts: pins, and changed metadata.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{WireAssign, WireDot};
use crate::id::ChildId;
use crate::spec::MetaValue;
use crate::wire::bounded;

/// The whole metadata of a start that has had a change, with a version for each key. `registry/metadata.rs` has the
/// rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VersionedMetadata {
    /// A key without an entry counts as removed in all versions below this one.
    pub floor: u64,
    /// The values and the latest removals, sorted by key.
    #[serde(with = "bounded::list")]
    pub entries: Vec<VersionedKey>,
}

/// The last write to one key of a start's metadata.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VersionedKey {
    /// The key.
    pub key: SmolStr,
    /// 0 for a value of the spec. A change has a version above all that its node knew of the start.
    pub version: u64,
    /// The hash of the writing node's name. Of two concurrent changes, one thus wins all common keys.
    pub by: u64,
    /// The value; `None` for a removal.
    pub value: Option<MetaValue>,
}

/// Changed metadata, with the start that the metadata belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireMetadata {
    /// The child.
    pub id: ChildId,
    /// The id of the start.
    pub dot: WireDot,
    /// The metadata.
    pub metadata: Arc<VersionedMetadata>,
}

/// The values that are attached to the starts of a listing or of a saved part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireAttached {
    /// The pins.
    #[serde(with = "bounded::list")]
    pub pins: Vec<WireAssign>,
    /// The changed metadata.
    #[serde(with = "bounded::list")]
    pub metadata: Vec<WireMetadata>,
}
