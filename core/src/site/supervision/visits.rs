//! Counts the registry records and instances that a step visits. Simulations check the count against a bound (check
//! ROBUST in `simtests/README.md`). Without the `buggify` feature the counter is compiled out.

#[cfg(feature = "buggify")]
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A counter that equality and hashing ignore, so that it does not affect comparisons of the surrounding state.
#[derive(Default)]
pub(crate) struct VisitCounter {
    #[cfg(feature = "buggify")]
    count: AtomicUsize,
}

impl VisitCounter {
    /// Counts `more` visits.
    #[inline]
    pub(crate) fn add(&self, more: usize) {
        #[cfg(feature = "buggify")]
        // Only one thread drives a node at a time, so a separate load and store lose no count, and are cheaper than
        // `fetch_add`.
        self.count.store(self.count.load(Relaxed) + more, Relaxed);
        #[cfg(not(feature = "buggify"))]
        let _ = more;
    }

    #[cfg(feature = "buggify")]
    pub(crate) fn count(&self) -> usize {
        self.count.load(Relaxed)
    }
}

impl Clone for VisitCounter {
    fn clone(&self) -> Self {
        let looks = Self::default();
        #[cfg(feature = "buggify")]
        looks.add(self.count());
        looks
    }
}

impl core::fmt::Debug for VisitCounter {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Looks")
    }
}

impl PartialEq for VisitCounter {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for VisitCounter {}

impl core::hash::Hash for VisitCounter {
    fn hash<H: core::hash::Hasher>(&self, _: &mut H) {}
}
