//! Turns the trials of states into this node's refusals, and passes on a state with which a successor cannot serve.

use alloc::vec;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::config::Distribution;
use crate::coordinator::Hub;
use crate::driver::{Belongings, StopReason, Trial};
use crate::protocol::RowState;
use crate::registry::Key;
use crate::step::{Step, truncate_error};
use crate::trials::{Origin, accepts_loss};
use crate::wire::version::REFUSALS_SINCE;

impl Hub {
    pub(super) fn state_tried(&mut self, step: &mut Step<'_>, sequence: u64, trial: Trial) {
        let Some(key) = self.site.supervisor.key_of(sequence) else { return };
        match trial {
            Trial::Pending => {
                let origin = self.origin_of_state(&key, sequence);
                self.trials.record_pending(step.now, sequence, origin);
            }
            Trial::Passed => self.trials.record_end(&self.site, &key, sequence, true),
            Trial::Inconclusive => self.trials.record_end(&self.site, &key, sequence, false),
            Trial::Undecodable { reason } => {
                if let Some(origin) = self.origin_of_state(&key, sequence) {
                    self.record_failed_trial(step, &key, &origin, false, reason);
                }
            }
            Trial::CannotServe { reason, state, belongings } => {
                let belongings = belongings.map(|it| *it).unwrap_or_default();
                self.successor_cannot_serve(step, &key, sequence, reason, state, &belongings);
            }
        }
    }

    /// The other node that hands its state to a standby.
    fn origin_of_state(&self, key: &Key, sequence: u64) -> Option<Origin> {
        let node = self.migrations.sender_of(sequence).filter(|node| **node != self.site.me.node)?;

        // A node that had heard of only some members when it joined may rank ahead of the others.
        let is_older = self.trials.is_trying() || self.site.is_older(node);
        Some(Origin {
            node: node.clone(),
            is_trusted: is_older && !self.placement.has_failed_on_a_peer(&self.site, key),
            has_failed: self.placement.unreadable_reason_on(&self.site, node, key).is_some(),
        })
    }

    /// Refuses a child from now on. `is_here` says that this node has the state, and no longer its origin.
    fn record_failed_trial(&mut self, step: &mut Step<'_>, key: &Key, origin: &Origin, is_here: bool, reason: SmolStr) {
        let reason = truncate_error(reason);
        let holder = if is_here { &self.site.me.node } else { &origin.node };
        let is_recorded = self
            .trials
            .record_failure(step.now, &self.site, key, origin, holder.clone(), reason.clone());

        // Older members know only the report that lasts until this node restarts.
        let is_announced = is_recorded && self.site.protocol() >= REFUSALS_SINCE;
        if !is_announced && !self.accepts_loss_of(key) {
            self.placement
                .report_unreadable(step, &self.site, &mut self.outbox, &key.id, reason);
        }

        // At once, so that the refusal precedes the end of the instance in this node's stream.
        self.review_trials(step);
    }

    fn accepts_loss_of(&self, key: &Key) -> bool {
        let start = self.site.registry.winner(key);
        start.is_some_and(|start| accepts_loss(&self.site, &start.spec.kind))
    }

    /// Keeps the state of a successor that has handled nothing, as after a cold swap, if another node may take it.
    /// A state that fails on two nodes in a row is given up, so that its child serves again elsewhere.
    fn successor_cannot_serve(
        &mut self,
        step: &mut Step<'_>,
        key: &Key,
        sequence: u64,
        reason: SmolStr,
        state: Bytes,
        belongings: &Belongings,
    ) {
        let serves = self
            .site
            .registry
            .own_row(key)
            .is_some_and(|row| row.state == RowState::Running);
        let is_second_failure = self.trials.origin_of(sequence).is_some_and(|origin| origin.has_failed);
        let origin = self.trials.origin_of(sequence).filter(|_| !is_second_failure).cloned();
        let is_wanted =
            origin.is_some() && !self.accepts_loss_of(key) && self.placement.has_other_taker(&self.site, key);

        let is_kept = serves
            && is_wanted
            && self
                .migrations
                .take_snapshot_back(step.now, &self.site, key, sequence, state, belongings);
        if let Some(origin) = origin {
            self.record_failed_trial(step, key, &origin, true, reason.clone());
        }

        if is_kept {
            reached!(StatePassedOn);
            self.stop_instance(step, key, sequence, StopReason::Moved);
        } else {
            self.migrations.report_lost(step, &self.site, key, &reason);
        }

        if is_second_failure && !self.accepts_loss_of(key) {
            self.placement.report_failing(step, &self.site, &mut self.outbox, key, reason);
        }
    }

    /// Whether an instance ends because its state goes on to another node, and not by a failure of its child.
    pub(super) fn passes_state_on(&self, sequence: u64) -> bool {
        self.trials.is_pending(sequence) && self.migrations.outlives_copy(sequence)
    }

    pub(super) fn review_trials(&mut self, step: &mut Step<'_>) {
        let site = &self.site;
        if self.trials.is_trying() && self.placement.have_all_others_stepped_back(site) {
            self.trials.cut_wait_short(step.now);
        }

        let is_ready = || site.presence().readiness(site.config(), site, site.quorum()).is_ok();
        let takes = |key: &Key| !self.placement.is_unfit(site, &site.me.node, key);
        let has_way_back = |key: &Key| self.placement.has_other_taker(site, key);
        let Some(verdict) = self.trials.review(step.now, site, is_ready, takes, has_way_back) else { return };

        self.placement.refuse(&mut self.outbox, &mut self.work, verdict.refusals);
        for key in &verdict.diverted {
            if self.may_pin_here(key) {
                self.pin_child(step, key, vec![self.site.me.node.clone()]);
            }
        }
    }

    /// Whether this node may make itself a child's owner. The child stays where it runs while this node refuses it.
    fn may_pin_here(&self, key: &Key) -> bool {
        let site = &self.site;
        let subject = site.registry.record(key).and_then(|record| record.placement_subject(key));
        let is_eligible = subject.is_some_and(|subject| site.view.eligible_owners(&subject).contains(&&site.me.node));
        is_eligible
            && site.config().distribution != Distribution::Guided
            && !(site.owns(key) || site.is_paused() || site.is_stale(key) || site.quorum().is_locked())
    }
}
