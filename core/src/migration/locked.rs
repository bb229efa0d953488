//! Preserves children's states while the hub is locked (has lost its quorum). Each instance returns a last snapshot
//! before it ends, and this node keeps the states until the module `proof` has shown whether they are still the newest.

use alloc::vec::Vec;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::config::HubConfig;
use crate::driver::{Effect, StopReason};
use crate::migration::{HandoverAction, MAX_KEPT_BYTES, Migrations, Source, Stage};
use crate::registry::Key;
use crate::site::Site;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::RowState;

/// Stops an instance that was asked for its last snapshot. The instance gets only the remainder of `stop_timeout`,
/// because the other members assume that it ends within that time after this node lost its quorum.
pub(super) fn stop_after_snapshot(step: &mut Step<'_>, config: &HubConfig, source: &Source, sequence: u64) {
    let deadline = (source.frozen_since + config.stop_timeout).since(step.now);
    let hub = step.hub.clone();
    let id = source.key.id.clone();
    step.fx
        .push(Effect::Stop { hub, id, sequence, why: StopReason::Locked, deadline });
}

impl Migrations {
    /// Called when the hub loses its quorum: cancels all transfers, and marks every state on this node as unproven
    /// (possibly no longer the newest).
    pub(crate) fn suspend_for_quorum_loss(&mut self, now: Time, site: &Site) {
        self.keep_orphans_through_lock(now, site);
        self.proof.quorum_lost();
        if let Some(last) = self.proof.last_complete_view() {
            self.outage.begin(last);
        }

        let inheriting = self.takers.iter().filter(|(_, taker)| taker.inherited_state.is_some());
        let states: Vec<u64> = self.sources.sequences().chain(inheriting.map(|(at, _)| at)).collect();
        for sequence in states {
            self.proof.add_unproven(sequence, None);
        }

        for sequence in self.sources.sending() {
            let Some(sending) = self.source_mut(sequence).and_then(|source| source.sending.take()) else {
                continue;
            };
            let committed = sending.committed.then(|| site.with_pid_boot(&sending.to));
            self.proof.add_unproven(sequence, committed);
            self.abandon_standby(sequence, sending.to);
        }
    }

    /// Ends an instance because the hub has lost its quorum, and keeps its state if the child uses handover.
    pub(crate) fn lock_instance(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
    ) -> Option<HandoverAction> {
        let is_ending = site
            .supervisor
            .get(sequence)
            .is_some_and(|local| local.stop_reason.is_some() || local.is_kept_state);
        let runs = site.registry.own_row(key).is_some_and(|row| row.state == RowState::Running);
        if !(self.proof.is_unproven(sequence) || runs && site.move_settings(key).hands_over) {
            return Some(HandoverAction::Stop(StopReason::Locked));
        }

        if !self.proof.is_possible() {
            return self.lose_state(
                step,
                site,
                key,
                sequence,
                "the hub has locked, and only leases keep a state through that",
            );
        }

        if is_ending {
            return None;
        }

        match self.source_mut(sequence) {
            Some(source) if matches!(source.stage, Stage::Frozen | Stage::Resuming) && source.state().is_some() => {
                source.enter_ending();
                Some(HandoverAction::Stop(StopReason::Locked))
            }
            // No snapshot is needed: this copy was started with a kept state, which is kept again when the copy ends.
            None if !runs => Some(HandoverAction::Stop(StopReason::Locked)),
            _ => self.take_last_snapshot(step, site, key, sequence),
        }
    }

    /// Removes an instance from lookups, and asks it for its last snapshot. The snapshot may take half of
    /// `stop_timeout`, and stopping the instance may take the remaining time.
    fn take_last_snapshot(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
    ) -> Option<HandoverAction> {
        let deadline = site.move_settings(key).query_timeout.min(site.config().stop_timeout / 2);
        let is_asked = self.source(sequence).is_some_and(Source::awaits_snapshot);
        if !is_asked {
            let attempt = self.next_attempt();
            self.add_source(sequence, Source::new(key.clone(), attempt, step.now, deadline));
        }

        let source = self.source_mut(sequence)?;
        source.enter_saving(step.now, deadline);

        let attempt = source.attempt;
        self.proof.add_unproven(sequence, None);
        Some(HandoverAction::Save((!is_asked).then_some((attempt, deadline))))
    }

    /// Whether an instance has yet to return its last snapshot.
    pub(crate) fn awaits_last_snapshot(&self, sequence: u64) -> bool {
        self.source(sequence).is_some_and(|source| source.stage == Stage::Saving)
    }

    /// Handles the last snapshot of an instance, or its failure, and stops the instance.
    pub(super) fn last_snapshot_taken(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
        state: Result<Bytes, SmolStr>,
    ) -> Option<HandoverAction> {
        let state = match state {
            Ok(state) if self.sources.kept_bytes() + state.len() <= MAX_KEPT_BYTES => state,
            Ok(_) => return self.lose_state(step, site, key, sequence, "the locked hub keeps 1 GiB of states already"),
            Err(reason) => {
                let reason = alloc::format!("it gave no state when the hub locked: {reason}");
                return self.lose_state(step, site, key, sequence, &reason);
            }
        };

        self.end_saving(step, site.config(), sequence);
        self.store_snapshot(site, sequence, state);
        None
    }

    /// Ends the wait for an instance's last snapshot, and stops the instance unless the deadline has done so.
    pub(super) fn end_saving(&mut self, step: &mut Step<'_>, config: &HubConfig, sequence: u64) {
        let Some(source) = self.source_mut(sequence).filter(|source| source.stage == Stage::Saving) else {
            return;
        };
        let is_stopped = source.stage_deadline.is_none();
        source.enter_ending();

        if !is_stopped {
            stop_after_snapshot(step, config, source, sequence);
        }
    }

    /// Reports the loss if an instance has ended instead of giving its last snapshot.
    pub(crate) fn saving_copy_exited(&mut self, step: &mut Step<'_>, site: &Site, key: &Key, sequence: u64) {
        let Some(source) = self.source(sequence).filter(|source| source.stage == Stage::Saving) else { return };
        let reason = match source.stage_deadline {
            Some(_) => "it ended without giving its state when the hub locked",
            None => "it gave no state when the hub locked: it took too long",
        };
        self.report_lost(step, site, key, reason);
    }

    /// Called when the hub closes on this node: reports as lost each state that was kept through a loss of quorum and
    /// is not yet proven to be the newest.
    pub(crate) fn report_unproven_as_lost(&mut self, step: &mut Step<'_>, site: &Site) {
        let keys = self.proof.unproven().filter_map(|sequence| site.supervisor.get(sequence));
        for key in keys.map(|local| local.key.clone()).collect::<Vec<_>>() {
            self.report_lost(step, site, &key, "its node has left before the hub had its quorum again");
        }
    }
}
