//! The cluster history that a quorum depends on, and how nodes merge it: the cluster's size, its node names, its lost
//! members, and the highest ballot.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use super::shrink::ShrinkPlan;
use crate::id::{Boot, Member, NodeId};
use crate::time::Time;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::Known;

/// One node's record of the cluster's history. Merging two memories takes the maximum of each value. Values shrink only
/// in a new *epoch*, which begins with an operator's reset, a change of the partition strategy, or a step that makes
/// the cluster smaller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct QuorumMemory {
    known: Known,
    /// Every name that was ever a member, in this epoch.
    names: BTreeSet<NodeId>,
    /// The number of node names can be limited. These are the newcomers to which this node has promised a place within
    /// that limit, each with its boot and the last lease round in which it asked.
    promised_places: SmallMap<NodeId, (Boot, u64)>,
    /// The names of lost members, each with the time at which its loss stops counting. The time of the loss itself is
    /// not stored, since it may lie before this node's clock began.
    lost: SmallMap<NodeId, Time>,
    /// The boot that each lost member had when it was lost.
    lost_boots: BTreeMap<NodeId, Boot>,
    /// The names that are to be removed, and the size that the cluster is to have then.
    pub(super) shrink_plan: ShrinkPlan,
}

impl QuorumMemory {
    pub(super) fn new(size: u32) -> Self {
        Self { known: Known { size, ..Known::default() }, ..Self::default() }
    }

    pub(super) fn known(&self) -> Known {
        self.known
    }

    pub(super) fn names(&self) -> &BTreeSet<NodeId> {
        &self.names
    }

    /// Merges another node's quorum state: its epoch, the cluster size, and the leading parts of fencing tokens
    /// (lineage and ballot). Returns whether anything changed.
    pub(super) fn merge(&mut self, theirs: Known) -> bool {
        let before = self.known;
        if theirs.epoch > before.epoch {
            self.begin_quorum_epoch(theirs.epoch, theirs.size);
        } else if theirs.epoch == before.epoch {
            self.known.size = before.size.max(theirs.size);
        }

        self.known.lineage = before.lineage.max(theirs.lineage);
        self.known.ballot = before.ballot.max(theirs.ballot.min(super::tokens::MAX_BALLOT));
        self.known != before
    }

