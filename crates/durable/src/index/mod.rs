//! Indexes: the values that a kind derives from its state, and by which a [`Search`] finds its children.

mod search;
mod versions;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::search::{Hit, Search, SearchPage};
pub(crate) use self::versions::{Declared, IndexVersions};
use crate::kind::Durable;
use crate::record::ENTRY;

const MOST_VALUES: usize = 16;
const LONGEST_NAME: usize = 64;
const LONGEST_TEXT: usize = 256;

/// The indexed values of one child: see [`Durable::index`].
///
/// It holds up to 16 values, one for each name. A name has 1 to 64 letters, digits or `_`. A turn that breaks
/// these limits fails.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Index {
    version: u32,
    values: BTreeMap<String, IndexValue>,
}

/// A value in an [`Index`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged, expecting = "an indexed value is a text, or an integer that fits 64 bits with a sign")]
#[non_exhaustive]
pub enum IndexValue {
    /// An integer.
    Integer(i64),
    /// A text. Texts compare by their bytes.
    Text(String),
}

impl Index {
    pub(crate) fn new(version: u32) -> Self {
        Self { version, values: BTreeMap::new() }
    }

    /// The index of a state. `None` if its kind has none.
    pub(crate) fn of<D: Durable>(child: &D) -> Result<Option<Arc<Self>>, String> {
        if D::INDEX_VERSION == 0 {
            return Ok(None);
        }

        let mut index = Self::new(D::INDEX_VERSION);
        child.index(&mut index);
        index
            .check()
            .map_err(|problem| format!("its index cannot be stored: {problem}"))?;
        Ok(Some(Arc::new(index)))
    }

    /// Stands for the index of a record that cannot be read. It differs from any other, so the next write replaces it.
    pub(crate) fn unknown() -> Option<Arc<Self>> {
        Some(Arc::default())
    }

    /// The [`RowWrite::index`](crate::store::RowWrite::index) of a write that changes a head's index like this.
    pub(crate) fn change(before: &Option<Arc<Self>>, after: &Option<Arc<Self>>) -> Option<Arc<Self>> {
        (before != after).then(|| after.clone().unwrap_or_default())
    }

    /// Sets a text. The index keeps its first 256 bytes, with U+FFFD in place of NUL.
    pub fn text(&mut self, name: &str, value: impl Into<String>) {
        let mut text = value.into().replace('\0', "\u{fffd}");
        text.truncate(text.floor_char_boundary(LONGEST_TEXT));
        text.shrink_to_fit();
        self.values.insert(name.to_owned(), IndexValue::Text(text));
    }

    /// Sets an integer.
    pub fn integer(&mut self, name: &str, value: i64) {
        self.values.insert(name.to_owned(), IndexValue::Integer(value));
    }

    /// The [`Durable::INDEX_VERSION`] that derived the values, or 0 if the child is not indexed.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The values by name.
    #[must_use]
    pub fn values(&self) -> &BTreeMap<String, IndexValue> {
        &self.values
    }

    pub(crate) fn size(&self) -> usize {
        self.values
            .iter()
            .map(|(name, value)| ENTRY + name.len() + value.as_text().map_or(0, str::len))
            .sum()
    }

    fn check(&self) -> Result<(), String> {
        if self.values.len() > MOST_VALUES {
            return Err(format!("it has {} values: index at most {MOST_VALUES}", self.values.len()));
        }
        self.values.keys().try_for_each(|name| check_name(name))
    }
}

fn check_name(name: &str) -> Result<(), String> {
    if (1..=LONGEST_NAME).contains(&name.len()) && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_') {
        return Ok(());
    }
    Err(format!("{name:?} is no name for an indexed value: use 1 to {LONGEST_NAME} letters, digits or `_`"))
}

impl IndexValue {
    /// The text, if it is one.
    #[must_use]
    pub fn as_text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// The integer, if it is one.
    #[must_use]
    pub fn as_integer(&self) -> Option<i64> {
        if let Self::Integer(integer) = self { Some(*integer) } else { None }
    }

    /// PostgreSQL's text cannot hold NUL, and the entries of its indexes are limited.
    fn check(&self, name: &str) -> Result<(), String> {
        match self.as_text().unwrap_or_default() {
            text if text.len() > LONGEST_TEXT => {
                Err(format!("the text for `{name}` has {} bytes: shorten it to {LONGEST_TEXT}", text.len()))
            }
            text if text.contains('\0') => Err(format!("the text for `{name}` contains NUL: remove it")),
            _ => Ok(()),
        }
    }
}

impl From<i64> for IndexValue {
    fn from(integer: i64) -> Self {
        Self::Integer(integer)
    }
}

impl From<&str> for IndexValue {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for IndexValue {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}
