//! Which node confirms a cast while no instance of its child takes messages.
//!
//! The next instance may be waiting for the cast's sender, in any callback before it serves, and so may the last one
//! in its `stop`. So a callback's cast, and one that waits for room, waits only briefly for an instance. Its node then
//! *offers* the cast to the *keeper*, the node whose backlog the next instance gets first. With handover that is the
//! predecessor's node until it sees the successor serve. The successor may serve by then, so a sender that has
//! a keeper's confirmation asks that keeper for a flush before it sends to another node.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::Routes;
use super::backlog::Backlog;
use super::call::Call;
use crate::id::Member;
use crate::registry::{Key, Record, Row};
use crate::site::Site;
use crate::time::Time;
use crate::wire::protocol::{Phase, RowState};

/// How long each cast waits for an instance before a keeper takes it. So a quick move needs no keeper, and a slow one
/// still slows its senders down.
pub(super) const INSTANCE_WAIT: Duration = Duration::from_millis(100);

/// The pause after a keeper has refused a cast. Each offer carries a whole cast, perhaps over a slow link.
const REFUSAL_BACK_OFF: Duration = Duration::from_millis(500);

/// When this node next offers the waiting casts of each child.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct PlannedOffers {
    by_child: BTreeMap<Key, Time>,
    due: BTreeSet<(Time, Key)>,
}

impl PlannedOffers {
    /// Plans the offer of a cast that has just entered the queue.
    pub(super) fn cast_waits(&mut self, now: Time, site: &Site, key: &Key, cast: &Call) {
        // A `stop` may send many casts to a child that stops too, and has a timeout for all of them together.
        let is_stopping = || eldest_row(site, key).is_some_and(|row| row.state == RowState::Stopping);

        if cast.was_last_offered() {
            self.plan(key, now + REFUSAL_BACK_OFF);
        } else if !cast.is_delayed && !self.by_child.contains_key(key) && is_stopping() {
            self.plan(key, now);
        } else {
            self.casts_remain(now, key);
        }
    }

    pub(super) fn casts_remain(&mut self, now: Time, key: &Key) {
        if !self.by_child.contains_key(key) {
            self.plan(key, now + INSTANCE_WAIT);
        }
    }

    fn plan(&mut self, key: &Key, at: Time) {
        if let Some(former) = self.by_child.insert(key.clone(), at) {
            self.due.remove(&(former, key.clone()));
        }
        self.due.insert((at, key.clone()));
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(super) fn pop_due(&mut self, now: Time) -> Option<Key> {
        self.deadline().filter(|at| *at <= now)?;
        let (_, key) = self.due.pop_first()?;
        self.by_child.remove(&key);
        Some(key)
    }
}

/// Whether a cast may be waiting for a callback, and not only for earlier casts to a copy that serves. Beside a standby,
/// a copy that is listed as running may be frozen.
pub(super) fn may_lack_receiver(site: &Site, key: &Key) -> bool {
    let rows = site.registry.record(key).map_or(&[][..], Record::rows);
    let has = |state| rows.iter().any(|row| row.state == state && site.registry.is_visible(row.host));
    !has(RowState::Running) || has(RowState::Standby)
}

/// The member that a cast is offered to. A child that has no instance at all starts on its owner.
pub(super) fn keeper<'a>(site: &'a Site, key: &Key) -> Option<&'a Member> {
    if site.view.wanted_copy_count() != 1 {
        return None;
    }
    if let Some(row) = eldest_row(site, key) {
        return Some(&site.registry.host(row.host).member);
    }

    let subject = site.registry.record(key)?.placement_subject(key)?;
    let owner = site.view.owner(&subject)?;
    if *owner == site.me.node {
        return Some(&site.me);
    }
    site.peers.get(owner).map(|peer| &peer.member)
}

/// Whether a cast that this node keeps now still precedes all that its sender sends later.
pub(super) fn may_keep_casts(routes: &Routes<'_>, key: &Key, backlog: &Backlog) -> bool {
    let site = routes.site;
    !site.serves_elsewhere(key)
        // The next instance's node awaits the casts that this node owns already, and so the later ones too.
        && (backlog.owns_casts() || keeper(site, key) == Some(&site.me))
        && !leaves_without_copy(site, key)
        && !site.has_ended_for_good(key)
        && !site.quorum().is_locked()
}

/// Whether this node is leaving, and has no instance of the child that could still take casts.
pub(super) fn leaves_without_copy(site: &Site, key: &Key) -> bool {
    site.phase == Phase::Leaving && site.registry.own_row(key).is_none()
}

/// The row of the declared child that is furthest along in its course.
fn eldest_row<'a>(site: &'a Site, key: &Key) -> Option<&'a Row> {
    let record = site.registry.record(key)?;
    let start = record.winner()?;

    let is_current = |row: &&Row| row.dot() == start.dot && site.registry.is_visible(row.host);
    record.rows().iter().filter(is_current).min_by_key(|row| match row.state {
        RowState::Kept => 0,
        RowState::Running => 1,
        // This may be a standby that was aborted, beside the copy or the state that it was to succeed.
        RowState::Stopping => 2,
        RowState::Starting | RowState::Standby => 3,
    })
}