    /// Adds another node's names if they are from the current epoch, up to a total of `most`.
    pub(super) fn merge_names<'a>(&mut self, epoch: u32, names: impl IntoIterator<Item = &'a NodeId>, most: usize) {
        for name in names {
            if epoch == self.known.epoch && self.names.len() < most {
                self.names.insert(name.clone());
                self.promised_places.remove(name);
            }
        }
    }

    /// Adds `names` if they are from the current epoch, then keeps only the `most` names that sort first. So members
    /// that concurrently admitted too many nodes all keep the same names.
    pub(super) fn merge_and_trim_names<'a>(
        &mut self,
        epoch: u32,
        names: impl Iterator<Item = &'a NodeId>,
        most: usize,
    ) {
        if epoch == self.known.epoch {
            self.names.extend(names.cloned());
            while self.names.len() > most {
                self.names.pop_last();
            }
        }
    }

    /// Records that `name` is a member. It then no longer counts as lost, or as a newcomer that was promised a place.
    pub(super) fn admit(&mut self, name: &NodeId) {
        self.names.insert(name.clone());
        self.promised_places.remove(name);
        self.lost.remove(name);
        self.lost_boots.remove(name);
    }

    /// Whether `to` has a place among the `most` node names that are allowed. Promises it a place if one is still free
    /// after the `behind` other newcomers that have priority.
    pub(super) fn try_promise_place(&mut self, to: &Member, round: u64, most: usize, behind: usize) -> bool {
        if self.names.contains(&to.node) {
            return true;
        }

        let promised = self.names.len() < most && self.promised_places.contains_key(&to.node);
        let gives = promised || self.places_taken() + behind < most;
        if gives {
            self.record_promised_place(to, round);
        }

        gives
    }

    /// Records that the newcomer `to` was promised a place among the allowed node names in lease round `round`.
    pub(super) fn record_promised_place(&mut self, to: &Member, round: u64) {
        // A late repeat of an old request must not let a late return free the place.
        let last = self
            .promised_places
            .get(&to.node)
            .filter(|(boot, _)| *boot == to.boot)
            .map_or(0, |(_, last)| *last);
        self.promised_places.insert(to.node.clone(), (to.boot, round.max(last)));
    }

    /// The newcomers that were promised a place among the allowed node names.
    pub(super) fn newcomers(&self) -> impl Iterator<Item = Member> {
        self.promised_places
            .iter()
            .map(|(node, (boot, _))| Member { node: node.clone(), boot: *boot })
    }

    /// Cancels the place promised to `from`, unless it has asked again after `round`.
    pub(super) fn return_place(&mut self, from: &Member, round: u64) {
        // A late release of an earlier incarnation or round would free a place that a quorum still counts on.
        if self
            .promised_places
            .get(&from.node)
            .is_some_and(|(boot, last)| *boot == from.boot && *last <= round)
        {
            self.promised_places.remove(&from.node);
        }
    }

    /// Whether `name` is a member, or was promised a place among the allowed node names.
    pub(super) fn has_place(&self, name: &NodeId) -> bool {
        self.names.contains(name) || self.promised_places.contains_key(name)
    }

    /// The node names that count towards the limit on names: those of members, and of newcomers that were promised a
    /// place.
    pub(super) fn places(&self) -> impl Iterator<Item = &NodeId> {
        self.names.iter().chain(self.promised_places.keys())
    }

    /// How many of the allowed node names are in use by members or promised to newcomers.
    pub(super) fn places_taken(&self) -> usize {
        self.names.len() + self.promised_places.len()
    }

    /// Raises the known cluster size to at least `size`.
    pub(super) fn raise_cluster_size(&mut self, size: u32) {
        self.known.size = self.known.size.max(size);
    }

    /// Raises the highest known ballot to at least `ballot`.
    pub(super) fn record_ballot(&mut self, ballot: u64) {
        self.known.ballot = self.known.ballot.max(ballot.min(super::tokens::MAX_BALLOT));
    }

    /// Increments the lineage, the most significant part of a fencing token, so that new tokens outrank all earlier
    /// ones.
    pub(super) fn begin_lineage(&mut self) {
        self.known.lineage = self.known.lineage.saturating_add(1);
    }

    /// Raises the lineage to at least `lineage`, which was already in use.
    pub(super) fn continue_lineage(&mut self, lineage: u32) {
        self.known.lineage = self.known.lineage.max(lineage);
    }

    /// Applies an operator's reset: sets the cluster size, forgets all names and losses, and begins a new lineage, so
    /// that new fencing tokens outrank all earlier ones.
    pub(super) fn reset(&mut self, size: u32) {
        self.begin_quorum_epoch(self.known.epoch.saturating_add(1), size);
        self.begin_lineage();
    }

    /// Begins a new epoch with the given cluster size, and forgets all names and losses.
    pub(super) fn begin_quorum_epoch(&mut self, epoch: u32, size: u32) {
        self.known.epoch = epoch;
        self.known.size = size;
        self.names.clear();
        self.promised_places.clear();
        self.lost.clear();
        self.lost_boots.clear();
        // The plan refers to the names of the earlier epoch, and its nodes may be back.
        self.shrink_plan = ShrinkPlan::default();
    }

    /// Begins a new epoch with these names. Unlike a reset, it keeps the losses of the names that stay.
    pub(super) fn shrink_to(&mut self, epoch: u32, size: u32, names: BTreeSet<NodeId>) {
        self.known.epoch = epoch;
        self.known.size = size;
        // A newcomer must ask a quorum of the new names again.
        self.promised_places.clear();
        self.lost.retain(|name, _| names.contains(name));
        self.lost_boots.retain(|name, _| names.contains(name));
        self.names = names;
    }

    /// Drops the names for which `is_gone` returns true. If they were recorded as lost, they still count as lost until
    /// that record expires.
    pub(super) fn drop_names(&mut self, is_gone: impl Fn(&NodeId) -> bool) {
        self.names.retain(|name| !is_gone(name));
        self.lost_boots.retain(|name, _| !is_gone(name));
    }

    /// Records the loss of a member, which counts against a dynamic quorum until `until`.
    pub(super) fn record_loss(&mut self, name: &NodeId, until: Time) {
        let last = self.lost.entry(name.clone()).or_insert(until);
        *last = until.max(*last);
    }

    /// Records which incarnation of a member was lost.
    pub(super) fn record_lost_boot(&mut self, member: &Member) {
        self.lost_boots.insert(member.node.clone(), member.boot);
    }

    /// The members that were lost and have not come back, sorted by name.
    pub(super) fn lost_members(&self) -> Vec<Member> {
        self.lost_boots
            .iter()
            .map(|(node, boot)| Member { node: node.clone(), boot: *boot })
            .collect()
    }

    /// The number of losses that have not expired at `now`.
    pub(super) fn loss_count(&self, now: Time) -> u32 {
        u32::try_from(self.lost.values().filter(|until| **until > now).count()).unwrap_or(u32::MAX)
    }

    /// Forgets losses that do not count any more.
    pub(super) fn expire_losses(&mut self, now: Time) {
        self.lost.retain(|_, until| *until > now);
    }

    /// When the next loss is to be forgotten.
    pub(super) fn loss_expires_at(&self) -> Option<Time> {
        self.lost.values().min().copied()
    }

    /// The lost names, each with the age of its loss. `count_for` is the time after which a loss expires.
    pub(super) fn loss_ages(&self, now: Time, count_for: Duration) -> impl Iterator<Item = (&NodeId, Duration)> {
        self.lost
            .iter()
            .map(move |(name, until)| (name, count_for.saturating_sub(until.since(now))))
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
        let mut one = QuorumMemory::new(3);
        let mut other = QuorumMemory::new(1);
        other.raise_cluster_size(5);
        assert!(one.merge(other.known()) && !one.merge(other.known()));
        assert_eq!(one.known().size, 5);

        one.admit(&node("a"));
        one.reset(2);
        assert_eq!((one.known().size, one.known().epoch, one.known().lineage), (2, 1, 1));
        assert!(!one.merge(other.known()), "an earlier epoch is ignored");
        assert!(other.merge(one.known()));
        assert_eq!(other.known().size, 2);
        assert!(one.names().is_empty());
    }

    #[test]
    fn merging_commutes() {
        let all: alloc::vec::Vec<Known> = (0..27)
            .map(|at| Known { epoch: at % 3, size: at / 3 % 3, lineage: at / 9, ballot: u64::from(26 - at) })
            .collect();
        for one in &all {
            for other in &all {
                let joined = |first: &Known, second: &Known| {
                    let mut memory = QuorumMemory { known: *first, ..QuorumMemory::default() };
                    memory.merge(*second);
                    memory.known()
                };
                assert_eq!(joined(one, other), joined(other, one));
                assert_eq!(joined(one, one), *one);
            }
        }
    }

    #[test]
    fn losses_expire() {
        let mut memory = QuorumMemory::new(0);
        memory.record_loss(&node("a"), Time::from_millis(31_000));
        memory.record_loss(&node("b"), Time::from_millis(32_000));
        memory.record_loss(&node("a"), Time::from_millis(30_500));
        assert_eq!(memory.loss_count(Time::from_millis(30_999)), 2);
        assert_eq!(memory.loss_count(Time::from_millis(31_000)), 1);
        assert_eq!(memory.loss_expires_at(), Some(Time::from_millis(31_000)));

        let losses = memory.loss_ages(Time::from_millis(30_000), Duration::from_secs(30));
        assert!(losses.eq([(&node("a"), Duration::from_secs(29)), (&node("b"), Duration::from_secs(28))]));
        memory.admit(&node("b"));
        assert_eq!(memory.loss_count(Time::from_millis(2_000)), 1);

        memory.expire_losses(Time::from_millis(31_000));
        assert_eq!(memory.loss_expires_at(), None);
    }

    #[test]
    fn place_is_promised_to_one_newcomer() {
        let mut memory = QuorumMemory::new(0);
        memory.admit(&node("a"));
        memory.admit(&node("b"));

        let member = |name: &str| Member { node: node(name), boot: Boot(1) };
        let gives =
            |memory: &mut QuorumMemory, name: &str, behind| memory.try_promise_place(&member(name), 7, 3, behind);
        assert!(gives(&mut memory, "a", 9), "a member has one");
        assert!(!gives(&mut memory, "d", 1), "c goes first");
        assert!(gives(&mut memory, "c", 0) && gives(&mut memory, "c", 5) && memory.has_place(&node("c")));
        assert!(!gives(&mut memory, "d", 0) && !memory.has_place(&node("d")));
        assert!(memory.try_promise_place(&member("c"), 5, 3, 0), "an older request arrives late");

        memory.return_place(&member("c"), 6);
        assert!(!gives(&mut memory, "d", 0), "it has asked again since");
        memory.return_place(&member("c"), 7);
        assert!(gives(&mut memory, "d", 0) && !gives(&mut memory, "c", 0));

        memory.return_place(&member("d"), 7);
        assert!(gives(&mut memory, "c", 0));

        // A quorum of other members has admitted d, which overrides this node's promise to c.
        memory.admit(&node("d"));
        assert!(!gives(&mut memory, "c", 0));

        memory.reset(3);
        assert!(gives(&mut memory, "d", 2));
    }

    /// Node names are limited to a number of places. If an admitted newcomer still counted as promised too, another
    /// newcomer could be denied the last place.
    #[test]
    fn admitted_newcomer_takes_only_one_place() {
        let mut memory = QuorumMemory::new(0);
        let promised = Member { node: node("c"), boot: Boot(1) };
        assert!(memory.try_promise_place(&promised, 1, 3, 0));
        memory.merge_names(0, &[node("c")], 3);
        assert_eq!(memory.places_taken(), 1);
    }

    #[test]
    fn stale_and_excess_names_are_not_merged() {
        let mut memory = QuorumMemory::new(0);
        let names = [node("a"), node("b"), node("c")];
        memory.merge_names(0, &names, 2);
        assert_eq!(memory.names().len(), 2);

        memory.reset(0);
        memory.merge_names(0, &names, 9);
        assert!(memory.names().is_empty());
    }
}
