//! Operator requests in progress: moves of children, and this node's drain.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;

use crate::id::{NodeId, RequestId};
use crate::registry::{Dot, Key};
use crate::time::Time;
use crate::wire::protocol::Assignment;

/// The progress of an operator's move.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    /// Waiting for all members to acknowledge the operation with this number, which shows that they are reachable. So
    /// no child is ended while its target node or its home is lost.
    Probing(u64),
    /// This node has written this pin, which places the child on the chosen node.
    Pinned(Assignment),
}

/// A child on its way to the node that an operator chose, or whose pin an operator removes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PendingMove {
    pub(super) caller: RequestId,
    pub(super) key: Key,
    pub(super) dot: Dot,
    /// `None` removes the pin.
    pub(super) to: Option<NodeId>,
    pub(super) stage: Stage,
    pub(super) deadline: Time,
}

/// The moves that operators have requested on this node, keyed by the id of the child's start. Each step checks a few
/// of them, round-robin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct PendingMoves {
    moving: BTreeMap<Dot, PendingMove>,
    deadlines: BTreeSet<(Time, Dot)>,
    /// The round-robin cursor, and how many moves are left to check since the last input.
    cursor: Option<Dot>,
    unchecked_count: usize,
}

impl PendingMoves {
    /// Adds a move. Returns the earlier move of the same start, which it supersedes.
    pub(crate) fn insert(&mut self, moving: PendingMove) -> Option<PendingMove> {
        let dot = moving.dot;
        let deadline = moving.deadline;
        self.deadlines.insert((deadline, dot));

        let former = self.moving.insert(dot, moving)?;
        if former.deadline != deadline {
            self.deadlines.remove(&(former.deadline, dot));
        }

        Some(former)
    }

    pub(crate) fn remove(&mut self, dot: Dot) -> Option<PendingMove> {
        let moving = self.moving.remove(&dot)?;
        self.deadlines.remove(&(moving.deadline, dot));
        Some(moving)
    }

    /// Schedules all moves for a check, since an input may have unblocked any of them.
    pub(super) fn recheck_all(&mut self) {
        self.unchecked_count = self.moving.len();
    }

    /// Whether any move is still scheduled for a check.
    pub(crate) fn has_unchecked_moves(&self) -> bool {
        self.unchecked_count > 0
    }

    /// The next moves to check, at most `most`.
    pub(crate) fn next_to_check(&mut self, most: usize) -> Vec<Dot> {
        if self.unchecked_count == 0 {
            return Vec::new();
        }

        // The round continues behind the cursor, and then wraps around.
        let count = most.min(self.unchecked_count).min(self.moving.len());
        let after = (self.cursor.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let mut next = Vec::with_capacity(count);
        for (dot, _) in self.moving.range(after).take(count) {
            next.push(*dot);
        }
        for dot in self.moving.keys().take(count - next.len()) {
            next.push(*dot);
        }

        self.unchecked_count = self.unchecked_count.min(self.moving.len()) - next.len();
        self.cursor = next.last().copied().or(self.cursor);
        next
    }

    /// The start ids of the children that are being moved.
    pub(crate) fn dots(&self) -> impl Iterator<Item = Dot> {
        self.moving.keys().copied()
    }

    /// The callers that wait for these moves.
    pub(super) fn into_callers(self) -> impl Iterator<Item = RequestId> {
        self.moving.into_values().map(|moving| moving.caller)
    }

    fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub(crate) fn get_mut(&mut self, dot: Dot) -> Option<&mut PendingMove> {
        self.moving.get_mut(&dot)
    }
}

/// The operator requests in progress on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Moves {
    pub(crate) pending: PendingMoves,
    /// The callers that wait for this node's drain, with their deadlines.
    pub(crate) drain_callers: Vec<(RequestId, Time)>,
}

impl Moves {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.pending
            .deadline()
            .into_iter()
            .chain(self.drain_callers.iter().map(|(_, deadline)| *deadline))
            .min()
    }

    pub(crate) fn len(&self) -> usize {
        self.pending.moving.len() + self.drain_callers.len()
    }
}
