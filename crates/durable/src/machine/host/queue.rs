//! Queues of children, ordered by time. Each child is in a queue at most once.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::{BTreeMap, BTreeSet};

use crate::machine::Address;

/// A queue whose children remember their own times, which spares each call several searches.
#[derive(Debug)]
pub(super) struct Queue<T>(BTreeSet<(T, Address)>);

impl<T: Copy + Ord> Queue<T> {
    pub(super) fn new() -> Self {
        Self(BTreeSet::new())
    }

    /// Moves a child from the time in `place` to another. `None` is outside the queue.
    pub(super) fn set(&mut self, address: &Address, place: &mut Option<T>, time: Option<T>) {
        let before = std::mem::replace(place, time);
        if before != time {
            if let Some(before) = before {
                self.0.remove(&(before, address.clone()));
            }
            if let Some(time) = time {
                self.0.insert((time, address.clone()));
            }
        }
    }

    pub(super) fn first(&self) -> Option<T> {
        self.0.first().map(|(time, _)| *time)
    }

    pub(super) fn pop_if(&mut self, is_due: impl FnOnce(T) -> bool) -> Option<Address> {
        self.first().filter(|time| is_due(*time))?;
        self.0.pop_first().map(|(_, address)| address)
    }
}

/// A queue by wall-clock time, which also holds sleeping children.
#[derive(Debug)]
pub(super) struct Timers {
    queue: Queue<u64>,
    times: BTreeMap<Address, u64>,
}

impl Timers {
    pub(super) fn new() -> Self {
        Self { queue: Queue::new(), times: BTreeMap::new() }
    }

    pub(super) fn set(&mut self, address: &Address, time: Option<u64>) {
        let mut before = match time {
            Some(time) => self.times.insert(address.clone(), time),
            None => self.times.remove(address),
        };
        self.queue.set(address, &mut before, time);
    }

    /// Like [`Timers::set`], but does not grow beyond `most` timers. Rule 38: the latest timer is left for a scan to
    /// find, since a pass under a backlog is slow, and old work would wait behind all newer work.
    pub(super) fn set_within(&mut self, most: usize, address: &Address, time: Option<u64>) {
        let most = most.max(self.len());
        self.set(address, time);
        if self.len() > most
            && let Some((_, latest)) = self.queue.0.pop_last()
        {
            self.times.remove(&latest);
        }
    }

    pub(super) fn get(&self, address: &Address) -> Option<u64> {
        self.times.get(address).copied()
    }

    pub(super) fn len(&self) -> usize {
        self.times.len()
    }

    /// The time of the child that has `index` others before it.
    pub(super) fn nth(&self, index: usize) -> Option<u64> {
        self.queue.0.iter().nth(index).map(|(time, _)| *time)
    }

    pub(super) fn first(&self) -> Option<u64> {
        self.queue.first()
    }

    pub(super) fn pop_if(&mut self, is_due: impl FnOnce(u64) -> bool) -> Option<Address> {
        let address = self.queue.pop_if(is_due)?;
        self.times.remove(&address);
        Some(address)
    }
}

#[cfg(test)]
mod tests {
    use process_hub_typed::ChildId;

    use super::*;

    #[test]
    fn full_timers_keep_the_earliest() {
        let [a, b, c, d] = ["a", "b", "c", "d"].map(|id| Address::new(0, ChildId::new(id).unwrap()));
        let mut timers = Timers::new();
        for (address, time) in [(&a, 20), (&b, 30), (&c, 10), (&d, 40), (&a, 50)] {
            timers.set_within(2, address, Some(time));
        }
        assert_eq!([&a, &b, &c, &d].map(|address| timers.get(address)), [Some(50), None, Some(10), None]);
        assert_eq!(std::iter::from_fn(|| timers.pop_if(|_| true)).collect::<Vec<_>>(), [c, a]);
    }
}
