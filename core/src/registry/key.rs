//! Keys, which order children, and dots, which identify starts.

use serde::{Deserialize, Serialize};

use crate::hashing::stable_hash;
use crate::id::ChildId;

/// A child's id with its hash. The registry is sorted by key, so an arc of the hash ring and a bucket of the digest are
/// each one contiguous range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) hash: u64,
    pub(crate) id: ChildId,
}

impl Key {
    pub(crate) fn new(id: &ChildId) -> Self {
        Self { hash: stable_hash(id.as_str().as_bytes()), id: id.clone() }
    }
}

/// The unique id of a start: the incarnation that accepted it (a 16-bit index into the registry's table of
/// incarnations), and a 48-bit counter. Packed into one word, since each child stores two dots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Dot(u64);

impl Dot {
    /// The exclusive upper bound of a dot's counter.
    pub(crate) const COUNTER_END: u64 = 1 << 48;

    /// Creates a dot. A counter that is too large is clamped to the maximum.
    pub(crate) fn new(origin: u16, counter: u64) -> Self {
        Dot(u64::from(origin) << 48 | counter.min(Dot::COUNTER_END - 1))
    }

    pub(crate) fn origin(self) -> u16 {
        u16::try_from(self.0 >> 48).unwrap_or(u16::MAX)
    }

    pub(crate) fn counter(self) -> u64 {
        self.0 & (Dot::COUNTER_END - 1)
    }
}

impl core::fmt::Debug for Dot {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "Dot({}, {})", self.origin(), self.counter())
    }
}
