//! The rows of one child in memory, for simulated stores.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Entry, RowRead, RowWrite, Select};

/// The rows of one child. The store that holds them checks the head's version.
#[derive(Clone, Debug, Default)]
pub struct RowTable {
    rows: BTreeMap<Bytes, Entry>,
    expiring: BTreeSet<(u64, Bytes)>,
}

impl RowTable {
    /// The rows of the page that `read` asks for.
    #[must_use]
    pub fn read(&self, read: &RowRead) -> Vec<Entry> {
        let get = |key| self.rows.get(key).cloned();
        let range = |from, to| {
            self.rows
                .range::<Bytes, _>(from..Ord::max(from, to))
                .map(|(_, entry)| entry.clone())
        };

        match &read.select {
            Select::Keys(keys) => read.fill(keys.iter().filter_map(get)),
            Select::Ascending(from, to) => read.fill(range(from, to)),
            Select::Descending(from, to) => read.fill(range(from, to).rev()),
            Select::Expiring => read.fill(self.expiring.iter().filter_map(|(_, key)| get(key))),
        }
    }

    /// Applies the row changes of a write that has won its head.
    pub fn write(&mut self, write: &RowWrite) {
        for key in write.removals.iter().chain(write.puts.iter().map(|put| &put.key)) {
            if let Some(Entry { key, expires_ms: Some(at_ms), .. }) = self.rows.remove(key) {
                self.expiring.remove(&(at_ms, key));
            }
        }

        for put in &write.puts {
            self.expiring.extend(put.expires_ms.map(|at_ms| (at_ms, put.key.clone())));
            self.rows.insert(put.key.clone(), put.clone());
        }
    }

    /// All rows, in the order of their keys.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.rows.values()
    }
}
