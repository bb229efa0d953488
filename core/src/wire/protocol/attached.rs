//! The versioned values that are attached to starts: pins, and changed metadata.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::de::{self, SeqAccess, Visitor};
use serde::ser::{self, SerializeSeq};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::SmolStr;

use super::{Assignment, WireAssign, WireDot};
use crate::config::limits;
use crate::id::{ChildId, NodeId};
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
///
/// Without metadata, the encoding is the list of pins. Otherwise that list has two more
/// elements: a pin of `NO_START`, and a `MetadataTail`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct WireAttached {
    /// The pins.
    pub pins: Vec<WireAssign>,
    /// The changed metadata.
    pub metadata: Vec<WireMetadata>,
}

/// No start has this id, since counters begin at 1.
const NO_START: WireDot = WireDot { origin: u16::MAX, counter: 0 };

/// Begins with a zero, which no pin does: it would be an empty child id.
#[derive(Serialize, Deserialize)]
struct MetadataTail(u8, #[serde(with = "bounded::list")] Vec<WireMetadata>);

impl From<Vec<WireAssign>> for WireAttached {
    fn from(pins: Vec<WireAssign>) -> Self {
        Self { pins, metadata: Vec::new() }
    }
}

impl Serialize for WireAttached {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Some(first) = self.metadata.first().filter(|_| self.pins.len() <= limits::BATCH) else {
            return bounded::list::serialize(&self.pins, to);
        };
        let by = NodeId::new("n").map_err(ser::Error::custom)?;
        let assignment = Assignment { version: 0, by, nodes: Vec::new(), is_preference: false };
        let mut list = to.serialize_seq(Some(self.pins.len() + 2))?;
        self.pins.iter().try_for_each(|pin| list.serialize_element(pin))?;
        list.serialize_element(&WireAssign { id: first.id.clone(), dot: NO_START, assignment })?;
        list.serialize_element(&MetadataTail(0, self.metadata.clone()))?;
        list.end()
    }
}

impl<'de> Deserialize<'de> for WireAttached {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_seq(Elements)
    }
}

struct Elements;

impl<'de> Visitor<'de> for Elements {
    type Value = WireAttached;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at most {} pins", limits::BATCH)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<WireAttached, A::Error> {
        let mut pins = Vec::new();
        while let Some(pin) = list.next_element::<WireAssign>()? {
            if pin.dot == NO_START {
                return match (list.next_element()?, list.next_element::<WireAssign>()?) {
                    (Some(MetadataTail(0, metadata)), None) if !metadata.is_empty() => {
                        Ok(WireAttached { pins, metadata })
                    }
                    _ => Err(de::Error::custom("the metadata behind the pins is malformed")),
                };
            }

            if pins.len() == limits::BATCH {
                return Err(de::Error::invalid_length(pins.len() + 1, &self));
            }

            pins.push(pin);
        }

        Ok(pins.into())
    }
}
