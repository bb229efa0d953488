//! Reports the fates of successors to the trials, and turns their verdicts into this node's refusals.

use smol_str::SmolStr;

use crate::coordinator::Hub;
use crate::id::ChildId;
use crate::migration::RETRY_BACKOFF;
use crate::migration::trials::{Facts, FailedIn};
use crate::registry::Key;
use crate::step::{Step, truncate_error};
use crate::wire::protocol::{Act, Phase};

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
        if self.migrations.inherits(sequence) {
            self.let_state_wait(step, key, sequence, reason.clone());
        }

        if self.trials.record_failure(step.now, &self.site, sequence, at, reason) {
            reached!(SuccessorRefused);
            self.review_trials(step);
        }
    }

    /// Lets a state wait on this node after a failure here, and delays the next try.
    pub(super) fn let_state_wait(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, reason: SmolStr) {
        reached!(StateWaits);
        let Some(retry_at) = self.migrations.record_failed_try(step.now, sequence, reason.clone()) else { return };
        self.site.supervisor.back_off(key, retry_at);
        self.migrations.take_turn(step.now, &self.site, key, sequence);

        // The callers' nodes name this cause in their errors.
        let Some(dot) = self.site.registry.own_row(key).map(|row| row.dot()) else { return };
        let reason = truncate_error(reason);
        self.outbox.add_waiting_state(&self.site.registry, &key.id, dot, reason.clone());
        self.site
            .supervisor
            .note_waiting_state(key, &self.site.membership.me.node, reason);
    }

    /// Whether a serving copy ignores an order to move, because the target has refused the child since. The refusal
    /// frees the places of the moves that hang, so the orders that waited for a place would stop further children.
    pub(super) fn is_move_refused(&mut self, step: &Step<'_>, key: &Key, act: Option<&Act>) -> bool {
        if self.site.phase == Phase::Leaving || self.site.is_autonomous() {
            return false;
        }
        let Some(Act::HandOver(target, _)) = act else { return self.placement.stays_for_refusal(&self.site, key) };

        // A standby keeps its place in spite of the refusal, so the home will not withdraw this order.
        let must_wait = self.placement.refuses_untried(&self.site, target, key)
            && self.migrations.commits_to(&self.site, target) >= self.site.config().concurrent_moves as usize;
        if must_wait && !self.site.supervisor.is_backing_off(key) {
            self.site.supervisor.back_off(key, step.now + RETRY_BACKOFF);
        }
        must_wait
    }

    pub(super) fn note_unreadable_spec(&mut self, step: &Step<'_>, id: &ChildId) {
        let facts = Facts {
            now: step.now,
            site: &self.site,
            placement: &self.placement,
            migrations: &self.migrations,
        };
        self.trials.record_unreadable(facts, &Key::new(id));
    }

    pub(super) fn mark_slow_successors(&mut self, step: &Step<'_>) {
        for _ in 0..self.site.config().children_per_slice() {
            let Some(key) = self.trials.next_slow_successor(step.now, &self.site) else { return };
            // The home would otherwise take the refusal of the kind for a refusal of this child too.
            self.publish_row_if_unpublished(&key);
        }
    }

    pub(super) fn review_trials(&mut self, step: &mut Step<'_>) {
        let site = &self.site;
        let facts = Facts { now: step.now, site, placement: &self.placement, migrations: &self.migrations };
        let is_ready = || site.presence().readiness(site.config(), site, site.quorum()).is_ok();

        if let Some(refusals) = self.trials.review(facts, is_ready) {
            self.placement.refuse(&mut self.outbox, &mut self.work, refusals);
        }
    }
}
