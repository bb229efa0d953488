//! A FIFO queue of children, without duplicates.

use alloc::collections::BTreeMap;

use crate::registry::Key;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct WaitQueue {
    places: BTreeMap<Key, u64>,
    order: BTreeMap<u64, Key>,
}

impl WaitQueue {
    /// Appends a child, unless it is queued already.
    pub(super) fn push(&mut self, key: &Key) {
        if !self.has(key) {
            let place = self.order.last_key_value().map_or(0, |(last, _)| last + 1);
            self.places.insert(key.clone(), place);
            self.order.insert(place, key.clone());
        }
    }

    pub(super) fn pop(&mut self) -> Option<Key> {
        let (_, key) = self.order.pop_first()?;
        self.places.remove(&key);
        Some(key)
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.places.contains_key(key)
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }
}
