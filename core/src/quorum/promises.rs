//! The promises to other members, such as granted leases, that a node saves on its disk, so that it counts towards a
//! quorum at once after a restart.
//!
//! A node's vote for a lease counts only once its disk holds two promises: that the node will wait for that lease to
//! expire, and that it knows the current epoch of the quorum state. A view is confirmed only once a quorum's disks hold
//! its ballot. A node whose disk fails keeps answering, so it delays no view, and its votes still count for the members
//! already saved on the disk.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, ToSmolStr};

use super::Quorum;
use crate::id::{Boot, Member, NodeId};
use crate::time::Time;
use crate::util::small_map::SmallMap;
use crate::wire::bounded;
use crate::wire::protocol::{Known, Standing};

/// The maximum number of unconfirmed writes that are tracked. An untracked write counts only once the driver confirms a
/// later one.
const MAX_PENDING_WRITES: usize = 8;

/// The state that a restarted node needs in order to count towards a quorum at once. This struct defines the layout of
/// a section of the state file.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Promises {
    /// The incarnation of this node that made the promises.
    by: Boot,
    /// The partition strategy, as text. The promises are void under any other strategy.
    rule: SmolStr,
    /// How long after this node grants a lease all instances that relied on that lease are certain to have ended.
    fence: Duration,
    known: Known,
    #[serde(with = "bounded::list")]
    names: Vec<NodeId>,
    /// The number of node names can be limited. These are the newcomers to which this node has promised a place within
    /// that limit.
    #[serde(with = "bounded::list")]
    newcomers: Vec<Member>,
    /// The members that may be serving under a lease that this node voted for. Includes this node until it has released
    /// its own lease.
    #[serde(with = "bounded::list")]
    grantees: Vec<Member>,
    /// The nodes that an operator has declared gone for good (`forget`), but whose names still count in the quorum's
    /// size.
    #[serde(with = "bounded::list")]
    forgotten: Vec<NodeId>,
}

#[cfg(feature = "internals")]
impl crate::saved::SavedState {
    /// The incarnation that made the saved promises. A later one may have written them again, unchanged.
    #[must_use]
    pub fn promised_by(&self) -> Option<Member> {
        self.sections()
            .quorum
            .as_ref()
            .map(|promises| Member { boot: promises.by, ..self.by().clone() })
    }

    /// The quorum state in the saved promises, and the members whose leases the node would wait out after a restart.
    #[must_use]
    pub fn promised(&self) -> Option<(Known, &[Member])> {
        self.sections()
            .quorum
            .as_ref()
            .map(|promises| (promises.known, &promises.grantees[..]))
    }
}

/// Tracks which promises the disk holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct PromiseWrites {
    has_disk: bool,
    /// The content of the last write.
    latest: Option<Promises>,
    /// The writes that are not confirmed yet, with their numbers.
    pending: VecDeque<(u64, Promises)>,
    /// The promises that the disk holds for certain, whichever of the pending writes have reached it.
    saved: Option<Promises>,
    /// For each member whose lease request depends on a pending write or on the end of an abstention, the round to
    /// answer again then.
    owed_answers: SmallMap<Member, u64>,
    /// `None` unless this node has taken over the promises of an earlier incarnation, and they still hold.
    restored: Option<Restored>,
}

/// The origin of restored promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Restored {
    by: Boot,
    ballot: u64,
}

impl Quorum {
    pub(super) fn owe_answer(&mut self, to: &Member, round: u64) {
        if !self.promise_writes.pending.is_empty() || self.abstains() {
            self.promise_writes.owed_answers.insert(to.clone(), round);
        }
    }

    /// Drops the answer that is owed to a member for a round up to `upto`. It would grant a released lease again.
    pub(super) fn cancel_answer(&mut self, to: &Member, upto: u64) {
        self.promise_writes
            .owed_answers
            .retain(|member, round| member != to || *round > upto);
    }

    pub(super) fn take_owed_answers(&mut self) -> SmallMap<Member, u64> {
        core::mem::take(&mut self.promise_writes.owed_answers)
    }

