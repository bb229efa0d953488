//! Makes the changes to local instances and their rows that a leave and its deposits ask for.

use alloc::collections::BTreeMap;

use crate::coordinator::Hub;
use crate::driver::{ExitReason, StopReason};
use crate::id::{Member, NodeId};
use crate::migration::RETRY_BACKOFF;
use crate::registry::{Key, ME, Row};
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::RowState;

impl Hub {
    /// Divides the time of this node's leave, which must be over by `deadline`.
    #[doc(hidden)]
    pub fn plan_leave(&mut self, now: Time, deadline: Time) {
        self.migrations.plan_leave(now, &self.site, &mut self.work, deadline);
        self.site.supervisor.shorten_backoffs(now + RETRY_BACKOFF);
        self.calls.limit_move_delay(now + deadline.since(now) / 3);
    }

    /// Notes that the leave has begun only because another node would take the children.
    pub(crate) fn guard_leave(&mut self) {
        self.migrations.guard_leave();
    }

    pub(super) fn advance_leave(&mut self, step: &mut Step<'_>) {
        let deposits = self.migrations.advance_leave(step, &self.site, &mut self.work);
        if deposits {
            // This node is the home of some of its children.
            self.placement.note_depositor(&mut self.work, &self.site.me);
        }
    }

    /// Handles a member's call for keepers. Standbys that are ending already get no more time than later ones.
    pub(super) fn member_deposits(&mut self, step: &mut Step<'_>, member: &Member) {
        let is_news = self.placement.note_depositor(&mut self.work, member);
        if !is_news {
            return;
        }

        for sequence in self.migrations.standbys() {
            if let Some(local) = self.site.supervisor.get(sequence).filter(|local| !local.is_placeholder())
                && let Some(why) = local.stop_reason
                && self.is_in_way_of_deposit(&local.key, sequence)
            {
                self.emit_stop(step, &local.key, sequence, why);
            }
        }
    }

    /// Whether the children have states to hand over, and a member that stays would keep those.
    pub(crate) fn has_keeper(&self) -> bool {
        self.site.config().migration.hands_over() && self.site.has_keeper()
    }

    /// How many of this node's states each member has confirmed as deposits.
    pub(crate) fn keepers(&self) -> &BTreeMap<NodeId, u64> {
        self.migrations.keepers()
    }

    /// Claims a child with a holder.
    pub(super) fn add_holder(&mut self, step: &mut Step<'_>, key: &Key) {
        let Some(dot) = self.site.registry.winner(key).map(|start| start.dot) else { return };
        let Some(token) = self.issue_child_token(step, key) else { return };

        // The driver never learns of a holder, so the holder counts as ended from the beginning.
        let sequence = self.site.supervisor.add(key.clone());
        self.site.supervisor.keep_state(sequence);
        self.note_end(step.now, sequence, Some(StopReason::Moved), &ExitReason::Shutdown);

        self.placement.claim_changed(key);
        self.migrations.add_holder(&self.site, key, sequence);
        let row = Row::new(ME, dot, sequence, self.site.quorum().lineage(), token);
        self.site.registry.put_row(key, row);
        self.publish_holder(step, key);
    }

    /// Takes a deposit in place of a standby whose callbacks may hang.
    pub(super) fn hold_with_standby(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let next = self.migrations.hold_with_standby(step, &self.site, sequence);
        self.apply_handover_step(step, sequence, next);
        if self.migrations.is_holder(sequence) && !self.site.is_ending(sequence) {
            // The source may have resumed since this standby began. It would then abort the holder, whose instance can
            // take `stop_timeout` to end.
            if self.site.has_stale_standby(key) {
                self.renew_token(step, key);
            }
            self.publish_holder(step, key);
        }
    }

    fn publish_holder(&mut self, step: &mut Step<'_>, key: &Key) {
        self.site.registry.edit_own_row(key, |row| {
            row.state = RowState::Standby;
            row.is_deposit = true;
        });
        self.publish_row(key);
        step.queue_reconcile(key);
    }
}
