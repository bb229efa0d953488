//! A sorted map of children that finds a key in constant time.
//!
//! Keys are hashes already, so their leading bits can choose a bucket. This is linear hashing (Litwin, 1980) on the
//! reversed hash: each bucket holds one contiguous range of keys, and an insert splits at most one bucket. So no step
//! pays for moving the whole table.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::hint::black_box;
use core::ops::Bound;
use core::{fmt, iter};

use super::{Key, RangeStart};

/// The mean number of entries in a bucket at which the map grows. It shrinks at a mean of one.
const MAX_LOAD_FACTOR: usize = 3;
/// The maximum number of entries in a bucket. Only ids that were deliberately chosen to collide reach it.
const BUCKET_OVERFLOW_LEN: usize = 32;
/// The number of entries below which `prefetch` does nothing, since so small a map is in the processor's cache anyway.
const MIN_PREFETCH_LEN: usize = 2_048;

/// A map that iterates in the order of its keys. Maps with equal entries are equal, whatever their history.
#[derive(Clone)]
pub(crate) struct KeyMap<V> {
    /// The buckets, of which there is always at least one. Each is sorted, and has no spare capacity.
    buckets: Vec<Vec<(Key, V)>>,
    /// The entries whose buckets were full, so that colliding ids cost no more than a B-tree does.
    overflow: BTreeMap<Key, V>,
    len: usize,
}

impl<V> KeyMap<V> {
    pub(crate) fn new() -> Self {
        Self { buckets: alloc::vec![Vec::new()], overflow: BTreeMap::new(), len: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&V> {
        let bucket = &self.buckets[self.bucket_of(key.hash).0];
        bucket
            .iter()
            .find(|(other, _)| other == key)
            .map(|(_, value)| value)
            .or_else(|| self.overflow.get(key))
    }

    pub(crate) fn get_mut(&mut self, key: &Key) -> Option<&mut V> {
        let at = self.bucket_of(key.hash).0;
        let bucket = &mut self.buckets[at];
        bucket
            .iter_mut()
            .find(|(other, _)| other == key)
            .map(|(_, value)| value)
            .or_else(|| self.overflow.get_mut(key))
    }

    /// Loads the buckets of these hashes into the processor's cache. The processor can run these memory loads in
    /// parallel, whereas separate lookups would wait for each in turn.
    pub(crate) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        if self.len < MIN_PREFETCH_LEN {
            return;
        }
        let places: Vec<usize> = hashes.map(|hash| self.bucket_of(hash).0).collect();
        let buckets: Vec<&[(Key, V)]> = places.iter().map(|at| &*self.buckets[*at]).collect();
        black_box(buckets.iter().copied().flatten().fold(0, |all, (key, _)| all ^ key.hash));
    }

    /// Inserts an entry, or replaces the value of its key.
    pub(crate) fn insert(&mut self, key: Key, value: V) {
        let at = self.bucket_of(key.hash).0;
        let bucket = &mut self.buckets[at];
        match search(bucket, &key) {
            Ok(at) => bucket[at].1 = value,
            Err(at) if bucket.len() < BUCKET_OVERFLOW_LEN && !self.overflow.contains_key(&key) => {
                bucket.reserve_exact(1);
                bucket.insert(at, (key, value));
                self.len += 1;
            }
            Err(_) => self.len += usize::from(self.overflow.insert(key, value).is_none()),
        }

        if self.len > MAX_LOAD_FACTOR * self.buckets.len() {
            self.split();
        }
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        let at = self.bucket_of(key.hash).0;
        let bucket = &mut self.buckets[at];
        let removed = search(bucket, key)
            .ok()
            .map(|at| bucket.remove(at).1)
            .or_else(|| self.overflow.remove(key));
        bucket.shrink_to_fit();
        self.len -= usize::from(removed.is_some());

        if self.len + 1 < self.buckets.len() {
            self.undo_last_split();
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Key, &V)> {
        self.iter_from(&RangeStart::Hash(0))
    }

    /// The entries from `from` on, in order.
    pub(crate) fn iter_from(&self, from: &RangeStart) -> impl Iterator<Item = (&Key, &V)> + use<'_, V> {
        let (first, last_hash) = self.bucket_of(from.hash());
        let first = &self.buckets[first];
        let first = first[first.partition_point(|(key, _)| from.is_after(key))..].iter();
        let next = |last_hash: u64| Some(self.bucket_of(last_hash.checked_add(1)?));
        let rest = iter::successors(next(last_hash), move |(_, last_hash)| next(*last_hash));
        let mut entries = first.chain(rest.flat_map(|(at, _)| &self.buckets[at])).peekable();
        let overflow = (!self.overflow.is_empty()).then(|| self.overflow.range((from.bound(), Bound::Unbounded)));
        let mut overflow = overflow.unwrap_or_default().peekable();
        iter::from_fn(move || {
            let spilled = overflow.next_if(|(key, _)| entries.peek().is_none_or(|(other, _)| *key < other));
            spilled.or_else(|| entries.next().map(|(key, value)| (key, value)))
        })
    }

    /// The index of a hash's bucket, and the highest hash in that bucket's range.
    fn bucket_of(&self, hash: u64) -> (usize, u64) {
        let size = self.buckets.len().next_power_of_two();
        let at = hash.reverse_bits() as usize & (size - 1);
        let half = size / 2;
        let bits = size.ilog2();
        let is_split = at | half < self.buckets.len();
        if is_split {
            (at, hash | u64::MAX >> bits)
        } else {
            (at & !half, hash | u64::MAX >> (bits - 1))
        }
    }

    /// Adds a bucket, which takes over the upper half of another's range.
    fn split(&mut self) {
        let bit = self.buckets.len().ilog2();
        let at = self.buckets.len() - (1 << bit);
        let lower = &mut self.buckets[at];
        let upper = lower.split_off(lower.partition_point(|(key, _)| key.hash << bit >> 63 == 0));
        lower.shrink_to_fit();
        self.buckets.push(upper);
    }

    /// Undoes the last split.
    fn undo_last_split(&mut self) {
        let Some(upper) = self.buckets.pop() else { return };
        let at = self.buckets.len() - (1 << self.buckets.len().ilog2());
        self.buckets[at].reserve_exact(upper.len());
        self.buckets[at].extend(upper);

        if self.buckets.len() < self.buckets.capacity() / 4 {
            self.buckets.shrink_to_fit();
        }
    }
}

/// The position of `key` in a bucket, or the position at which it belongs.
fn search<V>(bucket: &[(Key, V)], key: &Key) -> Result<usize, usize> {
    // Use a linear scan: it lets the processor fetch the entries in parallel, which a binary search does not.
    let is_before = |other: &Key| other.hash < key.hash || (other.hash == key.hash && other.id < key.id);
    let at = bucket.iter().filter(|(other, _)| is_before(other)).count();
    if bucket.get(at).is_some_and(|(other, _)| other == key) {
        Ok(at)
    } else {
        Err(at)
    }
}

impl<V: PartialEq> PartialEq for KeyMap<V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<V: Eq> Eq for KeyMap<V> {}

impl<V: Hash> Hash for KeyMap<V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        for entry in self.iter() {
            entry.hash(state);
        }
    }
}

