//! The cluster history that a quorum depends on (size, names, losses and ballots), and how nodes merge it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use super::shrink::Shrinking;
use crate::id::{Boot, Member, NodeId};
use crate::protocol::Known;
use crate::time::Time;

/// One node's record of the cluster's history. Merging two memories takes the maximum of each value. Values shrink only
/// in a new *epoch*, which begins with an operator's reset, a change of the partition strategy, or a step that makes the
/// cluster smaller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Memory {
    known: Known,
    /// Every name that was ever a member, in this epoch.
    names: BTreeSet<NodeId>,
    /// Newcomers that this node has promised one of the limited places for names, each with its boot and last round.
    promised: BTreeMap<NodeId, (Boot, u64)>,
    /// Lost names, and when each loss expires. The time of the loss may lie before this node's clock began.
    lost: BTreeMap<NodeId, Time>,
    /// The boot that each lost member had when it was lost.
    lost_boots: BTreeMap<NodeId, Boot>,
    /// The names that are to be removed, and the size that the cluster is to have then.
    pub(super) shrinking: Shrinking,
}

impl Memory {
    pub(crate) fn new(size: u32) -> Self {
        Self { known: Known { size, ..Known::default() }, ..Self::default() }
    }

    pub(crate) fn known(&self) -> Known {
        self.known
    }

    pub(crate) fn names(&self) -> &BTreeSet<NodeId> {
        &self.names
    }

    /// Merges another node's epoch, size, lineage and ballot. Returns whether anything changed.
    pub(crate) fn join(&mut self, theirs: Known) -> bool {
        let before = self.known;
        if theirs.epoch > before.epoch {
            self.begin_epoch(theirs.epoch, theirs.size);
        } else if theirs.epoch == before.epoch {
            self.known.size = before.size.max(theirs.size);
        }
        self.known.lineage = before.lineage.max(theirs.lineage);
        self.known.ballot = before.ballot.max(theirs.ballot.min(super::tokens::MOST));
        self.known != before
    }

