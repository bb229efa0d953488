//! Child specs, with their metadata, labels and restart rules.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::SmolStr;

use crate::api::bounded;
use crate::config::limits;
use crate::id::{ChildId, Kind};
use crate::util::compact::CompactMap;

/// The restart rule for a child whose instance exits on its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Restart {
    /// The child is always restarted, whatever the exit reason.
    #[default]
    Permanent,
    /// The child is restarted after an error. A normal exit stops it in the whole cluster.
    Transient,
    /// The child is never restarted: any exit stops it in the whole cluster. The loss of its *node* is not an exit, so
    /// the child then starts on another node.
    Temporary,
}

/// A value of a child's metadata.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MetaValue {
    /// A text.
    Text(SmolStr),
    /// Any other value, as JSON text. The core does not parse it.
    Json(SmolStr),
}

/// User data that is sent to all members with a child's spec. Children can be looked up by the value under the key
/// `tag`.
///
/// Empty metadata takes one machine word.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Metadata(Option<Box<CompactMap<SmolStr, MetaValue>>>);

impl Metadata {
    /// Creates empty metadata.
    #[must_use]
    pub const fn new() -> Self {
        Self(None)
    }

    /// Adds a text entry, replacing any value under `key`.
    #[must_use]
    pub fn with(mut self, key: &str, text: &str) -> Self {
        self.insert(SmolStr::new(key), MetaValue::Text(SmolStr::new(text)));
        self
    }

    /// Sets a key and returns its previous value.
    pub fn insert(&mut self, key: SmolStr, value: MetaValue) -> Option<MetaValue> {
        self.0.get_or_insert_default().insert(key, value)
    }

    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&MetaValue> {
        self.0.as_ref()?.get(key)
    }

    /// The entries, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&SmolStr, &MetaValue)> {
        self.0.iter().flat_map(|entries| entries.iter())
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The text under the key `tag`, if there is one.
    #[must_use]
    pub fn tag(&self) -> Option<&str> {
        match self.get("tag") {
            Some(MetaValue::Text(text)) => Some(text.as_str()),
            _ => None,
        }
    }

    /// The size in bytes that counts against [`crate::config::limits::METADATA`].
    #[must_use]
    pub fn size(&self) -> usize {
        let value = |value: &MetaValue| match value {
            MetaValue::Text(text) | MetaValue::Json(text) => text.len(),
        };
        self.iter().map(|(key, entry)| key.len() + value(entry)).sum()
    }
}

impl FromIterator<(SmolStr, MetaValue)> for Metadata {
    fn from_iter<T: IntoIterator<Item = (SmolStr, MetaValue)>>(entries: T) -> Self {
        let mut metadata = Self::new();
        for (key, value) in entries {
            metadata.insert(key, value);
        }
        metadata
    }
}

impl Serialize for Metadata {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.as_deref().unwrap_or(&CompactMap::default()))
    }
}

impl<'de> Deserialize<'de> for Metadata {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        crate::wire::bounded::metadata(from)
    }
}

/// A sorted set of labels that a node has or a child requires. An empty set takes one machine word.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::box_collection, reason = "one word where there is none")]
pub struct Labels(Option<Box<Vec<SmolStr>>>);

impl Labels {
    /// Creates an empty set.
    #[must_use]
    pub const fn new() -> Self {
        Self(None)
    }

    /// Iterates over the labels in sorted order.
    pub fn iter(&self) -> impl Iterator<Item = &SmolStr> {
        self.as_slice().iter()
    }

    fn as_slice(&self) -> &[SmolStr] {
        self.0.as_ref().map_or(&[], |labels| labels)
    }

    /// Whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The number of labels.
    #[must_use]
    pub fn len(&self) -> usize {
        self.as_slice().len()
    }

    /// Whether this set contains every label in `wanted`.
    #[must_use]
    pub fn cover(&self, wanted: &Labels) -> bool {
        wanted.iter().all(|label| self.as_slice().binary_search(label).is_ok())
    }

    pub(crate) fn with(&self, others: &Labels) -> Labels {
        self.iter().chain(others.iter()).collect()
    }

    pub(crate) fn without(&self, others: &Labels) -> Labels {
        self.iter().filter(|label| others.iter().all(|other| other != *label)).collect()
    }

    /// Whether the set is valid for a node: at most [`limits::LABELS`] labels, each of 1 to [`limits::LABEL`] bytes.
    #[must_use]
    pub fn are_within_limits(&self) -> bool {
        self.len() <= limits::LABELS && self.iter().all(|label| label.len() <= limits::LABEL)
    }

    /// The size in bytes that counts against [`crate::config::limits::SPEC`]. Each label counts as 15 bytes more than
    /// its length, so that a spec within that limit cannot have more labels than a list in a network message may hold.
    #[must_use]
    pub fn size(&self) -> usize {
        self.iter().map(|label| label.len() + 15).sum()
    }
}

impl<T: AsRef<str>> FromIterator<T> for Labels {
    fn from_iter<I: IntoIterator<Item = T>>(labels: I) -> Self {
        let mut labels: Vec<SmolStr> = labels.into_iter().map(SmolStr::new).collect();
        labels.sort_unstable();
        labels.dedup();
        labels.retain(|label| !label.is_empty());
        labels.shrink_to_fit();
        Self((!labels.is_empty()).then(|| Box::new(labels)))
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.as_slice().serialize(to)
    }
}

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        crate::wire::bounded::labels(from)
    }
}

/// Describes how to start a child: a registered kind and its arguments.
// The example needs the macros and TCP, so the package `manual` runs it.
#[cfg_attr(not(doctest), doc = include_str!("child_spec.md"))]
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChildSpec {
    /// The child's name, unique in its hub.
    pub id: ChildId,
    /// The registered kind.
    pub kind: Kind,
    /// The kind's own arguments, opaque to the core.
    #[serde(with = "bounded::boxed")]
    pub args: Box<[u8]>,
    /// Whether to restart the child when an instance exits on its own.
    pub restart: Restart,
    /// The user's metadata.
    #[serde(deserialize_with = "bounded::metadata")]
    pub metadata: Metadata,
    /// The labels that a node must have to own the child.
    pub requires: Labels,
}

impl ChildSpec {
    /// A permanent child without metadata.
    #[must_use]
    pub fn new(id: ChildId, kind: Kind, args: impl Into<Vec<u8>>) -> Self {
        let metadata = Metadata::new();
        let requires = Labels::new();
        Self {
            id,
            kind,
            args: args.into().into_boxed_slice(),
            restart: Restart::Permanent,
            metadata,
            requires,
        }
    }

    /// Sets the restart rule.
    #[must_use]
    pub fn restart(mut self, restart: Restart) -> Self {
        self.restart = restart;
        self
    }

    /// Sets the metadata.
    #[must_use]
    pub fn metadata(mut self, metadata: Metadata) -> Self {
        self.metadata = metadata;
        self
    }

    /// Restricts the child to nodes with all of these labels.
    #[must_use]
    pub fn requires(mut self, labels: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.requires = labels.into_iter().collect();
        self
    }

    /// The size in bytes that counts against [`crate::config::limits::SPEC`].
    #[must_use]
    pub fn size(&self) -> usize {
        let named = self.id.as_str().len() + self.kind.as_str().len();
        named + self.args.len() + self.metadata.size() + self.requires.size()
    }
}

/// The role of a running copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The copy serves.
    #[default]
    Active,
    /// The copy stands by, ready to take over from the active one.
    Passive,
}
