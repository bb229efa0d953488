//! Locks a hub when it may not serve, unlocks it again, and announces (marks) the views that it installs. Every step
//! first checks whether the hub may serve.

use alloc::vec::Vec;

use crate::config::Partition;
use crate::driver::Effect;
use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::protocol::{Mark, Standing};
use crate::registry::Key;
use crate::time::Time;

impl Hub {
    /// The time at which this node's lease (its right to serve) ends. `None` if it holds no lease.
    #[must_use]
    pub fn leased_until(&self) -> Option<Time> {
        self.quorum.lease.until()
    }

    /// Locks the hub if it may no longer serve, or unlocks it if it may serve again. Returns whether it did either.
    /// Both change the view: locking raises this node's `term` attribute, which is part of the view, and unlocking may
    /// admit new members.
    pub(crate) fn apply_verdict(&mut self, step: &mut Step<'_>) -> bool {
        if self.config.partition == Partition::Divergence && !self.quorum.locked {
            return false;
        }
        self.quorum.lease.expire(step.now);
        match (self.quorum.may_serve(step.now), self.quorum.locked) {
            (false, false) => self.lock(step),
            (true, true) if sabotaged!(self, NeverUnlock) && self.quorum.seen => {
                return false;
            }
            (true, true) => self.unlock(step),
            _ => return false,
        }
        true
    }

    /// Ends all instances, keeping the states that they hand over. Also raises this node's `term`, an attribute that is
    /// part of a view's hash, so that all members install and announce a new view. That is needed because this node's
    /// record of their instances may be stale by the time it serves again.
    fn lock(&mut self, step: &mut Step<'_>) {
        reached!(LockByLease, if self.quorum.needed().is_some_and(|needed| self.quorum.connected >= needed));
        self.quorum.locked = true;
        self.quorum.lease.clear();
        self.suspend_handovers();
        self.abandon_starts(step);
        let (members, needed) = (self.quorum.connected, self.quorum.needed());
        step.hook(HookEvent::QuorumLost { members, needed });
        step.fx.push(Effect::ViewChanged { hub: Some(self.config.id.clone()) });
        self.view.forget();
        self.quorum.locking = Some(0);
        self.stop_locked(step);
        self.attributes.term += 1;
        self.attributes.version += 1;
        self.outbox.attributes(self.attributes.clone());
    }

    fn unlock(&mut self, step: &mut Step<'_>) {
        self.quorum.locked = false;
        self.quorum.locking = None;
        let members = self.quorum.connected;
        step.hook(HookEvent::QuorumRegained { members });
        step.fx.push(Effect::ViewChanged { hub: Some(self.config.id.clone()) });
        if self.view.is_complete() {
            self.work.add_ranges([(0, u64::MAX)], crate::hub::work::Job::Reconcile);
        } else {
            // Nothing could start in a view that completed while the hub was locked, so make the next complete view
            // reconcile all children.
            self.view.forget();
        }
    }

    /// Cancels the starts that this step has not emitted yet.
    fn abandon_starts(&mut self, step: &mut Step<'_>) {
        for effect in core::mem::take(&mut step.starting) {
            if let Effect::Start { spec, pid, .. } = effect {
                let key = Key::new(&spec.id);
                if self.leaves_inherited(&key, pid.sequence) {
                    self.keep(step, &key, pid.sequence);
                } else {
                    self.end_instance(step, pid.sequence);
                }
            }
        }
    }

    /// Ends a bounded number of the instances of a locked hub.
    pub(crate) fn stop_locked(&mut self, step: &mut Step<'_>) {
        let Some(from) = self.quorum.locking else { return };
        if sabotaged!(self, NeverLock) {
            self.quorum.locking = None;
            return;
        }
        let some = self.supervisor.after(from).take(self.config.slice());
        let some: Vec<(u64, Key)> = some.map(|(sequence, local)| (sequence, local.key.clone())).collect();
        self.quorum.locking = some.last().filter(|_| some.len() == self.config.slice()).map(|(sequence, _)| *sequence);
        reached!(LockInSlices, if self.quorum.locking.is_some());
        for (sequence, key) in some {
            self.lock_instance(step, &key, sequence);
        }
    }

    /// Marks the current view (announces that this node has installed it), but only once nothing can still run on a
    /// lease that this node has granted to a node outside the view (rule V2 in `docs/placement.md`).
    pub(crate) fn mark_view(&mut self, step: &mut Step<'_>) {
        let view = &self.view;
        self.quorum.mark_at = self.quorum.lease.fenced_at(step.now, |member| view.has(member));
        if sabotaged!(self, ForgetGrants) {
            self.quorum.mark_at = None;
        }
        reached!(MarkAwaitsFence, if self.quorum.mark_at.is_some());
        if self.quorum.mark_at.is_none() {
            let ballot = self.quorum.memory.known().ballot;
            let mark = Mark { view: self.view.hash(), number: self.view.epoch(), ballot };
            self.quorum.marked = Some(mark);
            self.outbox.installed(mark);
        }
    }

    /// Handles the quorum's timers: the expiry of recorded losses, the wait after a restart, the delayed announcement
    /// of a view, and the next lease round.
    pub(crate) fn expire_quorum(&mut self, step: &mut Step<'_>) {
        if matches!(self.config.partition, Partition::DynamicQuorum { .. }) {
            self.quorum.memory.age(step.now);
            self.review(step);
        }
        if self.quorum.standing == Standing::Waiting && self.quorum.waits_until <= step.now {
            self.quorum.standing = Standing::Waited;
        }
        if self.quorum.mark_at.is_some_and(|at| at <= step.now) {
            self.mark_view(step);
        }
        if self.asks_leases() && self.quorum.lease.is_due(step.now) {
            self.begin_round(step);
        }
    }
}
