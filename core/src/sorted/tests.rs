//! Compares the map with `BTreeMap` under random operations.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use core::ops::Bound::{self, Excluded, Included, Unbounded};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::map::CHUNK;
use super::{SortedMap, SortedSet, sort_short_by_key};

fn bound(rng: &mut ChaCha8Rng, key: usize) -> Bound<usize> {
    [Included(key), Excluded(key), Unbounded][rng.random_range(0..3)]
}

/// Takes the entries of a random range from both ends, in a random order.
fn assert_same_range(rng: &mut ChaCha8Rng, map: &SortedMap<usize, u32>, model: &BTreeMap<usize, u32>, keys: usize) {
    let from = rng.random_range(0..keys);
    let to = rng.random_range(from + 1..=keys);
    let range = (bound(rng, from), bound(rng, to));
    let (mut ours, mut theirs) = (map.range(range), model.range(range));
    loop {
        assert!(ours.size_hint().0 <= theirs.clone().count());
        let (got, expected) =
            if rng.random() { (ours.next(), theirs.next()) } else { (ours.next_back(), theirs.next_back()) };
        assert_eq!(got, expected, "{range:?}");
        if got.is_none() {
            return;
        }
    }
}

#[test]
fn behaves_like_a_btree_while_it_grows_and_shrinks() {
    for (seed, keys) in (0..).zip([3, CHUNK, 2 * CHUNK, 12 * CHUNK]) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (mut map, mut model) = (SortedMap::new(), BTreeMap::new());
        for step in 0..12_000 {
            let (key, grows) = (rng.random_range(0..keys), step / 2_000 % 2 == 0);
            match rng.random_range(0..100) {
                0..40 if grows => assert_eq!(map.insert(key, step), model.insert(key, step)),
                40..80 if grows => assert_eq!(map.entry(key).or_insert(step), model.entry(key).or_insert(step)),
                0..88 => assert_eq!(map.remove(&key), model.remove(&key)),
                88..91 => assert_eq!(map.pop_first(), model.pop_first()),
                91..94 => assert_eq!(map.pop_last(), model.pop_last()),
                94 => {
                    map.retain(|other, _| !(key..key + CHUNK).contains(other));
                    model.retain(|other, _| !(key..key + CHUNK).contains(other));
                }
                _ => assert_same_range(&mut rng, &map, &model, keys),
            }
            assert_eq!((map.len(), map.get(&key)), (model.len(), model.get(&key)));
            assert_eq!(
                (map.first_key_value(), map.last_key_value()),
                (model.first_key_value(), model.last_key_value())
            );
            if step % 200 == 0 {
                assert_eq!(format!("{map:?}"), format!("{model:?}"));
                assert!(map.clone().into_iter().eq(model.clone()) && map.iter_mut().eq(model.iter_mut()));
            }
        }
    }
}

#[test]
fn equality_ignores_the_order_of_insertion() {
    let (ascending, mut descending): (SortedSet<_>, SortedSet<_>) = ((0..500).collect(), (0..500).rev().collect());
    assert_eq!(ascending, descending);
    assert!(ascending.iter().copied().eq(0..500));
    descending.remove(&7);
    assert!(ascending != descending && descending.is_subset(&ascending));
    assert_eq!(ascending.difference(&descending).collect::<Vec<_>>(), [&7]);
}

#[test]
fn short_sort_is_stable() {
    let mut numbers = [31, 12, 30, 11, 25, 10];
    sort_short_by_key(&mut numbers, |number| number / 10);
    assert_eq!(numbers, [12, 11, 10, 25, 31, 30]);
}

#[test]
fn range_that_ends_before_it_begins_is_empty() {
    let set: SortedSet<usize> = (0..500).collect();
    for (from, to) in [(5, 3), (400, 3), (CHUNK, CHUNK - 1), (CHUNK - 1, CHUNK - 1)] {
        assert_eq!(set.range((Excluded(from), Included(to))).next(), None);
    }
}
