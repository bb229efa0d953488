//! Publishes the ranks of copies that have rivals, and holds messages that could reach the wrong copy.

use crate::coordinator::Hub;
use crate::driver::StopReason;
use crate::registry::{Key, Record};
use crate::step::Step;
use crate::wire::protocol::RowState;

impl Hub {
    /// A number that changes whenever this node loses a member. An instance needs to report
    /// [`ChildEvent::Changed`](crate::driver::ChildEvent::Changed) only once for each number, and never for 0.
    #[must_use]
    pub fn change_round(&self) -> u16 {
        self.migrations.heal.change_round()
    }

    /// Whether a stall of this node would let other members start second copies of its children.
    pub(crate) fn may_be_taken_over(&self) -> bool {
        self.site.may_be_taken_over()
    }

    /// Whether this node has stalled, and does not know yet whether other members have taken its children over.
    pub(crate) fn is_waking(&self) -> bool {
        self.migrations.heal.is_waking()
    }

    /// Whether a local instance should handle nothing, because another copy may be the one that stays. Unless the node
    /// [is waking](Self::is_waking), each change comes with a `RegistryChanged`.
    pub(crate) fn holds_instance(&self, sequence: u64) -> bool {
        self.migrations.heal.holds(sequence)
    }

    pub(crate) fn holds_any_instance(&self) -> bool {
        self.migrations.heal.holds_any()
    }

    pub(super) fn child_changed(&mut self, step: &mut Step<'_>, sequence: u64) {
        let Some(key) = self.site.supervisor.key_of(sequence) else { return };
        if self.migrations.heal.copy_changed(step.now, sequence) {
            step.queue_reconcile(&key);
        }
    }

    /// Brings the rank and the hold of this node's copy in line with the other members' rows.
    pub(super) fn review_rivals(&mut self, step: &mut Step<'_>, key: &Key) {
        let record = self.site.registry.record(key);
        let record = record.filter(|record| record.rows().len() > 1 || !self.migrations.heal.is_unused());
        let Some(mine) = record.and_then(Record::own_row) else { return };

        let rank = self.migrations.review_rank(&self.site, key, mine);
        let had_rank = mine.heal_rank.is_some();
        if rank != mine.heal_rank {
            self.site.registry.edit_own_row(key, |row| row.heal_rank = rank);
            self.publish_row(key);
        }

        if (had_rank || rank.is_some())
            && let Some(mine) = self.site.registry.own_row(key)
            && self.migrations.review_hold(&self.site, key, mine)
        {
            self.emit_registry_changed(step, &key.id);
        }
    }

    /// Ends the hold after a stall, and forgets healed splits. A complete view shows all rivals.
    pub(super) fn advance_heal(&mut self) {
        if !self.site.view.is_complete() {
            return;
        }

        if self.is_waking() {
            self.migrations.heal.end_waking(&self.site);
            // That also moves the held messages on.
            self.work.reconcile_all();
        }
        if self.work.is_done() {
            self.migrations.heal.close_healed(&self.site);
        }
    }

    /// Reports the state of a serving copy that must yield to another without a snapshot. Call it before the stop.
    pub(super) fn report_superseded_state(&mut self, step: &mut Step<'_>, key: &Key, why: StopReason) {
        let Some(mine) = self.site.registry.own_row(key) else { return };
        let drops_state = why == StopReason::Superseded
            && mine.state == RowState::Running
            && self.site.move_settings(key).hands_over
            && !self.migrations.outlives_copy(mine.sequence)
            && self.migrations.has_unsent_state(mine.sequence) != Some(false);
        if drops_state && self.migrations.heal.is_worth_a_report(mine) {
            self.migrations
                .report_lost(step, &self.site, key, "another copy goes on with a state of its own");
        }
    }
}
