//! Takes this crate's locks, and lets a benchmark time them. A build without the core's feature `invariants`, such as a
//! release, times nothing.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use process_hub_core::__private::CHECKS_INVARIANTS;

/// How often and for how long each lock or task was held, by its name and its address.
pub type Holds = BTreeMap<(&'static str, usize), (u64, Duration)>;

thread_local! {
    static HOLDS: RefCell<Option<Holds>> = const { RefCell::new(None) };
}

/// Runs `work`, and times the locks that this thread takes meanwhile. Each lock is named after the type that it guards.
pub fn time_locks<T>(work: impl FnOnce() -> T) -> (T, Holds) {
    HOLDS.set(Some(Holds::new()));
    (work(), HOLDS.take().unwrap_or_default())
}

/// Adds the time until it is dropped to the [`Holds`].
pub(crate) struct Stopwatch(Option<((&'static str, usize), Instant)>);

impl Stopwatch {
    #[inline]
    pub(crate) fn start(name: &'static str, address: usize) -> Self {
        // A thread that ends may drop a hub after its thread-local values.
        let is_on = CHECKS_INVARIANTS && HOLDS.try_with(|holds| holds.borrow().is_some()) == Ok(true);
        Self(is_on.then(|| ((name, address), Instant::now())))
    }
}

impl Drop for Stopwatch {
    #[inline]
    fn drop(&mut self) {
        if CHECKS_INVARIANTS && let Some((key, began)) = self.0 {
            let took = began.elapsed();
            HOLDS.with_borrow_mut(|holds| {
                if let Some((count, time)) = holds.as_mut().map(|holds| holds.entry(key).or_default()) {
                    *count += 1;
                    *time += took;
                }
            });
        }
    }
}

pub(crate) struct Guard<'a, T> {
    guard: MutexGuard<'a, T>,
    _held: Stopwatch,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> Guard<'_, T> {
    // Ignoring a poisoned lock is safe, because no user code runs under these locks.
    let guard = mutex.lock().unwrap_or_else(PoisonError::into_inner);
    Guard {
        guard,
        _held: Stopwatch::start(type_name::<T>(), std::ptr::from_ref(mutex).addr()),
    }
}

impl<T> Deref for Guard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for Guard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}
