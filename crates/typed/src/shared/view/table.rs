//! One shard of the registry's mirror: a list of rows (one per child), a hash index into that list, and
//! the [`Indexes`] of queries.
//!
//! The rows are kept outside the hash table because they are large. Inside it, each insertion would miss the
//! processor's cache, and each time the table grew, all rows would move to scattered places.

use std::hint::black_box;
use std::sync::Arc;
#[cfg(test)]
use std::sync::atomic::{AtomicUsize, Ordering};

use hashbrown::HashTable;
use process_hub_core::id::ChildId;

use super::index::{Entry, Indexes, Tallies, Term};
use super::{ReadView, Row, shard_of};

pub(super) struct Table {
    rows: Vec<Row>,
    /// The lower half of each row's hash, and the row's position.
    index: HashTable<(u32, u32)>,
    indexes: Indexes,
    /// How many rows have been read.
    #[cfg(test)]
    pub(super) reads: AtomicUsize,
}

/// Repeats a 32-bit hash in both halves, because the index uses both the lowest and the highest bits of a hash.
fn widen_hash(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl Table {
    /// `seed` must be secret, so that tags cannot be chosen to collide.
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rows: Vec::new(),
            index: HashTable::new(),
            indexes: Indexes::new(seed),
            #[cfg(test)]
            reads: AtomicUsize::new(0),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn row(&self, at: usize) -> &Row {
        #[cfg(test)]
        self.reads.fetch_add(1, Ordering::Relaxed);
        &self.rows[at]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Row> {
        (0..self.len()).map(|at| self.row(at))
    }

    pub(super) fn get(&self, hash: u64, id: &ChildId) -> Option<&Row> {
        self.position(hash, id).map(|at| self.row(at))
    }

    /// Calls `each` for the rows that readers see, and that have all the terms.
    pub(super) fn visit(&self, terms: &[Term<'_>], each: impl FnMut(&Row)) {
        match self.indexes.candidates(terms) {
            None => self.iter().filter(|row| row.is_shown() && row.has_all(terms)).for_each(each),
            Some(candidates) => candidates
                .map(|at| self.row(at as usize))
                .filter(|row| row.has_all(terms))
                .for_each(each),
        }
    }

    /// The rows whose ids come after `after`, sorted by id.
    pub(super) fn in_order(&self, after: Option<&ChildId>) -> impl Iterator<Item = &Row> {
        self.indexes.in_order(after, self.iter()).map(|at| self.row(at as usize))
    }

    pub(super) fn tallies(&self) -> Tallies {
        self.indexes.tallies(self.iter())
    }

    pub(super) fn forget_tallies(&mut self) {
        self.indexes.forget_tallies();
    }

    /// Changes the row at a position. The row must keep its id.
    pub(super) fn update<T>(&mut self, at: usize, change: impl FnOnce(&mut Row) -> T) -> T {
        let row = &mut self.rows[at];
        let old = Entry::of(row);
        let result = change(row);
        self.indexes.replace(at as u32, &old, &Entry::of(row));
        result
    }

    /// Adds the row of a child that has none.
    pub(super) fn insert(&mut self, hash: u64, row: Row) {
        let entry = (hash as u32, self.rows.len() as u32);
        self.index
            .insert_unique(widen_hash(entry.0), entry, |(hash, _)| widen_hash(*hash));
        self.indexes.insert(entry.1, &row);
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
        let removed = self.rows.swap_remove(at);
        self.indexes.remove(at as u32, &removed);

        let Some(moved) = self.rows.get(at) else { return };
        let last = self.rows.len() as u32;
        self.indexes.remove(last, moved);
        self.indexes.insert(at as u32, moved);

        let hash = widen_hash(hash_of(&moved.id) as u32);
        if let Some((_, position)) = self.index.find_mut(hash, |(_, position)| *position == last) {
            *position = at as u32;
        }
    }

    /// The row that probably has this hash. Unlike [`Table::get`] it does not read the row.
    fn probable_row(&self, hash: u64) -> Option<&Row> {
        let (_, at) = self.index.find(widen_hash(hash as u32), |(other, _)| *other == hash as u32)?;
        self.rows.get(*at as usize)
    }

    pub(super) fn position(&self, hash: u64, id: &ChildId) -> Option<usize> {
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
        let tables: Vec<_> = self.tables().collect();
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
        let mut table = Table::new(3);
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
