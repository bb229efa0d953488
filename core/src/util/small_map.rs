//! A map in a sorted vector, for tables that the number of nodes, hubs or kinds bounds.
//!
//! It compiles to far less code than a `BTreeMap`. Insertion and removal are linear, so a table that can grow much
//! beyond a thousand entries needs the tree.

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::fmt;
use core::ops::{Deref, DerefMut};

use litemap::LiteMap;

/// Up to this many entries, testing each key for equality costs less than a binary search, which must order names.
const MAX_SCANNED_LEN: usize = 8;

/// A `LiteMap` that reads, prints and hashes like a `BTreeMap`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct SmallMap<K, V>(LiteMap<K, V>);

impl<K, V> SmallMap<K, V> {
    pub(crate) const fn new() -> Self {
        Self(LiteMap::new())
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }
}

impl<K: Ord, V> SmallMap<K, V> {
    pub(crate) fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        if self.len() <= MAX_SCANNED_LEN {
            return self.iter().find(|(other, _)| (*other).borrow() == key);
        }
        self.get_indexed(self.find_index(key).ok()?)
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        if self.len() <= MAX_SCANNED_LEN {
            return self
                .iter_mut()
                .find(|(other, _)| (*other).borrow() == key)
                .map(|(_, value)| value);
        }
        self.0.get_mut(key)
    }

    pub(crate) fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).is_some()
    }

    pub(crate) fn pop_last(&mut self) -> Option<(K, V)> {
        let mut entries = core::mem::take(&mut self.0).into_tuple_vec();
        let last = entries.pop();
        self.0 = LiteMap::from_sorted_store_unchecked(entries);
        last
    }
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K, V> Deref for SmallMap<K, V> {
    type Target = LiteMap<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<K, V> DerefMut for SmallMap<K, V> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SmallMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

/// Inserts one by one, because `LiteMap` would compile a sort for each type.
impl<K: Ord, V> Extend<(K, V)> for SmallMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SmallMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K, V> IntoIterator for SmallMap<K, V> {
    type Item = (K, V);
    type IntoIter = <Vec<(K, V)> as IntoIterator>::IntoIter;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a, K, V> IntoIterator for &'a SmallMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = <&'a LiteMap<K, V> as IntoIterator>::IntoIter;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::format;
    use core::hash::{BuildHasher, BuildHasherDefault};

    use super::*;
    use crate::util::ordered::ShortKeyHasher;

    #[test]
    fn a_small_map_acts_like_a_tree() {
        let entries = [(3_u8, 'a'), (1, 'b'), (3, 'c'), (2, 'd'), (5, 'e')];
        let mut map = SmallMap::from_iter(entries);
        let mut tree = BTreeMap::from_iter(entries);
        assert_eq!(map.get_key_value(&3), Some((&3, &'c')), "the last duplicate wins");
        assert_eq!(map.get_key_value(&4), None);
        assert_eq!(map.insert(1, 'f'), tree.insert(1, 'f'));
        assert_eq!(map.remove(&2), tree.remove(&2));
        assert_eq!(map.pop_last(), tree.pop_last());
        assert_eq!(format!("{map:?}"), format!("{tree:?}"));

        let hasher = BuildHasherDefault::<ShortKeyHasher>::default();
        assert_eq!(hasher.hash_one(&map), hasher.hash_one(&tree));
        assert!(map.into_iter().eq(tree));
    }

    #[test]
    fn scans_and_searches_agree_with_a_tree() {
        for len in 0..2 * MAX_SCANNED_LEN {
            let entries = (0..len).map(|value| (2 * value + 1, value));
            let mut map = SmallMap::from_iter(entries.clone());
            let mut tree = BTreeMap::from_iter(entries);
            for key in 0..=2 * len {
                assert_eq!(map.get_key_value(&key), tree.get_key_value(&key));
                assert_eq!(map.get_mut(&key), tree.get_mut(&key));
            }
        }
    }
}
