//! A value that each call reads, and that is nearly always absent. Calls then take no lock.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{PoisonError, RwLock};

pub(crate) struct Rare<T> {
    is_present: AtomicBool,
    value: RwLock<Option<T>>,
}

impl<T> Default for Rare<T> {
    fn default() -> Self {
        Self { is_present: AtomicBool::new(false), value: RwLock::new(None) }
    }
}

impl<T> Rare<T> {
    pub(crate) fn map<U>(&self, read: impl FnOnce(&T) -> U) -> Option<U> {
        if !self.is_present.load(SeqCst) {
            return None;
        }
        self.value.read().unwrap_or_else(PoisonError::into_inner).as_ref().map(read)
    }

    /// Returns the former value.
    pub(super) fn replace(&self, new: Option<T>) -> Option<T> {
        let mut value = self.value.write().unwrap_or_else(PoisonError::into_inner);
        self.is_present.store(new.is_some(), SeqCst);
        std::mem::replace(&mut *value, new)
    }
}
