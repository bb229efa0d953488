//! The faults that the store of durable children has at the moment.

use std::sync::Mutex;
use std::time::Duration;

use crate::gate::Gate;
use crate::world::lock;

/// The state of [`Fault::Deadline`](crate::Fault::Deadline).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Outage {
    #[default]
    None,
    /// It begins with the first stored turn between two times that sets a deadline. The number picks among several.
    Planned(Duration, Duration, u16),
    Until(Duration),
}

/// The state of [`Fault::Move`](crate::Fault::Move).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Move {
    #[default]
    None,
    Begun,
    /// The new store has the children, and the nodes can restart on it.
    Finished,
}

#[derive(Default)]
pub(crate) struct StoreFaults {
    pub(crate) down: Gate,
    /// One gate for each machine, closed while that machine is cut off from the store.
    pub(crate) cut: Vec<Gate>,
    pub(crate) slow: Gate,
    pub(crate) lossy: Gate,
    pub(crate) outage: Mutex<Outage>,
    pub(crate) moving: Mutex<Move>,
}

impl StoreFaults {
    pub(crate) fn new(size: usize) -> Self {
        Self { cut: (0..size).map(|_| Gate::default()).collect(), ..Self::default() }
    }

    pub(crate) fn is_disturbed(&self) -> bool {
        self.down.is_closed() || self.cut.iter().any(Gate::is_closed)
    }

    pub(crate) fn has_move(&self) -> bool {
        *lock(&self.moving) != Move::None
    }

    pub(crate) fn plan(&self, outage: Outage) {
        *lock(&self.outage) = outage;
    }

    pub(crate) fn has_outage(&self, now: Duration) -> bool {
        matches!(*lock(&self.outage), Outage::Until(end) if now < end)
    }
}
