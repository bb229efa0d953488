//! Collects the few items of a decision about one child.

use smallvec::{Array, SmallVec};

/// Like `collect`, whose preparation for a long iterator costs more than pushing an item or two.
#[inline]
pub(crate) fn collect_few<A: Array>(items: impl Iterator<Item = A::Item>) -> SmallVec<A> {
    let mut few = SmallVec::new();
    for item in items {
        few.push(item);
    }
    few
}
