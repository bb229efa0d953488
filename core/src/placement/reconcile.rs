//! Reconciles changed children, that is, brings their instances in line with their placement. Other code only queues
//! children, with [`Step::look_at`] or as ranges of work, so reconciliation is never re-entered.

use alloc::vec::Vec;

use crate::config::limits;
use crate::handover::Room;
use crate::hub::work::{Job, Pass};
use crate::hub::{Hub, Step};
use crate::registry::{HostIx, Key, Record};

impl Hub {
    /// Reconciles all children that this step has queued so far.
    pub(crate) fn reconcile_named(&mut self, step: &mut Step<'_>) {
        while let Some(key) = step.next_named() {
            self.reconcile(step, &key);
        }
    }

    /// Makes the placement decision for a child if this node is responsible for it (is its home), then carries out this
    /// node's own action.
    fn reconcile(&mut self, step: &mut Step<'_>, key: &Key) {
        let record = self.registry.record(key);
        let winner = record.and_then(Record::winner).map(|start| start.dot);
        let mine = record.and_then(Record::mine).cloned();
        if !self.view.is_complete() && record.is_some_and(|record| self.is_concerned(key, record)) {
            // Queue the child for when all members have confirmed the view. If the hash ring is the same by then, no
            // changed hash range would cause the child to be checked.
            self.work.wait(key);
        }

        let is_home = self.view.is_home(key.hash);
        let mut act = if is_home { self.direct(step, key) } else { self.granted(key, winner, mine.as_ref()) };
        if site!(self).acts_alone() {
            act = self.unasked(key).or(act);
        } else if !is_home && self.view.is_redistributing() {
            // Track whether this node still expects an order for the child, so that the hooks for the end of a
            // redistribution fire after the hooks for the moved children.
            let is_expected = mine.is_some() && act.is_none() && self.decision(key).act_of(&self.me.node).is_some();
            self.placement.grants.set_expected(key, is_expected);
        }

        match (mine, act) {
            (Some(mine), act) => self.obey(step, key, winner, &mine, act),
            (None, Some(act)) => self.run(step, key, &act),
            (None, None) => self.free_room(key),
        }
    }

    /// Whether this node may have to decide or to do something for a child.
    fn is_concerned(&self, key: &Key, record: &Record) -> bool {
        record.mine().is_some()
            || self.view.is_or_was_home(key.hash)
            || self.placement.grants.received(key).is_some()
            || site!(self).acts_alone()
    }

    /// Reconciles children that were held back by a limit on concurrent moves, now that the limit allows more.
    pub(crate) fn reconcile_queued(&mut self, step: &mut Step<'_>) {
        if !Room::ALL.into_iter().any(|room| self.migrations.has_waiting_for(room)) {
            return;
        }
        self.migrations.expire_slots(step.now);
        for room in Room::ALL {
            for _ in 0..16 {
                if !self.migrations.has_waiting_for(room) || !self.migrations.has_room_to(&self.config, room) {
                    break;
                }
                self.migrations.next_waiting(room).inspect(|key| step.look_at(key));
                self.reconcile_named(step);
            }
        }
    }

    /// Processes a bounded slice of the queued ranges of children.
    pub(crate) fn work_slice(&mut self, step: &mut Step<'_>) {
        // Skip the backlog if this step has switched to a new view, since that has already used up the step's share of
        // work.
        if self.work.is_empty() || self.is_congested() || step.installed {
            return;
        }
        let mut left = self.config.pass();
        // Bound the number of ranges too, since thousands may be empty.
        for _ in 0..limits::PASS {
            let Some(pass) = self.work.next_pass() else { return };
            left = left.saturating_sub(match pass.job {
                Job::Reconcile => self.reconcile_pass(step, pass, left),
                Job::Sweep(host) => self.sweep_pass(step, pass, host, left),
            });
            if left == 0 {
                return;
            }
        }
    }

    fn reconcile_pass(&mut self, step: &mut Step<'_>, pass: Pass, most: usize) -> usize {
        let (mut looked, mut last, mut awaited) = (0, None, Vec::new());
        for (key, record) in self.registry.range(&pass.from, pass.to).take(most) {
            (looked, last) = (looked + 1, Some(key));
            if self.is_concerned(key, record) {
                step.look_at(key);
            }
            if self.requests.awaits_starts() && self.requests.awaits_winner(cluster!(self), record) {
                awaited.push(key.clone());
            }
        }
        if let Some(last) = last.filter(|_| looked == most) {
            self.work.resume(pass, last.clone());
        }
        awaited.iter().for_each(|key| self.recheck_start(step, key));
        looked
    }

    /// Removes from a range of the registry the hidden instance records (rows), such as those of lost members. Returns
    /// how many entries it visited.
    fn sweep_pass(&mut self, step: &mut Step<'_>, pass: Pass, host: HostIx, most: usize) -> usize {
        if self.registry.is_visible(host) || self.registry.rows_of(host) == 0 {
            self.work.swept(host);
            return 0;
        }
        let (rows, looked, resume) = self.registry.sweep(&pass.from, pass.to, most);
        if let Some(key) = resume {
            self.work.resume(pass, key);
        }
        rows.iter().for_each(|(key, row)| self.row_swept(step, key, row));
        looked
    }
}
