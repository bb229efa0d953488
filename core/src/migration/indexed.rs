//! A map by sequence number with an index that follows each change. A node can have 100,000 moves under way, so no step
//! may scan them all.

use alloc::collections::BTreeMap;

/// Deadlines, totals and other facts that are derived from the values of an [`Indexed`].
pub(super) trait Index<T> {
    fn add(&mut self, sequence: u64, value: &T);
    fn subtract(&mut self, sequence: u64, value: &T);
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Indexed<T, I> {
    all: BTreeMap<u64, T>,
    index: I,
    /// The value that was last borrowed mutably. The borrower may change it, so it is left out of the index until
    /// `reindex` puts it back.
    unindexed: Option<u64>,
}

impl<T, I: Default> Default for Indexed<T, I> {
    fn default() -> Self {
        Self { all: BTreeMap::new(), index: I::default(), unindexed: None }
    }
}

impl<T, I: Index<T>> Indexed<T, I> {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.all.iter().map(|(sequence, value)| (*sequence, value))
    }

    pub(super) fn sequences(&self) -> impl Iterator<Item = u64> {
        self.all.keys().copied()
    }

    pub(super) fn get(&self, sequence: u64) -> Option<&T> {
        if self.all.is_empty() { None } else { self.all.get(&sequence) }
    }

    pub(super) fn get_mut(&mut self, sequence: u64) -> Option<&mut T> {
        self.get(sequence)?;
        if self.unindexed != Some(sequence) {
            self.reindex();
            self.index.subtract(sequence, self.all.get(&sequence)?);
            self.unindexed = Some(sequence);
        }
        self.all.get_mut(&sequence)
    }

    pub(super) fn insert(&mut self, sequence: u64, value: T) {
        self.remove(sequence);
        self.reindex();
        self.all.insert(sequence, value);
        self.unindexed = Some(sequence);
    }

    pub(super) fn remove(&mut self, sequence: u64) -> Option<T> {
        self.get_mut(sequence)?;
        self.unindexed = None;
        self.all.remove(&sequence)
    }

    /// Puts the value that was changed last back into the index, and returns the whole index.
    pub(super) fn reindex(&mut self) -> &I {
        if let Some(sequence) = self.unindexed.take()
            && let Some(value) = self.all.get(&sequence)
        {
            self.index.add(sequence, value);
        }
        &self.index
    }

    /// The index, and the one value that it lacks.
    pub(super) fn index(&self) -> (&I, Option<&T>) {
        (&self.index, self.unindexed.and_then(|sequence| self.all.get(&sequence)))
    }
}
