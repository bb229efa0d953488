//! The index of a store: for each child, a few named values by which it can be found.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use futures_util::future::BoxFuture;
use process_hub_typed::ChildId;
use smol_str::SmolStr;

use super::StoreError;
use crate::index::{Hit, IndexValue};

/// Searches the values that [`RowWrite::index`](super::RowWrite::index) has stored. See
/// [`RowStore::index`](super::RowStore::index).
pub trait IndexStore: Send + Sync {
    /// Sets up the index for one space, unless that is done. The hub calls this before it writes values to the space or
    /// searches it. The space may have heads already, and other nodes may be writing more.
    ///
    /// # Errors
    /// The same as for [`RowStore::prepare`](super::RowStore::prepare).
    fn prepare<'a>(&'a self, space: &'a str) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Reads a page from one snapshot, which includes every write that was acknowledged before.
    ///
    /// # Errors
    /// When the store fails.
    fn search<'a>(&'a self, read: &'a IndexRead) -> BoxFuture<'a, Result<IndexPage, StoreError>>;
}

/// A request for a range of the entries of one name. Entries sort by their value, then by the bytes of their id.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexRead {
    /// The hub and the kind, written as in [`Key`](super::Key).
    pub space: SmolStr,
    /// The version of the index that the reader has: see [`IndexPage::is_partial`].
    pub version: u32,
    /// The versions that agree with the reader's on this name. A store may ignore them, and searches then fail during a
    /// deployment.
    pub versions: RangeInclusive<u32>,
    /// The name of the value.
    pub name: String,
    /// The lowest value and id that match.
    pub from: (IndexValue, String),
    /// Only entries below this one match. Its value has the type of the one in `from`, and may be lower.
    pub below: (IndexValue, String),
    /// If set, only these ids match. They are expected to be few.
    pub ids: Option<Range<String>>,
    /// Whether the highest entries come first.
    pub is_descending: bool,
    /// The most children to return.
    pub limit: usize,
}

/// The result of an [`IndexRead`]. Begin with the default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexPage {
    /// The first children that match, each with all of its values.
    pub hits: Vec<Hit>,
    /// Whether any head of the space is not deleted, and has a version outside of [`IndexRead::versions`]. A head that
    /// never got an index has version 0.
    pub is_partial: bool,
}

impl IndexPage {
    /// Adds a value to the last hit if it has this id, and otherwise to a new one.
    pub fn push(&mut self, id: ChildId, name: String, value: IndexValue) {
        match self.hits.last_mut().filter(|hit| hit.id == id) {
            Some(hit) => drop(hit.values.insert(name, value)),
            None => self.hits.push(Hit { id, values: BTreeMap::from([(name, value)]) }),
        }
    }
}

/// The name of the SQL index or trigger that tracks the heads of one space.
#[cfg(any(feature = "sqlite", feature = "postgres"))]
pub(super) fn tracker(space: &str) -> String {
    format!("process_hub_indexed_{:016x}", process_hub_typed::core::hashing::stable_hash(space.as_bytes()))
}
