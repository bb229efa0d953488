//! A queue of children, ordered by time. Each child is in it at most once.

use std::collections::{BTreeMap, BTreeSet};

use crate::machine::Address;

#[derive(Debug)]
pub(super) struct Queue<T> {
    by_time: BTreeSet<(T, Address)>,
    times: BTreeMap<Address, T>,
}

impl<T: Copy + Ord> Queue<T> {
    pub(super) fn new() -> Self {
        Self { by_time: BTreeSet::new(), times: BTreeMap::new() }
    }

    pub(super) fn set(&mut self, address: &Address, time: Option<T>) {
        let before = match time {
            Some(time) => self.times.insert(address.clone(), time),
            None => self.times.remove(address),
        };
        if before != time {
            before.into_iter().for_each(|before| _ = self.by_time.remove(&(before, address.clone())));
            self.by_time.extend(time.map(|time| (time, address.clone())));
        }
    }

    pub(super) fn get(&self, address: &Address) -> Option<T> {
        self.times.get(address).copied()
    }

    /// The time of the child that has `index` others before it.
    pub(super) fn nth(&self, index: usize) -> Option<T> {
        self.by_time.iter().nth(index).map(|(time, _)| *time)
    }

    pub(super) fn first(&self) -> Option<T> {
        self.by_time.first().map(|(time, _)| *time)
    }

    pub(super) fn pop_if(&mut self, is_due: impl FnOnce(T) -> bool) -> Option<Address> {
        self.first().filter(|time| is_due(*time))?;
        let (_, address) = self.by_time.pop_first()?;
        self.times.remove(&address);
        Some(address)
    }
}