    /// Makes this node keep its promises on a disk, and takes over `last`, the promises that its previous incarnation
    /// saved.
    pub(crate) fn attach_disk(&mut self, last: Option<&Promises>, now: Time) {
        self.promise_writes.has_disk = true;
        // The names and grants under another rule say nothing about the quorums of this rule.
        let Some(last) = last.filter(|last| self.admits_by_quorum() && last.rule == self.partition.to_smolstr()) else {
            return;
        };

        self.memory.begin_quorum_epoch(last.known.epoch, last.known.size);
        self.memory.merge(last.known);
        self.memory.merge_names(last.known.epoch, &last.names, self.max_merged_names());
        for member in &last.newcomers {
            self.memory.record_promised_place(member, 0);
        }

        // The disk does not record when each lease was granted, so treat them all as granted now.
        let given = now + last.fence.saturating_sub(self.lease.times().fence);

        // A view lacks one of any two incarnations of a name, so more would add no fence. In a crash loop they would
        // add up without end.
        for member in &last.grantees {
            if last
                .grantees
                .iter()
                .filter(|other| other.node == member.node && other.boot > member.boot)
                .count()
                < 2
            {
                self.lease.inherit_grant(member, given);
            }
        }

        for node in &last.forgotten {
            self.plan_removal(node, true, 1);
        }

        self.standing = Standing::Counted;
        self.promise_writes.latest = Some(last.clone());
        self.promise_writes.restored = Some(Restored { by: last.by, ballot: last.known.ballot });
    }

    /// Returns the highest ballot that an earlier incarnation voted for, if it was restored from the disk.
    pub(crate) fn restored_ballot(&self) -> Option<u64> {
        self.promise_writes.restored.map(|restored| restored.ballot)
    }

    /// The promises to write with the node's other state.
    pub(crate) fn promises(&self) -> Option<Promises> {
        self.promise_writes.latest.clone()
    }

    /// Whether this node's promises count only once they are saved on its disk.
    fn needs_disk(&self) -> bool {
        self.promise_writes.has_disk && self.admits_by_quorum()
    }

    /// Whether this node's grant to `member`, which may be the node itself, counts towards a lease.
    pub(super) fn votes_for(&self, member: &Member) -> bool {
        // The next incarnation waits only for the grantees on its disk, and counts by the epoch there.
        let holds =
            |saved: &Promises| saved.known.epoch == self.memory.known().epoch && saved.grantees.contains(member);
        self.witnesses_needed.is_none() && (!self.needs_disk() || self.promise_writes.saved.as_ref().is_some_and(holds))
    }

    /// Whether the disk holds the current member names, and all newcomers that were promised a place among them. Always
    /// true if promises need not be saved.
    pub(super) fn has_saved_places(&self) -> bool {
        !self.needs_disk()
            || self
                .promise_writes
                .saved
                .as_ref()
                .is_some_and(|saved| self.has_places_of(saved))
    }

    fn has_places_of(&self, promises: &Promises) -> bool {
        promises.known.epoch == self.memory.known().epoch
            && promises.names.iter().eq(self.memory.names())
            && promises.newcomers.iter().cloned().eq(self.memory.newcomers())
    }

    /// The quorum state to report to other members. If promises must be saved, its parts of fencing tokens (ballot and
    /// lineage) are the values on the disk, not those in memory. A node that abstains reports no ballot above its
    /// mark's, and so none that confirms the view.
    pub(super) fn reported_state(&self) -> Known {
        let mut known = self.memory.known();
        if self.needs_disk() {
            let saved = self.promise_writes.saved.as_ref().map(|saved| saved.known).unwrap_or_default();
            known.ballot = saved.ballot;
            known.lineage = saved.lineage;
        }

        if let Some(mark) = self.own_mark
            && self.abstains()
        {
            known.ballot = known.ballot.min(mark.ballot);
        }

        known
    }

