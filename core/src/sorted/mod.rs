//! An ordered map and set that behave like `BTreeMap` and `BTreeSet`, but compile to a fraction of their code.
//!
//! The compiler generates a collection's code again for each key and value type, and this project has hundreds of
//! those. The standard B-trees would be a third of its machine code and a seventh of its build time. Public interfaces
//! and stored types use the standard collections.
//!
//! **Unstable:** this module is public only for the other crates of ProcessHub. Any release may change it.

mod iter;
mod map;
mod set;
#[cfg(test)]
mod tests;

pub use iter::Iter;
pub use map::{Entry, SortedMap};
pub use set::SortedSet;

/// A stable sort for lists with about one item for each node. `sort_by_key` compiles to 20 KB for each use.
pub fn sort_short_by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    for next in 1..items.len() {
        let own = key(&items[next]);
        let place = items[..next].partition_point(|item| key(item) <= own);
        (place..next).rev().for_each(|at| items.swap(at, at + 1));
    }
}
