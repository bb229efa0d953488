//! After an outage in which all members lost their quorum, the first members to reconnect wait up to `recovery_grace`
//! for the others to return with their children's states, before taking over those children. The wait only preserves
//! states; safety does not depend on it.
//!
//! A node that has started during the outage knows nothing of the missing members, but is the home of some of their
//! children. So the members announce their wait, and such a newcomer waits with them.

use alloc::collections::BTreeMap;

use super::Migrations;
use super::history::BaselineView;
use crate::id::{Member, NodeId};
use crate::placement::Placement;
use crate::registry::{Context, Dot, Key, Record, Row};
use crate::site::Site;
use crate::step::work::Work;
use crate::time::{Time, earlier};
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{Keeping, Phase};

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
    newcomer: Newcomer,
}

/// This node's part in an outage that began before it joined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Newcomer {
    /// The node has not served in a complete view yet.
    #[default]
    Joining,
    /// The children that were `declared` when the wait began may have their states on a missing member.
    Waiting {
        until: Time,
        declared: Context,
    },
    Settled,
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
        self.has_delayed_start || matches!(self.newcomer, Newcomer::Waiting { .. })
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        match self.newcomer {
            Newcomer::Waiting { until, .. } => earlier(self.wait_until, Some(until)),
            Newcomer::Joining | Newcomer::Settled => self.wait_until,
        }
    }
}

/// The start of a child that no current member has.
fn unclaimed_start(site: &Site, key: &Key) -> Option<Dot> {
    let is_unclaimed = |record: &&Record| record.rows().iter().all(|row| !site.registry.is_visible(row.host));
    let record = site.registry.record(key).filter(is_unclaimed)?;
    record.winner().map(|start| start.dot)
}

impl Migrations {
    pub(crate) fn keeping(&self) -> Keeping {
        Keeping {
            awaits_return: self.outage.is_ongoing(),
            is_full: self.may_lack_room_for_deposit(),
        }
    }

    /// Whether this newcomer delays the child's start, because the other members wait.
    fn waits_with_peers(&self, site: &Site, placement: &Placement, key: &Key) -> bool {
        let may_be_awaited = match &self.outage.newcomer {
            Newcomer::Joining => placement.has_peer_that_awaits_return(site) && unclaimed_start(site, key).is_some(),
            Newcomer::Waiting { declared, .. } => unclaimed_start(site, key).is_some_and(|dot| declared.covers(dot)),
            Newcomer::Settled => false,
        };
        may_be_awaited && site.move_settings(key).hands_over
    }

    /// Begins and ends the wait of a newcomer. Its own deadline keeps a member that stays locked from delaying starts
    /// for ever.
    pub(crate) fn follow_outage_of_peers(&mut self, now: Time, site: &Site, placement: &Placement, work: &mut Work) {
        let newcomer = &mut self.outage.newcomer;
        match newcomer {
            Newcomer::Settled => {}
            _ if site.quorum().is_locked() => *newcomer = Newcomer::Joining,
            Newcomer::Joining if site.phase != Phase::Ready || !site.view.is_complete() => {}
            Newcomer::Joining if placement.has_peer_that_awaits_return(site) => {
                let until = now + site.config().recovery_grace;
                *newcomer = Newcomer::Waiting { until, declared: site.registry.context().clone() };
            }
            Newcomer::Waiting { until, .. } if now < *until && placement.has_peer_that_awaits_return(site) => {}
            Newcomer::Joining => *newcomer = Newcomer::Settled,
            Newcomer::Waiting { .. } => {
                *newcomer = Newcomer::Settled;
                work.reconcile_all();
            }
        }
    }

    /// Records that a lost member had an instance of a child, and so may still have the child's state.
    pub(crate) fn note_lost_claim(&mut self, site: &Site, key: &Key, row: &Row) {
        if (!site.view.is_complete() || self.outage.is_ongoing()) && site.move_settings(key).hands_over {
            let holders = self.outage.lost_children.entry(key.clone()).or_default();
            holders.insert(site.registry.node_of(row).clone(), row.dot());
        }
    }

    /// Whether the start of a child that no current member has must wait for a member that had it before the outage.
    pub(crate) fn awaits_return(&mut self, site: &Site, placement: &Placement, work: &mut Work, key: &Key) -> bool {
        if self.waits_with_peers(site, placement, key) {
            work.keep_misplaced(key);
            return true;
        }

        let outage = &mut self.outage;
        let Some(holders) = outage.lost_children.get(key) else { return false };
        if !outage.is_ongoing() {
            return false;
        }

        let is_away = |node: &NodeId| !site.view.members().contains_key(node);
        let waits = unclaimed_start(site, key)
            .is_some_and(|start| holders.iter().any(|(node, dot)| *dot == start && is_away(node)));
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
        let newcomer = core::mem::take(&mut self.outage.newcomer);
        if core::mem::replace(&mut self.outage, Outage { newcomer, ..Outage::default() }).is_ongoing() {
            work.reconcile_all();
        }
    }
}