    fn grantees<'a>(&'a self, me: &'a Member) -> impl Iterator<Item = &'a Member> {
        self.lease.grantees().chain((!self.lease.is_released()).then_some(me))
    }

    fn matches_promises(&self, promises: &Promises, me: &Member) -> bool {
        (promises.by, promises.known, promises.fence) == (me.boot, self.memory.known(), self.lease.times().fence)
            && self.has_places_of(promises)
            && promises.grantees.iter().eq(self.grantees(me))
            && promises.forgotten.iter().eq(self.memory.shrink_plan.operator_removals())
    }

    fn current_promises(&self, me: &Member) -> Promises {
        Promises {
            by: me.boot,
            rule: self.partition.to_smolstr(),
            fence: self.lease.times().fence,
            known: self.memory.known(),
            names: self.memory.names().iter().cloned().collect(),
            newcomers: self.memory.newcomers().collect(),
            grantees: self.grantees(me).cloned().collect(),
            forgotten: self.memory.shrink_plan.operator_removals().cloned().collect(),
        }
    }

    /// Brings [`Quorum::promises`] up to date, and returns whether they must be written. A node has none if it does not
    /// count towards a quorum, or if it is a newcomer that too few members know yet. Its next incarnation must then
    /// recover its state from a quorum.
    pub(crate) fn update_promises(&mut self, me: &Member) -> bool {
        let has_any = self.needs_disk() && self.standing == Standing::Counted && self.witnesses_needed.is_none();
        match &self.promise_writes.latest {
            Some(latest) if has_any && self.matches_promises(latest, me) => return false,
            None if !has_any => return false,
            _ => {}
        }

        self.promise_writes.latest = has_any.then(|| self.current_promises(me));
        if !has_any {
            // This write erases the promises, and may reach the disk at any moment.
            self.promise_writes.saved = None;
            self.promise_writes.pending.clear();
        }

        true
    }

    /// Records that the write with this number has the latest promises.
    pub(crate) fn write_requested(&mut self, number: u64) {
        let PromiseWrites { latest: Some(latest), pending, saved, .. } = &mut self.promise_writes else { return };
        invariant!(pending.back().is_none_or(|(last, _)| *last <= number), "write {number} is out of order");

        // Stop relying on expired grants now: this write lacks them, and may reach the disk at any moment.
        for earlier in pending.iter_mut().map(|(_, promises)| promises).chain(saved) {
            earlier.grantees.retain(|member| latest.grantees.contains(member));
        }

        if pending.len() == MAX_PENDING_WRITES {
            pending.pop_back();
        }
        pending.push_back((number, latest.clone()));
    }

    /// Records that the disk holds the writes up to `upto`. Returns the members whose lease requests waited for the
    /// disk, each with its round; `None` if no write of promises was pending.
    pub(crate) fn write_confirmed(&mut self, upto: u64) -> Option<SmallMap<Member, u64>> {
        let PromiseWrites { pending, saved, owed_answers, .. } = &mut self.promise_writes;
        if pending.is_empty() {
            return None;
        }

        // A later write may still be lost in a crash.
        while let Some((_, promises)) = pending.pop_front_if(|(number, _)| *number <= upto) {
            *saved = Some(promises);
        }

        Some(core::mem::take(owed_answers))
    }

    /// Handles evidence that this joining node's name once had another incarnation, `boot`. If that is newer than the
    /// restored promises, they are outdated: they come from a backup, or a later run saved none. The node then waits
    /// before it counts towards a quorum, like a node without a disk.
    pub(crate) fn note_own_past_boot(&mut self, boot: Boot) {
        // Allow for a difference of one: peers report an incarnation that has left with its boot plus one.
        let is_outdated = self
            .promise_writes
            .restored
            .take_if(|restored| boot.0 > restored.by.0.saturating_add(1))
            .is_some();

        // Wait only if the partition strategy still uses promises. The node may since have switched to a strategy
        // without them, and then no lease round would ever end the wait.
        if is_outdated && self.admits_by_quorum() {
            self.standing = Standing::Waiting;
        }
    }
}
