//! Resolves the start of a replicated child once each of its copies is up or has failed.

use smallvec::SmallVec;

use crate::hashing::Subject;
use crate::hub::{Hub, Step};
use crate::id::{NodeId, Pid};
use crate::protocol::RowState;
use crate::registry::{Dot, Key, Record, Row};
use crate::request::ChildFailure;
use crate::requests::Outcome;
use crate::view::Owners;

impl Hub {
    /// Resolves the start request for a copy that has come up, unless the request waits for more copies.
    pub(crate) fn copy_is_up(&mut self, step: &mut Step<'_>, key: &Key, row: &Row) {
        self.is_decided(row.dot());
        if self.is_mine(row.dot()) {
            self.requests.has_run(row.dot().counter(), || self.registry.pid(row));
        }
        if !self.config.redundancy.is_several() {
            let pid = self.registry.pid(row);
            self.resolve(row.dot(), || Outcome::Started(smallvec::smallvec![pid]));
        } else if self.awaits(row.dot()) {
            self.settle_start(step, key, row.dot());
        }
    }

    /// Handles the failure of owner `node` to start a copy. If a request is waiting and no copy comes up, this node
    /// removes the start. Returns whether it removed the start.
    pub(crate) fn copy_failed(
        &mut self,
        step: &mut Step<'_>,
        key: &Key,
        dot: Dot,
        node: NodeId,
        why: ChildFailure,
    ) -> bool {
        if !self.awaits(dot) {
            // The caller of a superseded start (one that lost to a concurrent start of the same child) has already
            // received an error. If that start later fails as well, this node must remove it, since no other node will.
            let rows = self.registry.record(key).map_or(&[][..], Record::rows);
            let is_up = rows.iter().any(|row| row.dot() == dot && row.state == RowState::Running);
            let is_undone = self.is_decided(dot) && !is_up;
            if is_undone {
                self.retract(step, key, &[dot]);
            }
            return is_undone;
        }
        if self.config.redundancy.is_several() {
            self.requests.copy_failed(dot.counter(), node, why);
            return self.settle_start(step, key, dot);
        }
        self.resolve(dot, || Outcome::Failed(Some(node), why));
        self.retract(step, key, &[dot]);
        true
    }

    /// Records that a start has come up or never will. Returns whether it was a start of this node that had been
    /// answered with `Superseded`.
    pub(crate) fn is_decided(&mut self, dot: Dot) -> bool {
        self.is_mine(dot) && self.requests.superseded.remove(&dot.counter())
    }

    /// Whether a local request waits for this start.
    pub(crate) fn awaits(&self, dot: Dot) -> bool {
        self.is_mine(dot) && self.requests.is_awaited(dot.counter())
    }

    /// Whether a local request waits for the child's winning start: the one that takes precedence if the child was
    /// declared more than once.
    pub(crate) fn awaits_winner(&self, record: &Record) -> bool {
        record.winner().is_some_and(|start| self.awaits(start.dot))
    }

    /// Checks a waiting start again, since the child's owners may have changed.
    pub(crate) fn recheck_start(&mut self, step: &mut Step<'_>, key: &Key) {
        let start = self.registry.record(key).and_then(|record| record.winner()).map(|start| start.dot);
        if let Some(dot) = start.filter(|dot| self.awaits(*dot)) {
            self.settle_start(step, key, dot);
        }
    }

    /// Resolves a start once each owner's copy is up or has failed. If none is up, removes the start and returns true.
    pub(crate) fn settle_start(&mut self, step: &mut Step<'_>, key: &Key, dot: Dot) -> bool {
        let Some(up) = self.registry.record(key).and_then(|record| self.copies_up(record, key, dot)) else {
            return false;
        };
        if !up.is_empty() {
            self.requests.forgive(dot.counter(), &up);
            self.resolve(dot, || Outcome::Started(up));
            return false;
        }
        let first = self.requests.failed_copies(dot.counter()).first().cloned();
        let (node, why) = first.map_or((None, ChildFailure::NotFound), |(node, why)| (Some(node), why));
        self.resolve(dot, || Outcome::Failed(node, why));
        self.retract(step, key, &[dot]);
        true
    }

    /// Whether an owner's copy will not start: the owner is cordoned (takes no new children), and no other node can
    /// replace it.
    pub(crate) fn is_idle(&self, node: &NodeId, subject: &Subject<'_>, owners: &Owners<'_>) -> bool {
        self.is_barred(node, subject) && self.view.takers(subject).iter().all(|taker| owners.contains(taker))
    }

    /// The running copies of a start, in owner order. `None` while an owner's copy is still pending, or if no copy has
    /// either come up or failed.
    fn copies_up(&self, record: &Record, key: &Key, dot: Dot) -> Option<SmallVec<[Pid; 1]>> {
        record.winner().filter(|start| start.dot == dot)?;
        let owners = self.view.owners(&record.subject(key)?);
        let is_up =
            |row: &&Row| row.state == RowState::Running && row.dot() == dot && self.registry.is_visible(row.host);
        if self.is_paused() {
            // While rebalancing is paused, a new owner starts no copy if enough copies already run.
            let up: SmallVec<[Pid; 1]> = record.rows().iter().filter(is_up).map(|row| self.registry.pid(row)).collect();
            if up.len() >= self.view.copies() {
                return Some(up);
            }
        }
        let failed = self.requests.failed_copies(dot.counter());
        let spared = |node: &NodeId| {
            let begun = record.rows().iter().any(|row| self.registry.node_of(row) == node);
            !begun && record.subject(key).is_some_and(|subject| self.is_idle(node, &subject, &owners))
        };
        let mut up = SmallVec::new();
        for owner in &owners {
            let serves = |row: &&Row| is_up(row) && self.registry.node_of(row) == *owner;
            match record.rows().iter().find(serves) {
                Some(row) => up.push(self.registry.pid(row)),
                None if failed.iter().any(|(node, _)| node == *owner) || spared(owner) => {}
                None => return None,
            }
        }
        (!up.is_empty() || !failed.is_empty()).then_some(up)
    }
}
