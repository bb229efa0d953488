//! An ordered map, stored as a list of short sorted vectors. Its methods match those of `BTreeMap`.

use alloc::vec::{self, Vec};
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::hash::{Hash, Hasher};
use core::iter::Flatten;
use core::ops::{Bound, Index, RangeBounds};
use core::{fmt, mem};

use super::Iter;

/// The most entries in a chunk. An insertion or removal moves up to this many entries, and about once in this many
/// times it also moves the list of chunks.
pub(super) const CHUNK: usize = 64;

/// A map that iterates in the order of its keys. Maps with equal entries are equal, whatever their history.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    /// All entries, in order. A chunk is empty only if it is the only one, so that an emptied map keeps its allocation.
    chunks: Vec<Vec<(K, V)>>,
    len: usize,
}

/// The position of an entry: the index of its chunk, and its index in that chunk.
type Position = (usize, usize);

impl<K, V> SortedMap<K, V> {
    pub const fn new() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter::new(&[], &self.chunks, &[])
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + Clone {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    pub fn iter_mut(&mut self) -> impl DoubleEndedIterator<Item = (&K, &mut V)> {
        self.chunks.iter_mut().flatten().map(|(key, value)| (&*key, value))
    }

    pub fn values_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut V> {
        self.chunks.iter_mut().flatten().map(|(_, value)| value)
    }

    pub fn into_keys(self) -> impl DoubleEndedIterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    pub fn into_values(self) -> impl DoubleEndedIterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.first()?.first()?;
        Some((key, value))
    }

    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.last()?.last()?;
        Some((key, value))
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at((0, 0))) }
    }

    /// Removes and returns the first entry, if `is_wanted` accepts its key.
    pub fn pop_first_if(&mut self, is_wanted: impl FnOnce(&K) -> bool) -> Option<(K, V)> {
        if is_wanted(self.first_key_value()?.0) { self.pop_first() } else { None }
    }

    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let at = self.chunks.last()?.len().checked_sub(1)?;
        Some(self.remove_at((self.chunks.len() - 1, at)))
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        // As a trait object, so that the code is generated once for each map type and not for each closure.
        self.retain_dyn(&mut keep);
    }

    fn retain_dyn(&mut self, keep: &mut dyn FnMut(&K, &mut V) -> bool) {
        for chunk in &mut self.chunks {
            let before = chunk.len();
            chunk.retain_mut(|(key, value)| keep(key, value));
            self.len -= before - chunk.len();
            if chunk.len() < before {
                release_spare(chunk);
            }
        }
        self.chunks.retain(|chunk| !chunk.is_empty());
    }

    /// Inserts an entry at a position that `search` has returned, and returns where it ends up.
    fn insert_at(&mut self, (mut index, mut at): Position, key: K, value: V) -> Position {
        match self.chunks.get_mut(index) {
            None => self.chunks.push(Vec::new()),
            Some(chunk) if chunk.len() == CHUNK => {
                // Keys often arrive in ascending order. Those fill each chunk, instead of leaving it half empty.
                let split = if at == CHUNK { CHUNK } else { CHUNK / 2 };
                let upper = chunk.split_off(split);
                self.chunks.insert(index + 1, upper);
                if at >= split {
                    (index, at) = (index + 1, at - split);
                }
            }
            Some(_) => {}
        }
        self.chunks[index].insert(at, (key, value));
        self.len += 1;
        (index, at)
    }

    fn remove_at(&mut self, (index, at): Position) -> (K, V) {
        let entry = self.chunks[index].remove(at);
        self.len -= 1;
        if self.chunks.len() > 1 {
            if self.chunks[index].is_empty() {
                self.chunks.remove(index);
                release_spare(&mut self.chunks);
            } else {
                release_spare(&mut self.chunks[index]);
            }
        }
        entry
    }
}

/// Frees the spare capacity of a vector that has become mostly empty.
fn release_spare<T>(vec: &mut Vec<T>) {
    if vec.len() < vec.capacity() / 4 {
        vec.shrink_to(2 * vec.len());
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// The position of `key`, or else the position at which it belongs.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let Some((last, others)) = self.chunks.split_last() else { return Err((0, 0)) };
        let index = others.partition_point(|chunk| chunk[chunk.len() - 1].0.borrow() < key);
        match others.get(index).unwrap_or(last).binary_search_by(|(other, _)| other.borrow().cmp(key)) {
            Ok(at) => Ok((index, at)),
            Err(at) => Err((index, at)),
        }
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (index, at) = self.search(key).ok()?;
        let (key, value) = &self.chunks[index][at];
        Some((key, value))
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        Some(self.get_key_value(key)?.1)
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let (index, at) = self.search(key).ok()?;
        Some(&mut self.chunks[index][at].1)
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok((index, at)) => Some(mem::replace(&mut self.chunks[index][at].1, value)),
            Err(position) => {
                self.insert_at(position, key, value);
                None
            }
        }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let position = self.search(key).ok()?;
        Some(self.remove_at(position).1)
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { position: self.search(&key), map: self, key }
    }

    /// The entries whose keys are in `range`. Unlike in `BTreeMap`, a range that ends before it begins is empty.
    pub fn range(&self, range: impl RangeBounds<K>) -> Iter<'_, K, V> {
        self.between(range.start_bound(), range.end_bound())
    }

    fn between(&self, start: Bound<&K>, end: Bound<&K>) -> Iter<'_, K, V> {
        let Some(last) = self.chunks.last() else { return self.iter() };
        let position = |key, is_after: bool| match self.search(key) {
            Ok((index, at)) => (index, at + usize::from(is_after)),
            Err(position) => position,
        };
        let (first, from) = match start {
            Bound::Included(key) => position(key, false),
            Bound::Excluded(key) => position(key, true),
            Bound::Unbounded => (0, 0),
        };
        let (last, to) = match end {
            Bound::Included(key) => position(key, true),
            Bound::Excluded(key) => position(key, false),
            Bound::Unbounded => (self.chunks.len() - 1, last.len()),
        };
        let chunks = &self.chunks;
        match first.cmp(&last) {
            Ordering::Less => Iter::new(&chunks[first][from..], &chunks[first + 1..last], &chunks[last][..to]),
            Ordering::Equal => Iter::new(&chunks[first][from.min(to)..to], &[], &[]),
            Ordering::Greater => Iter::new(&[], &[], &[]),
        }
    }
}

/// The place of a key in a map, whether or not the map has it.
#[derive(Debug)]
pub struct Entry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    key: K,
    position: Result<Position, Position>,
}

impl<'a, K, V> Entry<'a, K, V> {
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        let (index, at) = match self.position {
            Ok(position) => position,
            Err(position) => self.map.insert_at(position, self.key, make()),
        };
        &mut self.map.chunks[index][at].1
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: Hash, V: Hash> Hash for SortedMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.len);
        self.iter().for_each(|entry| entry.hash(state));
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    #[track_caller]
    #[expect(clippy::expect_used, reason = "indexing panics, as with any map")]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has no such key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = Flatten<vec::IntoIter<Vec<(K, V)>>>;

    fn into_iter(self) -> Self::IntoIter {
        self.chunks.into_iter().flatten()
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
