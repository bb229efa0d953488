//! The rule for a child's belongings: its named timers, its watches and its subscriptions. All drivers share the rule.
//!
//! A successor runs `start` again, and so makes belongings that its predecessor has had before. With a state, the
//! predecessor decides each name that it holds, or that its own `start` has made. Without a state, `start` wins.

use alloc::vec::Vec;

use crate::util::compact::{CompactMap, CompactSet};

/// One instance's belongings of one sort. `N` is a name, and `T` the driver's handle.
#[derive(Debug)]
pub struct Held<N, T> {
    /// The belongings that have not ended.
    pub open: CompactMap<N, T>,
    /// The names that the instance has made before it served. Only these are remembered after their end, so the
    /// memory does not grow with the child's age.
    pub from_start: CompactSet<N>,
}

impl<N, T> Default for Held<N, T> {
    fn default() -> Self {
        Self { open: CompactMap::default(), from_start: CompactSet::default() }
    }
}

impl<N: Ord, T> Held<N, T> {
    /// The belongings from `start` that have ended. They travel, so that the successor's `start` does not revive them.
    pub fn ended(&self) -> impl Iterator<Item = &N> {
        self.from_start.iter().filter(|name| !self.open.contains_key(name))
    }

    /// The open belongings that a successor's `start` would not make again.
    pub fn made_later(&self) -> impl Iterator<Item = (&N, &T)> {
        self.open.iter().filter(|(name, _)| !self.from_start.contains(name))
    }

    /// Selects the entries of a predecessor that replace the successor's own. An entry of `None` ends a belonging.
    pub fn inherited<P>(own: Option<&Self>, mut entries: Vec<(N, Option<P>)>, has_state: bool) -> Vec<(N, Option<P>)> {
        if !has_state && let Some(own) = own {
            entries.retain(|(name, _)| !own.from_start.contains(name));
        }
        entries
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn the_predecessor_decides_with_a_state_and_start_without() {
        let mut own = Held::default();
        for name in ["a", "b", "new"] {
            own.open.insert(name, ());
            own.from_start.insert(name);
        }

        let entries = vec![("a", Some(1)), ("b", None), ("later", Some(2))];
        assert_eq!(Held::inherited(Some(&own), entries.clone(), true), entries);
        assert_eq!(Held::inherited(Some(&own), entries, false), [("later", Some(2))]);
    }
}
