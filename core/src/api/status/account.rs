//! The account of a leave, and the driver's share in it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::id::{ChildId, Kind, NodeId};

/// The losses of a node's leave, and the nodes that keep its states.
///
/// Some losses are expected, and only cause a warning: all losses of a hub's last node, the casts and callbacks of
/// children that no node takes but that return from a data directory, and cancelled tasks. They count in the totals, but
/// neither in [`children`](Self::children) nor for [`is_failure`](Self::is_failure). A node that has lost members cannot
/// know that it is the last, so its lost states are not expected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaveAccount {
    pub(crate) children: u64,
    pub(crate) states: u64,
    pub(crate) casts: u64,
    pub(crate) callbacks: u64,
    pub(crate) tasks: u64,
    pub(crate) is_failure: bool,
    #[serde(skip)]
    pub(crate) keepers: BTreeMap<NodeId, u64>,
}

impl LeaveAccount {
    /// How many children have not moved whole: they still ran at the deadline, no remaining node took them, or their
    /// states or casts were lost. A leave returns this number.
    #[must_use]
    pub fn children(&self) -> u64 {
        self.children
    }

    /// How many states were lost that handover should have carried.
    #[must_use]
    pub fn states(&self) -> u64 {
        self.states
    }

    /// How many casts were lost. This includes the casts that were still on their way to the next node, which may yet
    /// have handled them.
    #[must_use]
    pub fn casts(&self) -> u64 {
        self.casts
    }

    /// How many callbacks were killed before they returned.
    #[must_use]
    pub fn callbacks(&self) -> u64 {
        self.callbacks
    }

    /// How many tasks were cancelled before they finished.
    #[must_use]
    pub fn tasks(&self) -> u64 {
        self.tasks
    }

    /// How many states each node has taken as deposits, because no successor served in time. These states are not
    /// lost: their children go on from them as soon as an instance can serve.
    #[must_use]
    pub fn keepers(&self) -> &BTreeMap<NodeId, u64> {
        &self.keepers
    }

    /// Whether the leave has lost nothing at all.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.losses() == Self::default()
    }

    pub(crate) fn losses(&self) -> Self {
        Self { keepers: BTreeMap::new(), ..*self }
    }

    /// The keepers as text, such as `n2:120,n3:97`.
    pub(crate) fn describe_keepers(&self) -> String {
        let counts: Vec<String> = self.keepers.iter().map(|(node, count)| format!("{node}:{count}")).collect();
        counts.join(",")
    }

    /// Whether a deployment should halt: a child has not moved whole, or a callback was killed while other nodes stay.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        self.is_failure
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        let mut keepers = self.keepers;
        for (node, count) in other.keepers {
            *keepers.entry(node).or_default() += count;
        }

        Self {
            keepers,
            children: self.children.saturating_add(other.children),
            states: self.states.saturating_add(other.states),
            casts: self.casts.saturating_add(other.casts),
            callbacks: self.callbacks.saturating_add(other.callbacks),
            tasks: self.tasks.saturating_add(other.tasks),
            is_failure: self.is_failure || other.is_failure,
        }
    }
}

impl fmt::Display for LeaveAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { children, states, casts, callbacks, tasks, .. } = self;
        write!(f, "children={children} states={states} casts={casts} callbacks={callbacks} tasks={tasks}")?;
        if !self.keepers.is_empty() {
            write!(f, " keepers={}", self.describe_keepers())?;
        }
        Ok(())
    }
}

/// The facts about a driver that an exact account needs. Only for the drivers of this workspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Accounting {
    /// The kinds whose children keep everything in a store, and so lose nothing when no node takes them.
    pub stored_kinds: BTreeSet<Kind>,
    /// The kinds whose snapshots are always empty.
    pub kinds_without_handover: BTreeSet<Kind>,
    /// Whether the declared children return with the node. A hub with a disk assumes so.
    pub saves_children: bool,
    /// Whether the driver answers [`Effect::Abandon`](crate::driver::Effect::Abandon).
    pub answers_abandon: bool,
}

/// A loss of one child.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Loss {
    /// The child's only copy is stopped, because no node takes it.
    Unplaced,
    /// An instance still runs when the leave ends.
    Running,
    /// The state that handover should have carried.
    State,
    Casts(u64),
    Callbacks(u64),
    Tasks(u64),
}

/// A loss, as a hub reports it. A child that is no longer declared has no kind.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Lost {
    pub(crate) id: ChildId,
    pub(crate) kind: Option<Kind>,
    pub(crate) loss: Loss,
}
