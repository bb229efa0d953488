//! A set of start counters, stored as a sparse bitmap. A joining node receives starts in hash order rather than counter
//! order, so it must track nearly every counter individually until the last start arrives. The bitmap lets a million of
//! them fit the processor's cache.

use alloc::collections::BTreeMap;

/// Maps `counter / 64` to a 64-bit mask. Empty masks are not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Counters(BTreeMap<u64, u64>);

fn bit(counter: u64) -> u64 {
    1 << (counter % 64)
}

impl Counters {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.values().map(|word| word.count_ones() as usize).sum()
    }

    pub(super) fn contains(&self, counter: u64) -> bool {
        self.0.get(&(counter / 64)).is_some_and(|word| word & bit(counter) != 0)
    }

    pub(super) fn insert(&mut self, counter: u64) {
        *self.0.entry(counter / 64).or_default() |= bit(counter);
    }

    /// Removes a counter. Returns whether it was in the set.
    pub(super) fn remove(&mut self, counter: u64) -> bool {
        self.clear(counter / 64, bit(counter))
    }

    /// Removes all counters up to and including `last`.
    pub(super) fn remove_upto(&mut self, last: u64) {
        self.0 = self.0.split_off(&(last / 64));
        self.clear(last / 64, bit(last) | (bit(last) - 1));
    }

    fn clear(&mut self, at: u64, bits: u64) -> bool {
        let Some(word) = self.0.get_mut(&at).filter(|word| **word & bits != 0) else { return false };
        *word &= !bits;
        if *word == 0 {
            self.0.remove(&at);
        }
        true
    }

    /// Iterates over the counters in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|(at, word)| {
            let rests = core::iter::successors(Some(*word), |rest| Some(rest & (rest - 1)).filter(|rest| *rest != 0));
            rests.map(move |rest| at * 64 + u64::from(rest.trailing_zeros()))
        })
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use proptest::prelude::*;

    use super::Counters;

    proptest! {
        #[test]
        fn counters_behave_like_a_set(steps in proptest::collection::vec((0..8, prop_oneof![0..200_u64, u64::MAX - 2..]), 0..100)) {
            let mut counters = Counters::default();
            let mut set = BTreeSet::new();
            for (step, counter) in steps {
                prop_assert_eq!(counters.contains(counter), set.contains(&counter));
                match step {
                    0 => {
                        counters.remove_upto(counter);
                        set.retain(|other| *other > counter);
                    }
                    1 | 2 => prop_assert_eq!(counters.remove(counter), set.remove(&counter)),
                    _ => {
                        counters.insert(counter);
                        set.insert(counter);
                    }
                }
                prop_assert!(counters.iter().eq(set.iter().copied()) && counters.is_empty() == set.is_empty());
            }
        }
    }
}
