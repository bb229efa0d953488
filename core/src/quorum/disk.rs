//! The promises that a node keeps on its disk, so that it counts towards a quorum at once after a restart.
//!
//! A vote counts only once the disk holds its promises: that the node will wait out the asker's lease, and that it
//! knows the epoch. A view is confirmed only once a quorum's disks hold its ballot. A node whose disk fails keeps
//! answering, so it delays no view, and its votes for the members that the disk names still count.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, ToSmolStr};

use super::Quorum;
use crate::hub::{Hub, Step};
use crate::id::{Boot, Member, NodeId};
use crate::protocol::{Known, Phase, Standing};
use crate::time::Time;
use crate::wire::bounded;

/// The maximum number of unconfirmed writes that are tracked. An untracked write counts only once the driver confirms a
/// later one.
const PENDING: usize = 8;

/// The state that a restarted node needs in order to count at once. This is the layout of a section of the state file.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Promises {
    /// The incarnation that made them.
    by: Boot,
    /// The partition strategy, as text. The promises are void under any other strategy.
    rule: SmolStr,
    /// How long after a grant all instances that relied on it have ended.
    fence: Duration,
    known: Known,
    #[serde(with = "bounded::list")]
    names: Vec<NodeId>,
    /// The newcomers that were promised a place among the names.
    #[serde(with = "bounded::list")]
    newcomers: Vec<Member>,
    /// The members that may be serving on this node's vote. Includes this node until it has released its lease.
    #[serde(with = "bounded::list")]
    grantees: Vec<Member>,
    /// The names that an operator has forgotten, and that still count.
    #[serde(with = "bounded::list")]
    forgotten: Vec<NodeId>,
}

/// Tracks which promises the disk holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Disk {
    is_present: bool,
    /// The content of the last write.
    latest: Option<Promises>,
    /// The writes that are not confirmed yet, with their numbers.
    pending: VecDeque<(u64, Promises)>,
    /// The promises that the disk holds for certain, whichever of the pending writes have reached it.
    held: Option<Promises>,
    /// For each member, the round to answer again when a write is confirmed.
    owed: BTreeMap<Member, u64>,
    /// The incarnation whose promises this node has taken over.
    restored_from: Option<Boot>,
    /// The ballot of the restored promises, until `take_restored_ballot` takes it.
    restored_ballot: Option<u64>,
}

impl Disk {
    pub(super) fn owe_answer(&mut self, to: &Member, round: u64) {
        if !self.pending.is_empty() {
            self.owed.insert(to.clone(), round);
        }
    }

    fn requested(&mut self, number: u64) {
        let Some(latest) = self.latest.clone() else { return };
        // Stop relying on expired grants now: this write lacks them, and may reach the disk at any moment.
        for earlier in self.pending.iter_mut().map(|(_, promises)| promises).chain(&mut self.held) {
            earlier.grantees.retain(|member| latest.grantees.contains(member));
        }
        if self.pending.len() == PENDING {
            self.pending.pop_back();
        }
        self.pending.push_back((number, latest));
    }

    fn confirmed(&mut self, upto: u64) {
        while let Some((_, promises)) = self.pending.pop_front_if(|(number, _)| *number <= upto) {
            self.held = Some(promises);
        }
    }
}

impl Quorum {
    /// Makes this node keep its promises on a disk, and takes over those of `last`, its previous incarnation.
    pub(crate) fn mount(&mut self, last: Option<&Promises>, now: Time) {
        self.disk.is_present = true;
        let Some(last) = last.filter(|last| self.guards_names() && last.rule == self.partition.to_smolstr()) else {
            return;
        };
        self.memory.begin_epoch(last.known.epoch, last.known.size);
        self.memory.join(last.known);
        self.memory.join_names(last.known.epoch, &last.names, self.names_to_learn());
        last.newcomers.iter().for_each(|member| self.memory.promise(member, 0));
        // The time of each grant is unknown, so it counts as given now.
        let given = now + last.fence.saturating_sub(self.lease.spans().fence);
        last.grantees.iter().for_each(|member| self.lease.give(member, 0, given));
        last.forgotten.iter().for_each(|node| self.plan_removal(node, true, 1));
        self.standing = Standing::Counted;
        (self.disk.latest, self.disk.restored_from) = (Some(last.clone()), Some(last.by));
        self.disk.restored_ballot = Some(last.known.ballot);
    }

    /// The highest ballot that an earlier incarnation has voted for, if the disk shows it. Later calls return `None`.
    pub(crate) fn take_restored_ballot(&mut self) -> Option<u64> {
        self.disk.restored_ballot.take().filter(|_| self.disk.restored_from.is_some())
    }

    /// The promises to write with the node's other state.
    pub(crate) fn promises(&self) -> Option<Promises> {
        self.disk.latest.clone()
    }