impl<V: fmt::Debug> fmt::Debug for KeyMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use alloc::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::id::ChildId;

    /// Keys that repeat, collide, share a long prefix, and lie at both ends of the hash space.
    fn key() -> impl Strategy<Value = Key> {
        let hash = prop_oneof![(0..64_u64).prop_map(|top| top << 58), 0..60_u64, u64::MAX - 2.., any::<u64>()];
        (hash, prop_oneof![Just("a"), Just("b")]).prop_map(|(hash, id)| Key { hash, id: ChildId::new(id).unwrap() })
    }

    fn assert_same(map: &mut KeyMap<usize>, model: &BTreeMap<Key, usize>, key: &Key) {
        assert_eq!((map.len(), map.get(key)), (model.len(), model.get(key)));
        let after = model.iter().filter(|(other, _)| *other > key);
        assert!(map.iter_from(&RangeStart::After(key.clone())).eq(after));
        let from = model.iter().filter(|(other, _)| other.hash >= key.hash);
        assert!(map.iter_from(&RangeStart::Hash(key.hash)).eq(from));
        assert_eq!(map.get_mut(key).as_deref(), model.get(key));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn key_map_behaves_like_a_btree(keys in proptest::collection::vec(key(), 0..200)) {
            let mut map = KeyMap::new();
            let mut model = BTreeMap::new();
            for (value, key) in keys.iter().enumerate() {
                map.insert(key.clone(), value);
                model.insert(key.clone(), value);
                assert_same(&mut map, &model, key);
            }
            prop_assert!(map.iter().eq(&model));
            prop_assert!(map.buckets.iter().all(|bucket| bucket.len() <= BUCKET_OVERFLOW_LEN));

            for key in &keys {
                map.remove(key);
                model.remove(key);
                assert_same(&mut map, &model, key);
            }
            prop_assert_eq!(map.buckets.len(), 1);
        }
    }
}
