//! After an outage in which all members lost their quorum, the first members to reconnect wait up to `recovery_grace`
//! for the others to return with their children's states, before taking over those children. The wait only preserves
//! states; safety does not depend on it.

use alloc::collections::BTreeMap;

use super::Migrations;
use super::history::BaselineView;
use crate::id::{Member, NodeId};
use crate::registry::{Dot, Key, Record, Row};
use crate::site::Site;
use crate::step::work::Work;
use crate::time::Time;
use crate::util::small_map::SmallMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Outage {
    /// The other members before the quorum was lost, each with its term (how often it had lost its quorum). Empty
    /// unless this node is waiting for members to return.
    former_member_terms: SmallMap<Member, u32>,
    /// When the wait for missing members ends; `None` while the hub has no quorum.
    wait_until: Option<Time>,
    /// The children that use handover and had an instance or a kept state on a lost member. Each has the names of
    /// those members, of which a move leaves two, and the ids of the requests that started the child.
    lost_children: BTreeMap<Key, SmallMap<NodeId, Dot>>,
    has_delayed_start: bool,
}

impl Outage {
    /// Begins or restarts the wait for the other members when the hub loses its quorum. `last` is the last view that
    /// all members confirmed.
    pub(super) fn begin(&mut self, last: &BaselineView) {
        self.former_member_terms
            .retain(|member, _| last.other_member_terms.keys().all(|other| other.node != member.node));
        self.former_member_terms
            .extend(last.other_member_terms.iter().map(|(member, term)| (member.clone(), *term)));
        self.wait_until = None;
    }

    pub(super) fn is_ongoing(&self) -> bool {
        !self.former_member_terms.is_empty()
    }

    pub(super) fn delays_starts(&self) -> bool {
        self.has_delayed_start
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.wait_until
    }
}

impl Migrations {
    /// Records that a lost member had an instance of a child, and so may still have the child's state.
    pub(crate) fn note_lost_claim(&mut self, site: &Site, key: &Key, row: &Row) {
        if (!site.view.is_complete() || self.outage.is_ongoing()) && site.move_settings(key).hands_over {
            let holders = self.outage.lost_children.entry(key.clone()).or_default();
            holders.insert(site.registry.node_of(row).clone(), row.dot());
        }
    }

    /// Whether the start of a child that no current member has must wait for a member that had it before the outage.
    pub(crate) fn awaits_return(&mut self, site: &Site, work: &mut Work, key: &Key) -> bool {
        let outage = &mut self.outage;
        let Some(holders) = outage.lost_children.get(key) else { return false };
        if !outage.is_ongoing() {
            return false;
        }

        let is_unclaimed = |record: &&Record| record.rows().iter().all(|row| !site.registry.is_visible(row.host));
        let start = site.registry.record(key).filter(is_unclaimed).and_then(Record::winner);
        let is_away = |node: &NodeId| !site.view.members().contains_key(node);
        let waits = start.is_some_and(|start| holders.iter().any(|(node, dot)| *dot == start.dot && is_away(node)));
        outage.has_delayed_start |= waits;

        if waits {
            // Recheck the child after the next membership change. Nothing else might trigger that, since the member may
            // return without the child, and the child's owner may stay the same.
            work.keep_misplaced(key);
        }

        waits
    }

    /// Called when all members have confirmed a view. Ends the wait if all members are back, or if one of them never
    /// lost its quorum. That member has already waited for the old leases to expire, as after any other loss of a node.
    pub(super) fn review_outage(&mut self, site: &Site, work: &mut Work) {
        let seats = site.view.members();
        let members = &self.outage.former_member_terms;
        let never_locked = |(member, term): (&Member, &u32)| {
            seats.get(&member.node).is_some_and(|seat| seat.attributes.term == *term)
                && site.process_of(&member.node) == *member
        };
        if members.keys().all(|member| seats.contains_key(&member.node)) || members.iter().any(never_locked) {
            self.end_outage(work);
        }
    }

    /// Starts the grace period (`recovery_grace`) when the hub regains its quorum, and ends the wait for missing
    /// members when that period is over.
    pub(super) fn advance_outage(&mut self, now: Time, site: &Site, work: &mut Work) {
        let outage = &mut self.outage;
        if site.quorum().is_locked() {
            outage.wait_until = None;
        } else if outage.is_ongoing() && *outage.wait_until.get_or_insert(now + site.config().recovery_grace) <= now {
            self.end_outage(work);
        }
    }

    fn end_outage(&mut self, work: &mut Work) {
        if core::mem::take(&mut self.outage).is_ongoing() {
            work.reconcile_all();
        }
    }
}
