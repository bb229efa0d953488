//! A sorted map and a sorted set for the tables that each child may have, such as its metadata or its timers.
//!
//! Most of these tables have one entry, for which a `BTreeMap` allocates a node of eleven. So a table begins as a list
//! without spare room, and becomes a tree only once it is long.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, btree_map};
use alloc::vec::Vec;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::hash::{Hash, Hasher};
use core::{fmt, slice};

/// The most entries of a list. Each insertion may move all of them.
const MAX_LISTED: usize = 32;

/// A map that iterates, compares, hashes and prints like a `BTreeMap`.
#[derive(Clone)]
pub struct CompactMap<K, V>(Entries<K, V>);

#[derive(Clone)]
#[expect(clippy::box_collection, reason = "keeps the map as small as a list")]
enum Entries<K, V> {
    /// Sorted by key.
    List(Vec<(K, V)>),
    Tree(Box<BTreeMap<K, V>>),
}

fn search<K: Borrow<Q>, V, Q: Ord + ?Sized>(list: &[(K, V)], key: &Q) -> Result<usize, usize> {
    list.binary_search_by(|(other, _)| other.borrow().cmp(key))
}

impl<K, V> CompactMap<K, V> {
    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.iter().len()
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The entries, sorted by key.
    pub fn iter(&self) -> Iter<'_, K, V> {
        match &self.0 {
            Entries::List(list) => Iter::List(list.iter()),
            Entries::Tree(tree) => Iter::Tree(tree.iter()),
        }
    }

    /// The keys, in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// The values, in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

impl<K: Ord, V> CompactMap<K, V> {
    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        match &self.0 {
            Entries::List(list) => search(list, key).ok().map(|at| &list[at].1),
            Entries::Tree(tree) => tree.get(key),
        }
    }

    /// The value of a key, to change it.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        match &mut self.0 {
            Entries::List(list) => search(list, key).ok().map(|at| &mut list[at].1),
            Entries::Tree(tree) => tree.get_mut(key),
        }
    }

    /// Whether the key has a value.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// Sets a key, and returns its previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let list = match &mut self.0 {
            Entries::List(list) => list,
            Entries::Tree(tree) => return tree.insert(key, value),
        };

        match search(list, &key) {
            Ok(at) => return Some(core::mem::replace(&mut list[at].1, value)),
            Err(at) if list.len() < MAX_LISTED => {
                list.reserve_exact(1);
                list.insert(at, (key, value));
            }
            Err(_) => {
                // Unlike `collect`, `extend` compiles no sort.
                let mut tree = BTreeMap::new();
                tree.extend(list.drain(..).chain([(key, value)]));
                self.0 = Entries::Tree(Box::new(tree));
            }
        }

        None
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match &mut self.0 {
            Entries::List(list) => search(list, key).ok().map(|at| list.remove(at).1),
            Entries::Tree(tree) => tree.remove(key),
        }
    }

    /// Removes the entry with the lowest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        match &mut self.0 {
            Entries::List(list) => (!list.is_empty()).then(|| list.remove(0)),
            Entries::Tree(tree) => tree.pop_first(),
        }
    }

    /// Removes the entries that fail `keep`.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        match &mut self.0 {
            Entries::List(list) => list.retain_mut(|(key, value)| keep(key, value)),
            Entries::Tree(tree) => tree.retain(keep),
        }
    }

    /// The values, in the order of their keys.
    pub fn into_values(mut self) -> impl Iterator<Item = V> {
        core::iter::from_fn(move || self.pop_first().map(|(_, value)| value))
    }
}

/// The entries of a [`CompactMap`].
#[derive(Debug)]
#[must_use]
pub enum Iter<'a, K, V> {
    /// Those of a short map.
    List(slice::Iter<'a, (K, V)>),
    /// Those of a map that has been long.
    Tree(btree_map::Iter<'a, K, V>),
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::List(list) => list.next().map(|(key, value)| (key, value)),
            Self::Tree(tree) => tree.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::List(list) => list.size_hint(),
            Self::Tree(tree) => tree.size_hint(),
        }
    }
}

impl<K, V> ExactSizeIterator for Iter<'_, K, V> {}

impl<'a, K, V> IntoIterator for &'a CompactMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K, V> Default for CompactMap<K, V> {
    fn default() -> Self {
        Self(Entries::List(Vec::new()))
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for CompactMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for CompactMap<K, V> {}

impl<K: Ord, V: Ord> PartialOrd for CompactMap<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<K: Ord, V: Ord> Ord for CompactMap<K, V> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other)
    }
}

impl<K: Hash, V: Hash> Hash for CompactMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.len());
        for entry in self {
            entry.hash(state);
        }
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for CompactMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

/// The keys of a [`CompactMap`] without values.
#[derive(Debug)]
pub struct CompactSet<K>(CompactMap<K, ()>);

impl<K: Ord> CompactSet<K> {
    /// Adds a key.
    pub fn insert(&mut self, key: K) {
        self.0.insert(key, ());
    }

    /// Whether the set has the key.
    pub fn contains(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    /// Whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys, in order.
    pub fn iter(&self) -> impl Iterator<Item = &K> {
        self.0.keys()
    }
}

impl<K> Default for CompactSet<K> {
    fn default() -> Self {
        Self(CompactMap::default())
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use core::hash::{BuildHasher, BuildHasherDefault};

    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::util::ordered::ShortKeyHasher;

    #[test]
    fn a_compact_map_acts_like_a_tree_at_any_length() {
        let hasher = BuildHasherDefault::<ShortKeyHasher>::default();
        let mut random = ChaCha8Rng::seed_from_u64(1);
        for (keys, becomes_tree) in [(3, false), (MAX_LISTED, false), (4 * MAX_LISTED, true)] {
            let mut map = CompactMap::default();
            let mut tree = BTreeMap::new();
            for value in 0..1_000_usize {
                let before = (map.clone(), tree.clone());
                let key = random.random_range(0..keys);
                match random.random_range(0..10) {
                    0 => assert_eq!(map.pop_first(), tree.pop_first()),
                    1 => assert_eq!(map.remove(&key), tree.remove(&key)),
                    2 => {
                        map.retain(|other, _| *other != key);
                        tree.retain(|other, _| *other != key);
                    }
                    3 => assert_eq!(map.get_mut(&key), tree.get_mut(&key)),
                    _ => assert_eq!(map.insert(key, value), tree.insert(key, value)),
                }

                assert_eq!((map.len(), map.get(&key)), (tree.len(), tree.get(&key)));
                assert_eq!((map.cmp(&before.0), map == before.0), (tree.cmp(&before.1), tree == before.1));
                assert_eq!(hasher.hash_one(&map), hasher.hash_one(&tree));
            }

            assert_eq!(matches!(map.0, Entries::Tree(_)), becomes_tree);
            assert_eq!(format!("{map:?}"), format!("{tree:?}"));
            assert!(map.into_values().eq(tree.into_values()));
        }
    }
}
