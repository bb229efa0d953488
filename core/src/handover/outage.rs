//! After an outage that locked all members, the first members to reconnect wait up to `recovery_grace` for the others
//! to return with their states, before taking over their children. The wait only preserves states; safety does not
//! depend on it.

use alloc::collections::BTreeMap;

use super::history::Basis;
use crate::hub::Hub;
use crate::hub::work::Job;
use crate::id::{Member, NodeId};
use crate::registry::{Dot, Key, Record, Row};
use crate::time::Time;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Outage {
    /// The other members before the lock, each with its term. Empty unless this node waits.
    members: BTreeMap<Member, u32>,
    /// When the wait ends; `None` while the hub is locked.
    until: Option<Time>,
    /// The children with handover that lost members had claimed, each with the member's name and the claimed start.
    children: BTreeMap<Key, (NodeId, Dot)>,
    /// Whether this wait has delayed the start of a child.
    delays: bool,
}

impl Outage {
    /// Begins the wait, or begins it again, as the hub locks. `last` is the last complete view.
    pub(super) fn begin(&mut self, last: &Basis) {
        self.members.retain(|member, _| last.others.keys().all(|other| other.node != member.node));
        self.members.extend(last.others.iter().map(|(member, term)| (member.clone(), *term)));
        self.until = None;
    }

    pub(super) fn lasts(&self) -> bool {
        !self.members.is_empty()
    }

    pub(super) fn delays_starts(&self) -> bool {
        self.delays
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.until
    }
}

impl Hub {
    /// Records the claim of a lost member, which may still have the child's state.
    pub(crate) fn note_lost_claim(&mut self, key: &Key, row: &Row) {
        if (!self.view.is_complete() || self.migrations.outage.lasts()) && self.way(key).hands_over {
            self.migrations.outage.children.insert(key.clone(), (self.registry.node_of(row).clone(), row.dot()));
        }
    }

    /// Whether the start of a child without a claim waits for the member that ran it before the outage.
    pub(crate) fn awaits_return(&mut self, key: &Key) -> bool {
        let outage = &mut self.migrations.outage;
        let Some((node, dot)) = outage.children.get(key).filter(|_| outage.lasts()) else { return false };
        let is_unclaimed = |record: &Record| {
            record.winner().is_some_and(|start| start.dot == *dot)
                && record.rows().iter().all(|row| !self.registry.is_visible(row.host))
        };
        let waits = !self.view.members().contains_key(node) && self.registry.record(key).is_some_and(is_unclaimed);
        outage.delays |= waits;
        if waits {
            // Recheck the child in the next view: the member may return without a claim, and the owner may not change.
            self.work.stay(key);
        }
        waits
    }

    /// Called when a view is complete. Ends the wait if all members are back, or if one of them never locked. Such a
    /// member has already waited for the old leases to expire (the fence), as after any other loss.
    pub(super) fn review_outage(&mut self) {
        let (seats, members) = (self.view.members(), &self.migrations.outage.members);
        let never_locked = |(member, term): (&Member, &u32)| {
            seats.get(&member.node).is_some_and(|seat| seat.attributes.term == *term)
                && self.process_of(&member.node) == *member
        };
        if members.keys().all(|member| seats.contains_key(&member.node)) || members.iter().any(never_locked) {
            self.end_outage();
        }
    }

    /// Starts the grace period when the hub unlocks, and ends the wait when that period is over.
    pub(super) fn follow_outage(&mut self, now: Time) {
        let outage = &mut self.migrations.outage;
        if self.quorum.locked {
            outage.until = None;
        } else if outage.lasts() && *outage.until.get_or_insert(now + self.config.recovery_grace) <= now {
            self.end_outage();
        }
    }

    fn end_outage(&mut self) {
        if core::mem::take(&mut self.migrations.outage).lasts() {
            self.work.add_ranges([(0, u64::MAX)], Job::Reconcile);
        }
    }
}
