//! Maps and sets that keep the order of insertion.
//!
//! Their hasher has no secret, so a peer can choose keys that collide. Use them only for a bounded number of keys, for
//! which a linear search would do in the worst case. Removal must be `shift_remove`, which is linear too, so a long
//! queue needs another type.

use core::hash::{BuildHasherDefault, Hash, Hasher};
use core::ops::{Deref, DerefMut};

use indexmap::{IndexMap, IndexSet};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) type OrderedMap<K, V> = Ordered<IndexMap<K, V, BuildHasherDefault<ShortKeyHasher>>>;
pub(crate) type OrderedSet<T> = Ordered<IndexSet<T, BuildHasherDefault<ShortKeyHasher>>>;

/// Compares and hashes a collection with its order, which `indexmap` ignores. The model checker would otherwise merge
/// states that act differently.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ordered<C>(C);

impl<C> Deref for Ordered<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.0
    }
}

impl<C> DerefMut for Ordered<C> {
    fn deref_mut(&mut self) -> &mut C {
        &mut self.0
    }
}

macro_rules! by_order {
    ($alias:ident<$($of:ident),*>) => {
        impl<$($of: PartialEq),*> PartialEq for $alias<$($of),*> {
            fn eq(&self, other: &Self) -> bool {
                self.as_slice() == other.as_slice()
            }
        }

        impl<$($of: Eq),*> Eq for $alias<$($of),*> {}

        impl<$($of: Hash),*> Hash for $alias<$($of),*> {
            fn hash<H: Hasher>(&self, state: &mut H) {
                self.as_slice().hash(state);
            }
        }
    };
}

by_order!(OrderedMap<K, V>);
by_order!(OrderedSet<T>);

/// A hasher for short keys. The streaming hasher of xxh3 would set up half a kilobyte for each key.
#[derive(Default)]
pub(crate) struct ShortKeyHasher(u64);

impl Hasher for ShortKeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use core::hash::BuildHasher;

    use super::*;

    #[test]
    fn the_order_counts_in_comparisons_and_hashes() {
        let both = |keys: [u8; 2]| -> (OrderedSet<u8>, OrderedMap<u8, ()>) {
            (Ordered(keys.into_iter().collect()), Ordered(keys.map(|key| (key, ())).into_iter().collect()))
        };
        let (set, map) = both([1, 2]);

        let (other_set, other_map) = both([2, 1]);
        let hasher = BuildHasherDefault::<ShortKeyHasher>::default();
        assert!(set != other_set && hasher.hash_one(&set) != hasher.hash_one(&other_set));
        assert!(map != other_map && hasher.hash_one(&map) != hasher.hash_one(&other_map));
        assert_eq!((set, map), both([1, 2]));
    }
}
