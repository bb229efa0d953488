//! The content of the saved state, and its encoding.
//!
//! The bytes hold the hub, the writer, and a list of named sections. A reader skips the sections that it does not know,
//! and leaves them out of its own writes, since it cannot keep them current. A missing section has its default value.
//! So a release may add a section, but must rename any section whose layout it changes.

use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::SmolStr;

use crate::id::{HubId, Member};
use crate::membership::settings::SavedSettings;
use crate::quorum::Promises;
use crate::spec::Labels;
use crate::wire::protocol::Pause;
use crate::wire::{DecodeError, EncodeError, bounded, record};

/// Defines [`Sections`]. The name of each field is the name of its section on the disk.
macro_rules! sections {
    ($($(#[$doc:meta])* $name:ident: $type:ty,)*) => {
        /// The values that a node remembers across restarts. `Membership::persist` collects them.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
        pub(crate) struct Sections {
            $($(#[$doc])* pub(crate) $name: $type,)*
        }

        impl Sections {
            fn to_list(&self) -> Result<Vec<Section>, EncodeError> {
                let mut list = Vec::new();
                $(append_section(&mut list, stringify!($name), &self.$name)?;)*
                Ok(list)
            }

            fn from_list(list: &[Section]) -> Result<Self, DecodeError> {
                Ok(Self { $($name: get(list, stringify!($name))?,)* })
            }
        }
    };
}

sections! {
    /// Whether an operator has cordoned this node, so that it takes no new children.
    cordoned: bool,
    /// Whether an operator has drained this node, so that it moves its children away and takes no new ones. Leaving the
    /// hub does not set this flag.
    draining: bool,
    /// The configured weight, and the one that an operator has set instead.
    weight: Option<(u32, u32)>,
    /// The configured labels, and those that an operator has set instead.
    labels: Option<(Labels, Labels)>,
    /// The last pause or resume of rebalancing.
    pause: Option<Pause>,
    /// The hub's effective settings; `None` until they have been changed for the first time.
    settings: Option<SavedSettings>,
    /// The lease votes that this node has given, and its record of the cluster's size and members. They let it count
    /// towards a quorum immediately after a restart.
    quorum: Option<Promises>,
    /// The nodes that have left in order, but still count in the quorum's size.
    leavers: Vec<Member>,
}

#[derive(Serialize, Deserialize)]
struct Section {
    name: SmolStr,
    #[serde(deserialize_with = "bounded::any")]
    body: Bytes,
}

/// Appends a section, unless it has its default value.
fn append_section<T: Serialize + Default + PartialEq>(
    list: &mut Vec<Section>,
    name: &str,
    value: &T,
) -> Result<(), EncodeError> {
    if *value != T::default() {
        let mut body = Vec::new();
        record::encode(value, &mut body)?;
        list.push(Section { name: name.into(), body: body.into() });
    }
    Ok(())
}

fn get<T: DeserializeOwned + Default>(list: &[Section], name: &str) -> Result<T, DecodeError> {
    let Some(section) = list.iter().find(|section| section.name == name) else { return Ok(T::default()) };
    decode_all(&section.body).map_err(|error| DecodeError::Malformed(format!("in section `{name}`, {error}")))
}

fn decode_all<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match record::decode(bytes)? {
        (value, used) if used == bytes.len() => Ok(value),
        (_, used) => Err(DecodeError::Trailing(bytes.len() - used)),
    }
}

/// The small state that a node keeps on its disk for one hub, such as the decisions of operators. A driver stores it
/// without interpreting it: see [`Input::Disk`](crate::driver::Input::Disk). Its bytes do not depend on the protocol
/// version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SavedState {
    hub: HubId,
    by: Member,
    sections: Sections,
}

impl SavedState {
    pub(super) fn new(hub: HubId, by: Member, sections: Sections) -> Self {
        Self { hub, by, sections }
    }

    /// The hub.
    #[must_use]
    pub fn hub(&self) -> &HubId {
        &self.hub
    }

    /// The member that wrote this state. A node of another name ignores it.
    #[must_use]
    pub fn by(&self) -> &Member {
        &self.by
    }

    pub(crate) fn sections(&self) -> &Sections {
        &self.sections
    }

    /// Appends the encoded state to `out`.
    ///
    /// # Errors
    /// When a field cannot be encoded. `out` is then unchanged.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        record::encode(self, out)
    }

    /// Decodes a state, which must take up all of `bytes`.
    ///
    /// # Errors
    /// When the bytes are not a valid state.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_all(bytes)
    }
}

impl Serialize for Sections {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        bounded::list::serialize(&self.to_list().map_err(S::Error::custom)?, to)
    }
}

impl<'de> Deserialize<'de> for Sections {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::from_list(&bounded::list::deserialize::<_, Section>(from)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use crate::id::{Boot, NodeId};

    fn decode(sections: &[(&str, &[u8])]) -> Result<Sections, DecodeError> {
        let by = Member { node: NodeId::new("n1").unwrap(), boot: Boot(7) };
        let list: Vec<Section> = sections
            .iter()
            .map(|(name, body)| Section { name: (*name).into(), body: body.to_vec().into() })
            .collect();
        let mut bytes = Vec::new();
        record::encode(&(HubId::new("h").unwrap(), by, list), &mut bytes).unwrap();
        SavedState::decode(&bytes).map(|state| state.sections)
    }

    #[test]
    fn unknown_sections_are_skipped() {
        let read = decode(&[("of_a_later_release", b"anything"), ("draining", &[1])]);
        assert_eq!(read, Ok(Sections { draining: true, ..Sections::default() }));
    }

    #[test]
    fn a_malformed_section_is_named() {
        for body in [&[][..], &[2], &[1, 0]] {
            let error = decode(&[("draining", body)]).unwrap_err().to_string();
            assert!(error.contains("in section `draining`"), "{error}");
        }
    }
}
