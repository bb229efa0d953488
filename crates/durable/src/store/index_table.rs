//! The index of a store in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{IndexPage, IndexRead, Key, RowWrite};
use crate::index::{Hit, Index};

/// The index of all children. A search passes over all of them.
#[derive(Clone, Debug, Default)]
pub struct IndexTable {
    /// The heads that are not deleted, with the version of their index.
    versions: BTreeMap<Key, u32>,
    entries: BTreeMap<Key, Arc<Index>>,
}

impl IndexTable {
    /// Applies a write that has won its head. The store must pass each one, even if it changes no index.
    pub fn write(&mut self, RowWrite { head, index, .. }: &RowWrite) {
        match index {
            Some(index) if index.values().is_empty() => drop(self.entries.remove(&head.key)),
            Some(index) => drop(self.entries.insert(head.key.clone(), index.clone())),
            None => {}
        }

        if head.row.as_ref().is_none_or(|row| row.is_deleted) {
            self.versions.remove(&head.key);
        } else {
            let version = self.versions.entry(head.key.clone()).or_default();
            *version = index.as_ref().map_or(*version, |index| index.version());
        }
    }

    /// The page that `read` asks for.
    #[must_use]
    pub fn search(&self, read: &IndexRead) -> IndexPage {
        let matching = self
            .entries
            .iter()
            .filter(|(key, _)| key.space == read.space)
            .filter_map(|(key, index)| {
                let place = (index.values().get(&read.name)?.clone(), key.id.to_string());
                let is_wanted = read.ids.as_ref().is_none_or(|ids| ids.contains(&place.1));
                (is_wanted && read.from <= place && place < read.below).then_some((place, (key, index)))
            });

        let mut sorted = BTreeMap::from_iter(matching).into_values();
        let hits = std::iter::from_fn(|| if read.is_descending { sorted.next_back() } else { sorted.next() });
        let hits = hits
            .take(read.limit)
            .map(|(key, index)| Hit { id: key.id.clone(), values: index.values().clone() });
        let is_partial = self
            .versions
            .iter()
            .any(|(key, version)| key.space == read.space && !read.versions.contains(version));
        IndexPage { hits: hits.collect(), is_partial }
    }
}
