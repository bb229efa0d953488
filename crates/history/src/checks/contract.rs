//! Which checks apply under which faults. A test reports facts as [`Premises`], and gets the checks that must pass.
//!
//! ```
//! use process_hub_history::checks::Check;
//! use process_hub_history::checks::contract::{Faults, Premises};
//!
//! // A partition may run a child twice, unless the hub has a quorum.
//! let mut premises = Premises::new(Faults::Remembered);
//! assert!(!premises.checks().contains(&Check::Single));
//! premises.has_quorum = true;
//! assert!(premises.checks().contains(&Check::Single));
//! ```

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::checks::Check;

/// The shortest timeout of a call, and the shortest deadline of a leave, that counts as planned.
pub const MIN_PLANNED_TIMEOUT: Duration = Duration::from_secs(4);

/// The faults that a run may have. Each level allows those of the levels before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Faults {
    /// Only planned acts, on a cluster that has formed.
    #[default]
    Planned,
    /// Connections break, and nodes crash one at a time.
    Crashes,
    /// Any fault, but a node loses its memory only while all others know what it knew.
    Remembered,
    /// Any fault, but operators forget no node whose knowledge is needed.
    Unforgotten,
    /// Any fault.
    Any,
}

impl Faults {
    /// The lowest level that allows a node to end while `staying` nodes are ready, of which the hub needs `quorum`.
    /// A crash needs at least [`Crashes`](Self::Crashes) too.
    #[must_use]
    pub fn of_node_loss(memory: Memory, staying: usize, quorum: usize) -> Self {
        match memory {
            // A change survives only if a second member records it.
            Memory::Shared if staying >= quorum.max(2) => Self::Planned,
            Memory::Shared | Memory::Saved => Self::Remembered,
            Memory::Lost => Self::Unforgotten,
        }
    }
}

/// Where the knowledge of a node remains when the node ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Memory {
    /// All other nodes have it.
    Shared,
    /// The node's disk has it.
    Saved,
    /// Some of it may remain nowhere.
    Lost,
}

/// The facts about a run and its hub that decide which checks apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Premises {
    /// The faults that have occurred, or may occur.
    pub faults: Faults,
    /// Two sides can never both have the quorum, its rule stays, and some node or disk always remembers its state.
    pub has_quorum: bool,
    /// A node may pause for longer than the hub's `pause_bound`.
    pub has_long_pauses: bool,
    /// A strategy may keep a child waiting on a healthy network, as guided distribution does.
    pub may_delay_children: bool,
    /// A child may have several copies.
    pub has_replicas: bool,
    /// Several of those copies may be active.
    pub has_active_replicas: bool,
    /// The old and the new copy may both serve during a move, as in a hot swap without handover.
    pub moves_overlap: bool,
    /// Every move is a cold swap.
    pub moves_are_cold: bool,
    /// At least some children hand their states over.
    pub some_hand_over: bool,
    /// Every child has one copy, and hands its state over.
    pub all_hand_over: bool,
    /// The migration's timeouts may be too short for a move.
    pub moves_may_time_out: bool,
    /// A caller or a child has given a message a cause to fail.
    pub may_fail_messages: bool,
    /// Children work their mailboxes off, and the test records all counts of dropped messages and all broken links.
    pub accounts_for_casts: bool,
    /// Under any fault, the test calls [`link_broke`](crate::checks::Checker::link_broke) before a frame can be lost, and
    /// names the children whose messages still wait.
    pub(crate) shows_all_risks: bool,
    /// The drivers report the room in their mailboxes, or the mailboxes have no limit.
    pub reports_room: bool,
}

impl Premises {
    /// A run with these faults. All other facts are false.
    #[must_use]
    pub fn new(faults: Faults) -> Self {
        Self { faults, ..Self::default() }
    }

    /// The checks whose premises hold, in the order of [`Check::ALL`].
    #[must_use]
    pub fn checks(&self) -> Vec<Check> {
        let is_healthy = self.faults <= Faults::Crashes && !self.may_delay_children;
        let is_fenced = self.has_quorum && !self.has_long_pauses;
        let is_single = (is_healthy || is_fenced) && !self.has_active_replicas && !self.moves_overlap;
        let moves_finish = is_healthy && !self.moves_may_time_out;
        let mail_follows = moves_finish && self.faults == Faults::Planned;
        let applies = |check: &Check| match check {
            Check::Listed => self.faults <= Faults::Unforgotten,
            Check::Survives => self.faults <= Faults::Remembered,
            Check::Stopped => is_healthy || is_fenced && self.faults <= Faults::Remembered,
            Check::Single => is_single,
            Check::Cold => is_single && !self.has_replicas && self.moves_are_cold,
            Check::Fresh => is_single && !self.has_replicas && self.some_hand_over,
            Check::Tokens => self.has_quorum && !self.has_active_replicas,
            Check::Moved => moves_finish && self.all_hand_over,
            Check::Served => moves_finish && self.faults == Faults::Planned && !self.may_fail_messages,
            Check::Counted => (is_healthy || self.shows_all_risks) && self.accounts_for_casts,
            Check::Mailbox => mail_follows && self.accounts_for_casts && self.reports_room,
            Check::Ordered => mail_follows && self.all_hand_over,
            other => Check::ALWAYS.contains(other),
        };

        Check::ALL.iter().copied().filter(applies).collect()
    }
}
