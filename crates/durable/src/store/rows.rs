//! The rows of a child: everything that grows with its history, kept beside its record.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::{InboxStore, IndexStore, Key, StoreError, Version, Write, Written};
use crate::index::Index;

/// The rows of a store: for each child, a map from bytes to bytes. See [`StateStore::rows`](super::StateStore::rows).
///
/// Rows change only in the transaction that changes the version of the child's record, its *head*. So that version
/// identifies the rows too, and they need no versions or locks. Keys compare as bytes, and have at most 2 KiB.
pub trait RowStore: Send + Sync + 'static {
    /// Creates the table of rows, unless it exists. The hub calls this after
    /// [`StateStore::open`](super::StateStore::open), until it succeeds.
    ///
    /// # Errors
    /// When the store fails. If a privilege is missing, the error should quote the statements that an administrator
    /// must run.
    fn prepare(&self) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Reads rows, with one page for each request. A page's rows and version must come from one snapshot, which
    /// includes every write that was acknowledged before.
    ///
    /// # Errors
    /// When any request fails.
    fn read<'a>(&'a self, reads: &'a [RowRead]) -> BoxFuture<'a, Result<Vec<RowPage>, StoreError>>;

    /// Like [`StateStore::write`](super::StateStore::write). A write changes its rows if, and only if, this very
    /// attempt changes or removes its head.
    fn write<'a>(&'a self, writes: &'a [RowWrite]) -> BoxFuture<'a, Vec<Written>>;

    /// The store's index, if its writes apply [`RowWrite::index`]. Without one, kinds cannot have an index. A store that
    /// wraps another must forward this method.
    fn index(&self) -> Option<&dyn IndexStore> {
        None
    }

    /// The store's inbox, for messages from an application's own transactions. A store that wraps another should forward
    /// this method, and must then pass each [`RowWrite`] on whole.
    fn inbox(&self) -> Option<&dyn InboxStore> {
        None
    }
}

/// One row.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// Its key among the child's rows.
    pub key: Bytes,
    /// Bytes that the store does not interpret. They may be empty.
    pub value: Bytes,
    /// Its place in [`Select::Expiring`], which fits in an `i64`. The store never removes a row by itself.
    pub expires_ms: Option<u64>,
}

impl Entry {
    /// A row with these contents.
    #[must_use]
    pub fn new(key: Bytes, value: Bytes, expires_ms: Option<u64>) -> Self {
        Self { key, value, expires_ms }
    }
}

/// A request for some rows of one child.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowRead {
    /// The child.
    pub key: Key,
    /// The rows, and their order.
    pub select: Select,
    /// The page ends after this many rows. At least 1.
    pub limit: usize,
    /// The page ends with the row that brings the size of its values to this many bytes or more. `None` asks for empty
    /// values instead of the stored ones.
    pub value_bytes: Option<usize>,
}

/// Which rows a [`RowRead`] asks for. A store fails on a variant that it does not know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Select {
    /// The rows that have these distinct keys, in the order of this list.
    Keys(Vec<Bytes>),
    /// The rows from the first key to below the second, in ascending order.
    Ascending(Bytes, Bytes),
    /// The rows from the first key to below the second, in descending order.
    Descending(Bytes, Bytes),
    /// The rows that expire, the earliest first. Rows with the same time may come in any order.
    Expiring,
}

/// The result of a [`RowRead`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowPage {
    /// The version of the child's head, even if no row matches. `None` if there is no head.
    pub version: Option<Version>,
    /// The first matching rows.
    pub entries: Vec<Entry>,
}

impl RowPage {
    /// A page with these contents.
    #[must_use]
    pub fn new(version: Option<Version>, entries: Vec<Entry>) -> Self {
        Self { version, entries }
    }
}

impl RowRead {
    /// Takes rows that match, in their order, until the page is full. Pulls no further row from the iterator.
    pub fn fill(&self, matching: impl IntoIterator<Item = Entry>) -> Vec<Entry> {
        let mut page = Vec::new();
        let mut bytes = 0;
        for entry in matching {
            bytes += entry.value.len();
            page.push(if self.value_bytes.is_some() {
                entry
            } else {
                Entry { value: Bytes::new(), ..entry }
            });

            if self.is_full_at(page.len(), bytes) {
                break;
            }
        }

        page
    }

    /// Whether these rows fill a page, so that more may follow.
    pub(crate) fn is_full(&self, page: &[Entry]) -> bool {
        !page.is_empty() && self.is_full_at(page.len(), page.iter().map(|entry| entry.value.len()).sum())
    }

    fn is_full_at(&self, len: usize, bytes: usize) -> bool {
        len >= self.limit || self.value_bytes.is_some_and(|most| bytes >= most)
    }
}

/// A conditional write of a head, with changes to its rows. No key occurs twice.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowWrite {
    /// The write of the head. Removing a head leaves the rows that `removals` does not name.
    pub head: Write,
    /// The rows to add or replace.
    pub puts: Vec<Entry>,
    /// The keys of the rows to remove, if they exist.
    pub removals: Vec<Bytes>,
    /// If set, replaces the child's indexed values and their version. An empty index of version 0 may come for any
    /// space, even if the store has no index for it.
    pub index: Option<Arc<Index>>,
    /// The numbers of the messages that the write removes from the [inbox](RowStore::inbox). If one of them is gone or
    /// parked, the write is a conflict. Empty for a store without an inbox.
    pub taken: Vec<u64>,
}

impl RowWrite {
    /// Whether the write changes only the head.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.puts.is_empty() && self.removals.is_empty() && self.index.is_none() && self.taken.is_empty()
    }

    /// The size of the head and the changes, in bytes.
    pub(crate) fn size(&self) -> usize {
        let puts = self.puts.iter();
        let removals = self.removals.iter();
        let rows = puts.map(|put| put.key.len() + put.value.len()).chain(removals.map(Bytes::len));
        self.head.row.as_ref().map_or(0, |row| row.body.len()) + rows.sum::<usize>()
    }
}

impl From<Write> for RowWrite {
    fn from(head: Write) -> Self {
        Self { head, puts: Vec::new(), removals: Vec::new(), index: None, taken: Vec::new() }
    }
}
