//! The stored form of the pins and the changed metadata of a part, for `#[serde(with)]`.
//!
//! Without metadata, the form is the list of pins. Otherwise that list has two more elements: a pin of `NO_START`, and
//! a `MetadataTail`.

use alloc::vec::Vec;
use core::fmt;

use serde::de::{self, SeqAccess, Visitor};
use serde::ser::{self, SerializeSeq};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{WireAssign, WireAttached, WireDot, WireMetadata};
use crate::api::bounded;
use crate::config::limits;
use crate::id::NodeId;

/// No start has this id, since counters begin at 1.
const NO_START: WireDot = WireDot { origin: u16::MAX, counter: 0 };

/// Begins with a zero, which no pin does: it would be an empty child id.
#[derive(Serialize, Deserialize)]
struct MetadataTail(u8, #[serde(with = "bounded::list")] Vec<WireMetadata>);

pub(crate) fn serialize<S: Serializer>(attached: &WireAttached, to: S) -> Result<S::Ok, S::Error> {
    let WireAttached { pins, metadata } = attached;
    let (Some(first), true) = (metadata.first(), pins.len() <= limits::BATCH) else {
        return bounded::list::serialize(pins, to);
    };

    let by = NodeId::new("n").map_err(ser::Error::custom)?;
    let assignment = super::Assignment { version: 0, by, nodes: Vec::new(), is_preference: false };

    let mut list = to.serialize_seq(Some(pins.len() + 2))?;
    for pin in pins {
        list.serialize_element(pin)?;
    }
    list.serialize_element(&WireAssign { id: first.id.clone(), dot: NO_START, assignment })?;
    list.serialize_element(&MetadataTail(0, metadata.clone()))?;
    list.end()
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<WireAttached, D::Error> {
    from.deserialize_seq(Elements)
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

        Ok(WireAttached { pins, metadata: Vec::new() })
    }
}
