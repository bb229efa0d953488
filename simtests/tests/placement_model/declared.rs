//! The declared set: the starts of a child and their pins (the nodes that each start is assigned to). Any member may
//! change it, and merging the changes in any order gives the same result.

use crate::hub::{Hub, Rule};

/// The exclusive upper bound of start numbers.
pub(crate) const STARTS: usize = 4;

/// The nodes that a start is assigned to. Of two pins the higher one wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Pin {
    /// The pin's version, or 0 if no member has written the pin.
    pub(crate) version: u8,
    by: u8,
    nodes: [Option<u8>; 2],
}

impl Pin {
    pub(crate) fn nodes(self) -> impl Iterator<Item = usize> {
        self.nodes.into_iter().flatten().map(usize::from)
    }
}

/// A node's knowledge of the starts of one child, or a change to merge into it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Starts {
    /// A bit mask of the known starts.
    seen: u8,
    removed: u8,
    pins: [Pin; STARTS],
}

impl Starts {
    /// The change that declares a start.
    pub(crate) fn start(start: u8) -> Self {
        Self { seen: 1 << start, ..Self::default() }
    }

    /// The change that stops the child: it removes all starts that this node has seen. Any other start is concurrent
    /// with the stop, and must survive it.
    pub(crate) fn stop(&self) -> Self {
        Self { seen: self.seen, removed: self.seen, ..Self::default() }
    }

    /// The change that pins a start to nodes.
    pub(crate) fn repin(&self, start: u8, by: usize, nodes: &[usize]) -> Self {
        let mut change = Self::default();
        let nodes = std::array::from_fn(|at| nodes.get(at).map(|node| *node as u8));
        change.pins[usize::from(start)] = Pin { version: self.pin(start).version + 1, by: by as u8, nodes };
        change
    }

    pub(crate) fn merge(&mut self, hub: &Hub, others: &Self) {
        self.seen |= others.seen;
        self.removed |= others.removed;
        for (mine, theirs) in self.pins.iter_mut().zip(others.pins) {
            if hub.keeps(Rule::HighestPin) || theirs.version > mine.version {
                *mine = theirs.max(*mine);
            }
        }
    }

    pub(crate) fn pin(&self, start: u8) -> Pin {
        self.pins[usize::from(start)]
    }

    pub(crate) fn has_seen(&self, start: u8) -> bool {
        self.seen & (1 << start) != 0
    }

    pub(crate) fn is_removed(&self, start: u8) -> bool {
        self.removed & (1 << start) != 0
    }

    /// The start that takes effect, if any. Of several concurrent starts, all nodes choose the one with the lowest
    /// number.
    pub(crate) fn winner(&self) -> Option<u8> {
        let left = self.seen & !self.removed;
        (left != 0).then(|| left.trailing_zeros() as u8)
    }
}
