//! The children whose starts have changed lately, so that a save need not list the others.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// The journal has room for this many changes, and one more for each few children. After more changes than that, a
/// whole list costs little more than the changes do.
const MIN_LEN: usize = 1_024;
const CHILDREN_PER_CHANGE: usize = 4;

#[derive(Clone, Debug, Default)]
pub(crate) struct Journal {
    /// The hash of each changed child, oldest first.
    hashes: VecDeque<u64>,
    /// How many changes there have been in all.
    position: u64,
}

impl Journal {
    pub(super) fn record(&mut self, hash: u64, children: usize) {
        let surplus = (self.hashes.len() + 1).saturating_sub(MIN_LEN + children / CHILDREN_PER_CHANGE);
        for _ in 0..surplus {
            self.hashes.pop_front();
        }

        self.hashes.push_back(hash);
        self.position += 1;
    }

    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// The changes since `position`; `None` if the journal no longer has them all.
    pub(crate) fn since(&self, position: u64) -> Option<Vec<u64>> {
        let count = usize::try_from(self.position.checked_sub(position)?).ok()?;
        let first = self.hashes.len().checked_sub(count)?;
        Some(self.hashes.range(first..).copied().collect())
    }
}
