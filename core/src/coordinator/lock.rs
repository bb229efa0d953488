//! Ends the instances of a hub that has lost its quorum, and shares its recovery with the members.

use alloc::vec::Vec;

use crate::coordinator::Hub;
use crate::driver::Effect;
use crate::registry::Key;
use crate::step::Step;

impl Hub {
    /// Begins to end all instances, and keeps the states that they hand over.
    pub(super) fn begin_to_lock(&mut self, step: &mut Step<'_>) {
        self.migrations.suspend_for_quorum_loss(step.now, &self.site);
        self.abandon_starts(step);
        self.work.lock_cursor = Some(0);
        self.stop_locked_instances(step);
    }

    /// Announces this node's room for states and its recovery from a lock, and heeds the recovery of the other members.
    pub(super) fn share_keeping(&mut self, step: &Step<'_>) {
        let keeping = self.migrations.keeping();
        let is_recovering = keeping.awaits_return || self.placement.has_peer_that_awaits_return(&self.site);
        self.site.membership.postpone_shrinking(is_recovering);

        self.placement.announce_keeping(&mut self.outbox, &mut self.work, keeping);
        self.migrations
            .follow_outage_of_peers(step.now, &self.site, &self.placement, &mut self.work);
    }

    /// Cancels the starts that this step has not emitted yet.
    fn abandon_starts(&mut self, step: &mut Step<'_>) {
        for effect in core::mem::take(&mut step.starting) {
            if let Effect::Start { spec, pid, .. } = effect {
                let key = Key::new(&spec.id);
                if self.migrations.keep_inherited_state(&self.site, &key, pid.sequence) {
                    self.keep_state(step, &key, pid.sequence);
                } else {
                    self.end_instance(step, pid.sequence);
                }
            }
        }
    }

    /// Ends a bounded number of the instances of a locked hub.
    pub(super) fn stop_locked_instances(&mut self, step: &mut Step<'_>) {
        let Some(from) = self.work.lock_cursor else { return };
        if sabotaged!(self, NeverLock) {
            self.work.lock_cursor = None;
            return;
        }

        let most = self.site.config().children_per_slice();
        let instances = self.site.supervisor.instances_after(from).take(most);
        let slice: Vec<(u64, Key)> = instances.map(|(sequence, local)| (sequence, local.key.clone())).collect();

        // Only a full slice can have left instances out.
        let is_full = slice.len() == most;
        self.work.lock_cursor = if is_full { slice.last().map(|(sequence, _)| *sequence) } else { None };
        reached!(LockInSlices, if self.work.lock_cursor.is_some());

        for (sequence, key) in slice {
            let next = self.migrations.lock_instance(step, &self.site, &key, sequence);
            self.apply_handover_step(step, sequence, next);
        }
    }
}
