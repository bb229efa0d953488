//! Changes to the metadata of a declared child.

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::config::limits;
use crate::id::{ChildId, HubId};
use crate::spec::MetaValue;

/// Keys to set and to remove in a child's metadata. Other keys keep their values.
///
/// ```
/// # use process_hub_core::metadata::MetadataChange;
/// let change = MetadataChange::new().set("tag", "blue").remove("trial");
/// assert_eq!(change.iter().count(), 2);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[must_use]
pub struct MetadataChange(BTreeMap<SmolStr, Option<MetaValue>>);

impl MetadataChange {
    /// A change of no key.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a key to a text.
    pub fn set(self, key: &str, text: &str) -> Self {
        self.set_value(key, MetaValue::Text(text.into()))
    }

    /// Sets a key to a text or to JSON.
    pub fn set_value(mut self, key: &str, value: MetaValue) -> Self {
        self.0.insert(key.into(), Some(value));
        self
    }

    /// Removes a key, if the child has that key.
    pub fn remove(mut self, key: &str) -> Self {
        self.0.insert(key.into(), None);
        self
    }

    /// The keys in order, each with its new value, or with `None` for a removal.
    pub fn iter(&self) -> impl Iterator<Item = (&SmolStr, Option<&MetaValue>)> {
        self.0.iter().map(|(key, value)| (key, value.as_ref()))
    }
}

/// A change of metadata has failed. Nothing has changed, except after [`MetadataError::Unconfirmed`].
#[derive(Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum MetadataError {
    /// The hub is not open on this node.
    #[error("this node is not in hub `{0}`: open the hub first")]
    UnknownHub(HubId),
    /// The child is not declared, or was stopped during the change.
    #[error("there is no child `{0}`: start the child first")]
    NotFound(ChildId),
    /// The changed metadata would exceed a limit.
    #[error(
        "the metadata of child `{id}` would have {len} bytes in {keys} keys, and may have {limit} bytes in {} keys: \
         remove keys, or keep large values in the child's state",
        limits::METADATA_KEYS
    )]
    #[non_exhaustive]
    TooLarge {
        /// The child.
        id: ChildId,
        /// The size after the change, in bytes.
        len: usize,
        /// The number of keys after the change.
        keys: usize,
        /// The bytes that the child's spec has room for.
        limit: usize,
    },
    /// The hub has no quorum on this node.
    #[error("hub `{0}` is locked on this node: ask a node that has the quorum")]
    Locked(HubId),
    /// This node is leaving the hub, and does not run the child.
    #[error("this node is leaving: ask another node")]
    Leaving,
    /// This node has too many open changes, or was joining or catching up until the timeout.
    #[error("this node is joining hub `{0}`, catching up or overloaded: try again")]
    Busy(HubId),
    /// This node has made the change, but not all members have acknowledged the change in time.
    #[error(
        "not all members have confirmed the new metadata of child `{0}`, which may still spread: repeat the change"
    )]
    Unconfirmed(ChildId),
}

crate::debug_as_sentence!(MetadataError);
