//! How much a step looks at, in what grows with the number of children: records of the registry, and instances. Counted
//! in simulations, which hold it against a bound (S27); elsewhere there is nothing to count with.

#[cfg(feature = "buggify")]
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A count that is no part of the state it is kept in: two states that differ in it are equal.
#[derive(Default)]
pub(crate) struct Looks {
    #[cfg(feature = "buggify")]
    count: AtomicUsize,
}

impl Looks {
    /// So many more were looked at.
    #[inline]
    pub(crate) fn add(&self, more: usize) {
        #[cfg(feature = "buggify")]
        // Only one thread drives a node at a time, so this loses no count, and is cheaper than `fetch_add`.
        self.count.store(self.count.load(Relaxed) + more, Relaxed);
        #[cfg(not(feature = "buggify"))]
        let _ = more;
    }

    /// How many there were in all.
    #[cfg(feature = "buggify")]
    pub(crate) fn count(&self) -> usize {
        self.count.load(Relaxed)
    }
}

impl Clone for Looks {
    fn clone(&self) -> Self {
        let looks = Self::default();
        #[cfg(feature = "buggify")]
        looks.add(self.count());
        looks
    }
}

impl core::fmt::Debug for Looks {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Looks")
    }
}

impl PartialEq for Looks {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Looks {}

impl core::hash::Hash for Looks {
    fn hash<H: core::hash::Hasher>(&self, _: &mut H) {}
}
