//! Resolves an awaited start: once each of its copies is up or has failed, or when it is superseded or removed.

use smallvec::SmallVec;

use crate::children::requests::{Outcome, Requests};
use crate::id::{NodeId, Pid};
use crate::registry::{Dot, Key, Record, Row};
use crate::request::ChildFailure;
use crate::site::Site;
use crate::wire::protocol::RowState;

impl Requests {
    /// Resolves the start request for a copy that has come up, unless the request waits for more copies. Returns
    /// whether the start has failed, and must be removed.
    #[must_use]
    pub(crate) fn copy_is_up(&mut self, site: &Site, key: &Key, row: &Row) -> bool {
        self.take_superseded(site, row.dot());
        if site.is_own_start(row.dot()) {
            self.record_start_ran(row.dot().counter(), || site.registry.pid(row));
        }

        if !site.config().redundancy.is_several() {
            self.resolve_with_copy(site, row);
            return false;
        }

        self.awaits_this_start(site, row.dot()) && self.settle_start(site, key, row.dot())
    }

    /// Handles the failure of owner `node` to start a copy. Returns whether the start must be removed, because a
    /// request was waiting and no copy comes up.
    #[must_use]
    pub(crate) fn copy_failed(&mut self, site: &Site, key: &Key, dot: Dot, node: NodeId, why: ChildFailure) -> bool {
        if !self.awaits_this_start(site, dot) {
            // The caller of a superseded start (one that lost to a concurrent start of the same child) has already
            // received an error. If that start later fails as well, this node must remove it, since no other node will.
            let rows = site.registry.record(key).map_or(&[][..], Record::rows);
            let is_up = rows.iter().any(|row| row.dot() == dot && row.state == RowState::Running);
            let was_superseded = self.take_superseded(site, dot);
            return was_superseded && !is_up;
        }

        if site.config().redundancy.is_several() {
            self.record_failure(dot.counter(), node, why);
            return self.settle_start(site, key, dot);
        }

        self.resolve_start(site, dot, || Outcome::Failed(Some(node), why));
        true
    }

    /// Records that a start has come up or never will. Returns whether it was a start of this node that had been
    /// answered with `Superseded`.
    pub(super) fn take_superseded(&mut self, site: &Site, dot: Dot) -> bool {
        if !site.is_own_start(dot) {
            return false;
        }
        self.superseded.remove(&dot.counter())
    }

    /// Whether a local request waits for this start.
    pub(super) fn awaits_this_start(&self, site: &Site, dot: Dot) -> bool {
        site.is_own_start(dot) && self.start_waiters.contains_key(&dot.counter())
    }

    /// Whether a local request waits for the child's winning start: the one that takes precedence if the child was
    /// declared more than once.
    pub(crate) fn awaits_winner(&self, site: &Site, record: &Record) -> bool {
        record.winner().is_some_and(|start| self.awaits_this_start(site, start.dot))
    }

    /// Checks a waiting start again, since the child's owners may have changed. Returns the start if it must be
    /// removed.
    #[must_use]
    pub(crate) fn recheck_start(&mut self, site: &Site, key: &Key) -> Option<Dot> {
        let dot = site.registry.record(key)?.winner()?.dot;
        if !self.awaits_this_start(site, dot) {
            return None;
        }

        let has_failed = self.settle_start(site, key, dot);
        has_failed.then_some(dot)
    }

    /// Fails the requests whose starts of this child have lost to a concurrent start. Returns whether there were any.
    pub(crate) fn fail_superseded_starts(&mut self, site: &Site, key: &Key) -> bool {
        let Some(record) = site.registry.record(key) else { return false };
        let mut has_failed = false;
        for loser in record.starts().iter().skip(1).map(|start| start.dot) {
            let is_up = record
                .rows()
                .iter()
                .any(|row| row.dot() == loser && row.state == RowState::Running);
            let was_awaited = self.resolve_start(site, loser, || Outcome::Failed(None, ChildFailure::Superseded));
            if was_awaited && !is_up {
                self.superseded.insert(loser.counter());
            }
            has_failed |= was_awaited;
        }

        has_failed
    }

    /// Fails the request that waits for a start which is removed.
    pub(crate) fn fail_removed_start(&mut self, site: &Site, dot: Dot) {
        self.resolve_start(site, dot, || Outcome::Failed(None, ChildFailure::Stopped));
    }

    /// Resolves a start as successful with this one copy.
    pub(crate) fn resolve_with_copy(&mut self, site: &Site, row: &Row) {
        self.resolve_start(site, row.dot(), || Outcome::Started([site.registry.pid(row)].into()));
    }

    /// Resolves a start once each owner's copy is up or has failed. Returns true if none is up.
    fn settle_start(&mut self, site: &Site, key: &Key, dot: Dot) -> bool {
        let Some(record) = site.registry.record(key) else { return false };
        let Some(up) = self.copies_up(site, record, key, dot) else { return false };

        if !up.is_empty() {
            self.clear_failures(dot.counter(), &up);
            self.resolve_start(site, dot, || Outcome::Started(up));
            return false;
        }

        let first = self.failed_copies(dot.counter()).first().cloned();
        let (node, why) = first.map_or((None, ChildFailure::NotFound), |(node, why)| (Some(node), why));
        self.resolve_start(site, dot, || Outcome::Failed(node, why));
        true
    }

    /// The running copies of a start, in owner order. `None` while an owner's copy is still pending, or if no copy has
    /// either come up or failed.
    fn copies_up(&self, site: &Site, record: &Record, key: &Key, dot: Dot) -> Option<SmallVec<Pid, 1>> {
        if record.winner()?.dot != dot {
            return None;
        }

        let owners = site.view.owners(&record.placement_subject(key)?);
        let is_up =
            |row: &&Row| row.state == RowState::Running && row.dot() == dot && site.registry.is_visible(row.host);

        if site.is_paused() {
            // While rebalancing is paused, a new owner starts no copy if enough copies already run.
            let up: SmallVec<Pid, 1> = record.rows().iter().filter(is_up).map(|row| site.registry.pid(row)).collect();
            if up.len() >= site.view.wanted_copy_count() {
                return Some(up);
            }
        }

        let failed = self.failed_copies(dot.counter());
        let spared = |node: &NodeId| {
            let begun = record.rows().iter().any(|row| site.registry.node_of(row) == node);
            !begun
                && record
                    .placement_subject(key)
                    .is_some_and(|subject| site.view.is_blocked_by_cordon(node, &subject, &owners))
        };

        let mut up = SmallVec::new();
        for owner in &owners {
            let serves = |row: &&Row| is_up(row) && site.registry.node_of(row) == *owner;
            match record.rows().iter().find(serves) {
                Some(row) => up.push(site.registry.pid(row)),
                None if failed.iter().any(|(node, _)| node == *owner) || spared(owner) => {}
                None => return None,
            }
        }

        (!up.is_empty() || !failed.is_empty()).then_some(up)
    }
}
