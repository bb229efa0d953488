//! Reports the fates of successors to the trials, and turns their verdicts into this node's refusals.

use bytes::Bytes;
use smol_str::SmolStr;

use crate::coordinator::Hub;
use crate::driver::{Belongings, StopReason, Trial};
use crate::id::ChildId;
use crate::protocol::RowState;
use crate::registry::Key;
use crate::step::{Step, truncate_error};
use crate::trials::{Facts, FailedIn, Origin};
use crate::wire::version::REFUSALS_SINCE;

impl Hub {
    /// Handles the failure of an instance that may be a successor. Call this before the instance's row changes: the
    /// refusal must precede the instance's end in this node's stream, or the home would order the same move again.
    pub(super) fn successor_failed(
        &mut self,
        step: &mut Step<'_>,
        key: &Key,
        sequence: u64,
        at: FailedIn,
        reason: SmolStr,
    ) {
        let reason = truncate_error(reason);
        self.migrations.keep_orphaned_snapshot(step.now, &self.site, key, sequence);
        if self.migrations.confirms_serving && self.migrations.inherits(sequence) {
            self.let_state_wait(step, key, sequence, reason.clone());
        }

        if self.trials.record_failure(step.now, &self.site, sequence, at, reason.clone()) {
            reached!(SuccessorRefused);
            // Older members know only the report that lasts until this node restarts.
            if self.site.protocol() < REFUSALS_SINCE && at == FailedIn::LaterCallback {
                self.placement
                    .report_unreadable(step, &self.site, &mut self.outbox, &key.id, reason);
            }
            self.review_trials(step);
        }
    }

    pub(super) fn note_unreadable_spec(&mut self, step: &Step<'_>, id: &ChildId) {
        let facts = Facts { now: step.now, site: &self.site, placement: &self.placement };
        self.trials.record_unreadable(facts, &Key::new(id));
    }

    pub(super) fn mark_slow_successors(&mut self, step: &Step<'_>) {
        for _ in 0..self.site.config().children_per_slice() {
            let Some(key) = self.trials.next_slow_successor(step.now) else { return };
            // The home would otherwise take the refusal of the kind for a refusal of this child too.
            self.publish_row_if_unpublished(&key);
        }
    }

    pub(super) fn review_trials(&mut self, step: &mut Step<'_>) {
        let site = &self.site;
        let facts = Facts { now: step.now, site, placement: &self.placement };
        let is_ready = || site.presence().readiness(site.config(), site, site.quorum()).is_ok();

        if let Some(refusals) = self.trials.review(facts, is_ready) {
            self.placement.refuse(&mut self.outbox, &mut self.work, refusals);
        }
    }

    /// Handles the report of a driver that does not confirm serving, and so learns of a failure only after the move.
    pub(super) fn state_tried(&mut self, step: &mut Step<'_>, sequence: u64, trial: Trial) {
        let Some(key) = self.site.supervisor.key_of(sequence) else { return };
        let is_running = self
            .site
            .registry
            .own_row(&key)
            .is_some_and(|row| row.state == RowState::Running);

        match trial {
            Trial::Pending => self.trials.successors_mut().set_awaits_report(sequence, true),
            Trial::Passed | Trial::Inconclusive => {
                self.trials.successors_mut().set_awaits_report(sequence, false);
                if is_running {
                    self.trials.instance_serves(step.now, &key, sequence);
                }
            }
            // `StateTaken` follows, with the same error.
            Trial::Undecodable { .. } => {}
            Trial::CannotServe { reason, state, belongings } => {
                let belongings = belongings.map(|it| *it).unwrap_or_default();
                let snapshot = is_running.then_some((state, &belongings));
                self.take_state_back(step, &key, sequence, reason, snapshot);
            }
        }
    }

    /// Keeps the state that such a driver returns. A state that fails on its own node is lost: that driver's moves end
    /// before the callback, so no limit would end the tries.
    fn take_state_back(
        &mut self,
        step: &mut Step<'_>,
        key: &Key,
        sequence: u64,
        reason: SmolStr,
        snapshot: Option<(Bytes, &Belongings)>,
    ) {
        let is_kept = match snapshot {
            Some((state, belongings)) if self.trials.origin_of(sequence) == Some(Origin::OtherNode) => self
                .migrations
                .take_snapshot_back(step.now, &self.site, key, sequence, state, belongings),
            _ => false,
        };
        self.successor_failed(step, key, sequence, FailedIn::LaterCallback, reason.clone());

        if is_kept {
            self.let_state_wait(step, key, sequence, reason);
            self.stop_instance(step, key, sequence, StopReason::Moved);
        } else {
            self.migrations.report_lost(step, &self.site, key, &reason);
        }
    }
}
