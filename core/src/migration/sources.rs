//! The collection of sources (copies and kept states that this node is handing over), with an index by deadline and
//! running totals.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::indexed::{Index, Indexed};
use super::{Source, Stage};
use crate::id::Member;
use crate::time::{Time, earlier};

pub(super) type Sources = Indexed<Source, SourceIndex>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct SourceIndex {
    due: BTreeSet<(Time, u64)>,
    tallies: Tallies,
    backlog: Backlog,
    /// The sources whose states wait.
    waiting: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Tallies {
    /// The sources that are freezing or ending.
    ending: Tally,
    /// The sources whose states wait.
    waiting: Tally,
    /// All others, except those that have lost a conflict with a remote copy.
    moving: Tally,
}

/// Sums over a set of sources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Tally {
    pub(super) len: usize,
    /// How many sources have not returned their snapshots yet.
    pub(super) pending_snapshots: usize,
    /// The total size of the stored snapshots, in bytes.
    pub(super) bytes_held: usize,
}

impl Tally {
    fn add(&mut self, source: &Source) {
        self.len += 1;
        self.pending_snapshots += usize::from(source.awaits_snapshot());
        self.bytes_held += source.bytes_held();
    }

    fn subtract(&mut self, source: &Source) {
        self.len -= 1;
        self.pending_snapshots -= usize::from(source.awaits_snapshot());
        self.bytes_held -= source.bytes_held();
    }
}

/// The sources that wait for this node's processor or links, and not for a callback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Backlog {
    /// The requested snapshots that the driver has not reported as pending.
    pub(super) prompt_snapshots: usize,
    /// The states that can be sent, or are being sent.
    pub(super) ready_states: usize,
}

impl Backlog {
    fn of(source: &Source) -> Self {
        Self {
            prompt_snapshots: usize::from(source.stage == Stage::Freezing && source.pending.is_none()),
            ready_states: usize::from(matches!(source.stage, Stage::Frozen | Stage::Kept)),
        }
    }

    fn add(&mut self, other: Self) {
        self.prompt_snapshots += other.prompt_snapshots;
        self.ready_states += other.ready_states;
    }

    fn subtract(&mut self, other: Self) {
        self.prompt_snapshots -= other.prompt_snapshots;
        self.ready_states -= other.ready_states;
    }
}

fn is_ending(source: &Source) -> bool {
    matches!(source.stage, Stage::Freezing | Stage::Saving | Stage::Ending)
}

impl Index<Source> for SourceIndex {
    fn add(&mut self, sequence: u64, source: &Source) {
        self.due.extend(source.deadline().map(|at| (at, sequence)));
        if source.wait.is_some() {
            self.waiting.insert(sequence);
        }
        if let Some(tally) = self.tallies.of(source) {
            tally.add(source);
        }
        self.backlog.add(Backlog::of(source));
    }

    fn subtract(&mut self, sequence: u64, source: &Source) {
        if let Some(at) = source.deadline() {
            self.due.remove(&(at, sequence));
        }
        if source.wait.is_some() {
            self.waiting.remove(&sequence);
        }
        if let Some(tally) = self.tallies.of(source) {
            tally.subtract(source);
        }
        self.backlog.subtract(Backlog::of(source));
    }
}

impl Sources {
    /// The sequence numbers of the sources that are currently sending their state.
    pub(super) fn sending(&self) -> Vec<u64> {
        let sending = self.iter().filter(|(_, source)| source.sending.is_some());
        sending.map(|(sequence, _)| sequence).collect()
    }

    pub(super) fn sending_to(&self, member: &Member) -> Vec<u64> {
        let sending = self.iter().filter(|(_, source)| source.receiver() == Some(member));
        sending.map(|(sequence, _)| sequence).collect()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let (index, changing) = self.index();
        earlier(index.due.first().map(|(at, _)| *at), changing.and_then(Source::deadline))
    }

    /// Up to `most` sources whose deadlines have passed, the earliest first.
    pub(super) fn due(&mut self, now: Time, most: usize) -> Vec<u64> {
        let due = self.reindex().due.iter().take_while(|(at, _)| *at <= now);
        due.take(most).map(|(_, sequence)| *sequence).collect()
    }

    /// The oldest source whose state waits. Call this between steps.
    pub(super) fn first_waiting(&self) -> Option<&Source> {
        let (index, _) = self.index();
        self.get(*index.waiting.first()?)
    }

    /// The sequence numbers of the sources whose states wait.
    pub(super) fn waiting(&mut self) -> Vec<u64> {
        self.reindex().waiting.iter().copied().collect()
    }

    /// Call this between steps.
    pub(super) fn waiting_len(&self) -> usize {
        let (index, _) = self.index();
        index.waiting.len()
    }

    pub(super) fn backlog(&self) -> Backlog {
        let (index, changing) = self.index();
        let mut backlog = index.backlog;
        backlog.add(changing.map(Backlog::of).unwrap_or_default());
        backlog
    }

    fn current_tallies(&self) -> Tallies {
        let (index, changing) = self.index();
        let mut tallies = index.tallies;
        if let Some(source) = changing
            && let Some(tally) = tallies.of(source)
        {
            tally.add(source);
        }
        tallies
    }

    /// Returns the totals over all sources, except busy copies, waiting states, and frozen copies and kept states that
    /// have lost a conflict with a remote copy. If `only_ending`, counts only the sources that are freezing or ending.
    pub(super) fn tally(&self, only_ending: bool) -> Tally {
        let Tallies { ending, moving, .. } = self.current_tallies();
        let moving = if only_ending { Tally::default() } else { moving };
        Tally {
            len: ending.len + moving.len,
            pending_snapshots: ending.pending_snapshots + moving.pending_snapshots,
            bytes_held: ending.bytes_held + moving.bytes_held,
        }
    }

    /// The bytes of the states that move or wait.
    pub(super) fn kept_bytes(&self) -> usize {
        let Tallies { ending, waiting, moving } = self.current_tallies();
        ending.bytes_held + waiting.bytes_held + moving.bytes_held
    }
}

impl Tallies {
    fn of(&mut self, source: &Source) -> Option<&mut Tally> {
        if source.is_busy() {
            // A few long callbacks would otherwise hold up all other moves, whose children would begin new work
            // meanwhile.
            None
        } else if source.wait.is_some() {
            Some(&mut self.waiting)
        } else if is_ending(source) {
            Some(&mut self.ending)
        } else {
            (!source.has_lost_conflict).then_some(&mut self.moving)
        }
    }
}