    /// Whether the disk must hold a promise before it counts.
    fn needs_disk(&self) -> bool {
        self.disk.is_present && self.guards_names()
    }

    /// Whether this node's grant to `member`, which may be the node itself, counts towards a lease.
    pub(super) fn votes_for(&self, member: &Member) -> bool {
        let holds = |held: &Promises| held.known.epoch == self.memory.known().epoch && held.grantees.contains(member);
        self.witnesses_needed.is_none() && (!self.needs_disk() || self.disk.held.as_ref().is_some_and(holds))
    }

    /// Whether the disk holds all names and all promises of places.
    pub(super) fn has_saved_places(&self) -> bool {
        !self.needs_disk() || self.disk.held.as_ref().is_some_and(|held| self.has_places_of(held))
    }

    fn has_places_of(&self, promises: &Promises) -> bool {
        promises.known.epoch == self.memory.known().epoch
            && promises.names.iter().eq(self.memory.names())
            && promises.newcomers.iter().cloned().eq(self.memory.newcomers())
    }

    /// The quorum state, with only the ballot and lineage that the disk holds.
    pub(super) fn recorded(&self) -> Known {
        let known = self.memory.known();
        if !self.needs_disk() {
            return known;
        }
        let held = self.disk.held.as_ref().map(|held| held.known).unwrap_or_default();
        Known { ballot: held.ballot, lineage: held.lineage, ..known }
    }

    fn grantees<'a>(&'a self, me: &'a Member) -> impl Iterator<Item = &'a Member> {
        self.lease.grantees().chain((!self.lease.is_released()).then_some(me))
    }

    fn is_described_by(&self, promises: &Promises, me: &Member) -> bool {
        (promises.by, promises.known, promises.fence) == (me.boot, self.memory.known(), self.lease.spans().fence)
            && self.has_places_of(promises)
            && promises.grantees.iter().eq(self.grantees(me))
            && promises.forgotten.iter().eq(self.memory.shrinking.ordered())
    }

    fn describe(&self, me: &Member) -> Promises {
        Promises {
            by: me.boot,
            rule: self.partition.to_smolstr(),
            fence: self.lease.spans().fence,
            known: self.memory.known(),
            names: self.memory.names().iter().cloned().collect(),
            newcomers: self.memory.newcomers().collect(),
            grantees: self.grantees(me).cloned().collect(),
            forgotten: self.memory.shrinking.ordered().cloned().collect(),
        }
    }
}

impl Hub {
    /// Writes the promises if they have changed. A node that does not count, or has no witnesses yet, writes none, so
    /// its next incarnation recovers from a quorum.
    pub(crate) fn save_promises(&mut self, step: &mut Step<'_>) {
        let quorum = &self.quorum;
        let has_any = quorum.needs_disk() && quorum.standing == Standing::Counted && quorum.witnesses_needed.is_none();
        match &quorum.disk.latest {
            Some(latest) if has_any && quorum.is_described_by(latest, &self.me) => return,
            None if !has_any => return,
            _ => {}
        }
        self.quorum.disk.latest = has_any.then(|| quorum.describe(&self.me));
        let number = self.persist(step);
        self.quorum.disk.requested(number);
    }

    /// Handles a confirmed write: repeats the answers that waited for the disk, and evaluates this node's own round.
    pub(crate) fn promises_saved(&mut self, step: &mut Step<'_>) {
        if self.quorum.disk.pending.is_empty() {
            return;
        }
        self.quorum.disk.confirmed(self.persisted());
        for (member, round) in core::mem::take(&mut self.quorum.disk.owed) {
            let is_asking = |peer: &crate::peers::peer::Peer| peer.member == member && self.has_my_rule(peer);
            if self.quorum.needed().is_some() && self.peers.get(&member.node).is_some_and(is_asking) {
                self.answer_round(step, &member, round);
            }
        }
        if self.quorum.standing == Standing::Counted && self.asks_leases() {
            self.round_answered(step);
        }
    }

    /// Handles evidence that this node's name had the incarnation `boot`. If that incarnation is newer than the
    /// restored promises, they are outdated: they come from a backup, or a later run saved none. The node then waits
    /// like one without a disk.
    pub(crate) fn had_incarnation(&mut self, boot: Boot) {
        // Allow for a difference of one: peers report an incarnation that has left with its boot plus one.
        let is_later = |writer: &mut Boot| boot != self.me.boot && boot.0 > writer.0.saturating_add(1);
        let is_outdated = self.phase == Phase::Joining && self.quorum.disk.restored_from.take_if(is_later).is_some();
        // The node may have switched to a rule without promises since, under which no round would end the wait.
        if is_outdated && self.quorum.guards_names() {
            self.quorum.standing = Standing::Waiting;
        }
    }
}