    /// Adds another node's names if they are from the current epoch, up to a total of `most`.
    pub(crate) fn join_names<'a>(&mut self, epoch: u32, names: impl IntoIterator<Item = &'a NodeId>, most: usize) {
        for name in names {
            if epoch == self.known.epoch && self.names.len() < most {
                self.names.insert(name.clone());
                self.promised.remove(name);
            }
        }
    }

    /// Resolves concurrent admissions beyond the limit: every member keeps the first `most` names.
    pub(crate) fn settle_names<'a>(&mut self, epoch: u32, names: impl Iterator<Item = &'a NodeId>, most: usize) {
        if epoch == self.known.epoch {
            self.names.extend(names.cloned());
            while self.names.len() > most {
                self.names.pop_last();
            }
        }
    }

    /// Records that `name` is a member, and clears any promise or loss for it.
    pub(crate) fn admit(&mut self, name: &NodeId) {
        self.names.insert(name.clone());
        self.promised.remove(name);
        self.lost.remove(name);
        self.lost_boots.remove(name);
    }

    /// Whether `to` has one of the `most` places for names, or is promised one by this call. `behind` is the number of
    /// other newcomers that have priority.
    pub(crate) fn gives_place(&mut self, to: &Member, round: u64, most: usize, behind: usize) -> bool {
        if self.names.contains(&to.node) {
            return true;
        }
        let promised = self.names.len() < most && self.promised.contains_key(&to.node);
        let gives = promised || self.taken() + behind < most;
        if gives {
            self.promise(to, round);
        }
        gives
    }

    /// Records that `to` was promised a place in `round`.
    pub(crate) fn promise(&mut self, to: &Member, round: u64) {
        self.promised.insert(to.node.clone(), (to.boot, round));
    }

    /// The newcomers that are promised a place.
    pub(crate) fn newcomers(&self) -> impl Iterator<Item = Member> {
        self.promised.iter().map(|(node, (boot, _))| Member { node: node.clone(), boot: *boot })
    }

    /// Cancels the place promised to `from`, unless it has asked again after `round`.
    pub(crate) fn return_place(&mut self, from: &Member, round: u64) {
        if self.promised.get(&from.node).is_some_and(|(boot, last)| *boot == from.boot && *last <= round) {
            self.promised.remove(&from.node);
        }
    }

    /// Whether a name is a member, or was promised a place.
    pub(crate) fn has_place(&self, name: &NodeId) -> bool {
        self.names.contains(name) || self.promised.contains_key(name)
    }

    /// The names that have a place, or are promised one.
    pub(crate) fn places(&self) -> impl Iterator<Item = &NodeId> {
        self.names.iter().chain(self.promised.keys())
    }

    /// How many places are taken.
    pub(crate) fn taken(&self) -> usize {
        self.names.len() + self.promised.len()
    }

    /// Raises the known cluster size to at least `size`.
    pub(crate) fn grow(&mut self, size: u32) {
        self.known.size = self.known.size.max(size);
    }

    /// Raises the highest known ballot to at least `ballot`.
    pub(crate) fn record(&mut self, ballot: u64) {
        self.known.ballot = self.known.ballot.max(ballot.min(super::tokens::MOST));
    }

    /// Begins a new lineage, whose tokens outrank all earlier ones.
    pub(crate) fn begin_lineage(&mut self) {
        self.known.lineage = self.known.lineage.saturating_add(1);
    }

    /// Raises the lineage to at least `lineage`, which an earlier incarnation knew.
    pub(crate) fn continue_lineage(&mut self, lineage: u32) {
        self.known.lineage = self.known.lineage.max(lineage);
    }

    /// An operator's reset: sets the size, begins a new lineage, and forgets all names and losses.
    pub(crate) fn reset(&mut self, size: u32) {
        self.begin_epoch(self.known.epoch.saturating_add(1), size);
        self.begin_lineage();
    }

    /// Begins a new epoch with the given cluster size, and forgets all names and losses.
    pub(crate) fn begin_epoch(&mut self, epoch: u32, size: u32) {
        (self.known.epoch, self.known.size) = (epoch, size);
        self.names.clear();
        self.promised.clear();
        self.lost.clear();
        self.lost_boots.clear();
        self.shrinking = Shrinking::default();
    }

    /// Begins a new epoch with these names. Unlike a reset, it keeps the losses of the names that stay.
    pub(crate) fn step_to(&mut self, epoch: u32, size: u32, names: BTreeSet<NodeId>) {
        (self.known.epoch, self.known.size) = (epoch, size);
        self.promised.clear();
        self.lost.retain(|name, _| names.contains(name));
        self.lost_boots.retain(|name, _| names.contains(name));
        self.names = names;
    }

    /// Drops the names for which `is_gone` holds. Their losses expire as usual.
    pub(crate) fn drop_names(&mut self, is_gone: impl Fn(&NodeId) -> bool) {
        self.names.retain(|name| !is_gone(name));
        self.lost_boots.retain(|name, _| !is_gone(name));
    }

    /// Records the loss of a member, which counts against a dynamic quorum until `until`.
    pub(crate) fn lose(&mut self, name: &NodeId, until: Time) {
        let last = self.lost.entry(name.clone()).or_insert(until);
        *last = until.max(*last);
    }

    /// Records which incarnation of a member was lost.
    pub(crate) fn lose_incarnation(&mut self, member: &Member) {
        self.lost_boots.insert(member.node.clone(), member.boot);
    }

    /// The members that were lost and have not come back, sorted by name.
    pub(crate) fn lost_members(&self) -> Vec<Member> {
        self.lost_boots.iter().map(|(node, boot)| Member { node: node.clone(), boot: *boot }).collect()
    }

    /// The number of losses that have not expired at `now`.
    pub(crate) fn lost(&self, now: Time) -> u32 {
        u32::try_from(self.lost.values().filter(|until| **until > now).count()).unwrap_or(u32::MAX)
    }

    /// Forgets losses that do not count any more.
    pub(crate) fn age(&mut self, now: Time) {
        self.lost.retain(|_, until| *until > now);
    }

    /// When the next loss is to be forgotten.
    pub(crate) fn ages_at(&self) -> Option<Time> {
        self.lost.values().min().copied()
    }

    /// The lost names, each with the age of its loss. `count_for` is the time after which a loss expires.
    pub(crate) fn losses(&self, now: Time, count_for: Duration) -> impl Iterator<Item = (&NodeId, Duration)> {
        self.lost.iter().map(move |(name, until)| (name, count_for.saturating_sub(until.since(now))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    #[test]
    fn largest_size_wins_until_a_reset() {
        let (mut one, mut other) = (Memory::new(3), Memory::new(1));
        other.grow(5);
        assert!(one.join(other.known()) && !one.join(other.known()));
        assert_eq!(one.known().size, 5);
        one.admit(&node("a"));
        one.reset(2);
        assert_eq!((one.known().size, one.known().epoch, one.known().lineage), (2, 1, 1));
        assert!(!one.join(other.known()), "an earlier epoch is ignored");
        assert!(other.join(one.known()));
        assert_eq!(other.known().size, 2);
        assert!(one.names().is_empty());
    }

    #[test]
    fn joining_commutes() {
        let all: alloc::vec::Vec<Known> = (0..27)
            .map(|at| Known { epoch: at % 3, size: at / 3 % 3, lineage: at / 9, ballot: u64::from(26 - at) })
            .collect();
        for one in &all {
            for other in &all {
                let joined = |first: &Known, second: &Known| {
                    let mut memory = Memory { known: *first, ..Memory::default() };
                    memory.join(*second);
                    memory.known()
                };
                assert_eq!(joined(one, other), joined(other, one));
                assert_eq!(joined(one, one), *one);
            }
        }
    }

    #[test]
    fn losses_age_by_themselves() {
        let mut memory = Memory::new(0);
        memory.lose(&node("a"), Time::from_millis(31_000));
        memory.lose(&node("b"), Time::from_millis(32_000));
        memory.lose(&node("a"), Time::from_millis(30_500));
        assert_eq!(memory.lost(Time::from_millis(30_999)), 2);
        assert_eq!(memory.lost(Time::from_millis(31_000)), 1);
        assert_eq!(memory.ages_at(), Some(Time::from_millis(31_000)));
        let losses = memory.losses(Time::from_millis(30_000), Duration::from_secs(30));
        assert!(losses.eq([(&node("a"), Duration::from_secs(29)), (&node("b"), Duration::from_secs(28))]));
        memory.admit(&node("b"));
        assert_eq!(memory.lost(Time::from_millis(2_000)), 1);
        memory.age(Time::from_millis(31_000));
        assert_eq!(memory.ages_at(), None);
    }

    #[test]
    fn place_is_promised_to_one_newcomer() {
        let mut memory = Memory::new(0);
        memory.admit(&node("a"));
        memory.admit(&node("b"));
        let life = |name: &str| Member { node: node(name), boot: Boot(1) };
        let gives = |memory: &mut Memory, name: &str, behind| memory.gives_place(&life(name), 7, 3, behind);
        assert!(gives(&mut memory, "a", 9), "a member has one");
        assert!(!gives(&mut memory, "d", 1), "c goes first");
        assert!(gives(&mut memory, "c", 0) && gives(&mut memory, "c", 5) && memory.has_place(&node("c")));
        assert!(!gives(&mut memory, "d", 0) && !memory.has_place(&node("d")));
        memory.return_place(&life("c"), 6);
        assert!(!gives(&mut memory, "d", 0), "it has asked again since");
        memory.return_place(&life("c"), 7);
        assert!(gives(&mut memory, "d", 0) && !gives(&mut memory, "c", 0));
        memory.return_place(&life("d"), 7);
        assert!(gives(&mut memory, "c", 0));
        // A quorum of other members has admitted d, which overrides this node's promise to c.
        memory.admit(&node("d"));
        assert!(!gives(&mut memory, "c", 0));
        memory.reset(3);
        assert!(gives(&mut memory, "d", 2));
    }

    /// If a newcomer were counted twice, another newcomer could be denied the last place.
    #[test]
    fn admitted_newcomer_takes_only_one_place() {
        let mut memory = Memory::new(0);
        let promised = Member { node: node("c"), boot: Boot(1) };
        assert!(memory.gives_place(&promised, 1, 3, 0));
        memory.join_names(0, &[node("c")], 3);
        assert_eq!(memory.taken(), 1);
    }

    #[test]
    fn stale_and_excess_names_are_not_merged() {
        let mut memory = Memory::new(0);
        let names = [node("a"), node("b"), node("c")];
        memory.join_names(0, &names, 2);
        assert_eq!(memory.names().len(), 2);
        memory.reset(0);
        memory.join_names(0, &names, 9);
        assert!(memory.names().is_empty());
    }
}
