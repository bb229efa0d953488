//! Collects the few items of a decision about one child.

use smallvec::SmallVec;

/// Like `collect`, whose preparation for a long iterator costs more than pushing an item or two.
#[inline]
pub(crate) fn collect_few<T, const N: usize>(items: impl Iterator<Item = T>) -> SmallVec<T, N> {
    let mut few = SmallVec::new();
    for item in items {
        few.push(item);
    }
    few
}
