//! One shard of the registry's mirror: a list of rows (one per child), and a hash index into that list.
//!
//! The rows are kept outside the hash table because they are large. Inside it, each insertion would miss the
//! processor's cache, and each time the table grew, all rows would move to scattered places.

use std::hint::black_box;
use std::sync::{Arc, PoisonError};

use hashbrown::HashTable;
use process_hub_core::id::ChildId;

use super::{ReadView, Row, shard_of};

#[derive(Default)]
pub(super) struct Table {
    rows: Vec<Row>,
    /// The lower half of each row's hash, and the row's position.
    index: HashTable<(u32, u32)>,
}

/// Repeats a 32-bit hash in both halves, because the index uses both the lowest and the highest bits of a hash.
fn widen_hash(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter()
    }

    pub(super) fn get(&self, hash: u64, id: &ChildId) -> Option<&Row> {
        self.position(hash, id).map(|at| &self.rows[at])
    }

    pub(super) fn get_mut(&mut self, hash: u64, id: &ChildId) -> Option<&mut Row> {
        self.position(hash, id).map(|at| &mut self.rows[at])
    }

    /// Adds the row of a child that has none.
    pub(super) fn insert(&mut self, hash: u64, row: Row) {
        let entry = (hash as u32, self.rows.len() as u32);
        self.index
            .insert_unique(widen_hash(entry.0), entry, |(hash, _)| widen_hash(*hash));
        self.rows.push(row);
    }

    /// Removes a child's row. The last row takes its place.
    pub(super) fn remove(&mut self, id: &ChildId, hash_of: impl Fn(&ChildId) -> u64) {
        let hash = hash_of(id);
        let Some(at) = self.position(hash, id) else { return };

        let found = self
            .index
            .find_entry(widen_hash(hash as u32), |(_, position)| *position as usize == at);
        if let Ok(entry) = found {
            entry.remove();
        }
        self.rows.swap_remove(at);

        if let Some(moved) = self.rows.get(at)
            && let Some((_, position)) = self
                .index
                .find_mut(widen_hash(hash_of(&moved.id) as u32), |(_, position)| *position as usize == self.rows.len())
        {
            *position = at as u32;
        }
    }

    /// The row that probably has this hash. Unlike [`Table::get`] it does not read the row.
    fn probable_row(&self, hash: u64) -> Option<&Row> {
        let (_, at) = self.index.find(widen_hash(hash as u32), |(other, _)| *other == hash as u32)?;
        self.rows.get(*at as usize)
    }

    fn position(&self, hash: u64, id: &ChildId) -> Option<usize> {
        let is_it = |(other, at): &(u32, u32)| *other == hash as u32 && self.rows[*at as usize].id == *id;
        self.index.find(widen_hash(hash as u32), is_it).map(|(_, at)| *at as usize)
    }
}

impl ReadView {
    /// Loads these children's rows and specs into the processor's cache. It works in several passes over all the
    /// children, so that the processor can overlap the memory loads within a pass. It could not do that for separate
    /// lookups.
    pub(crate) fn prefetch<'a>(&self, ids: impl Iterator<Item = &'a ChildId>) {
        let hashes: Vec<u64> = ids.map(|id| self.hash(id)).collect();
        let tables: Vec<_> = self
            .shards
            .iter()
            .map(|it| it.read().unwrap_or_else(PoisonError::into_inner))
            .collect();
        let rows: Vec<&Row> = hashes
            .iter()
            .filter_map(|hash| tables[shard_of(*hash)].probable_row(*hash))
            .collect();
        black_box(rows.iter().map(|row| row.copies.len() + row.id.as_str().len()).sum::<usize>());

        black_box(
            rows.iter()
                .filter_map(|row| row.spec.as_ref())
                .map(Arc::strong_count)
                .sum::<usize>(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_found_after_others_were_removed() {
        let id = |number: u64| ChildId::new(number.to_string()).unwrap();
        let hash = |id: &ChildId| id.as_str().parse::<u64>().unwrap() % 7;
        let mut table = Table::default();
        for id in (0..100).map(id) {
            table.insert(hash(&id), Row { id, spec: None, copies: Default::default() });
        }

        for number in (0..=102).step_by(3) {
            table.remove(&id(number), hash);
        }

        for number in 0..100 {
            let found = table.get(hash(&id(number)), &id(number)).map(|row| row.id.clone());
            assert_eq!(found, (number % 3 != 0).then(|| id(number)));
        }
        assert_eq!((table.len(), table.index.len()), (66, 66));
    }
}
