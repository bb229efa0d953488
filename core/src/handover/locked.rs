//! Preserves children's states while the hub is locked (has lost its quorum). Each instance returns a last snapshot
//! before it ends, and this node keeps the states until the module `proof` has shown whether they are still the newest.

use alloc::vec::Vec;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::driver::{Effect, StopReason};
use crate::handover::{KEPT, Source, Stage};
use crate::hub::{Hub, Step};
use crate::protocol::RowState;
use crate::registry::Key;

impl Hub {
    /// How many states this node has dropped although their children should still run. Each loss was reported by a
    /// [`MigrationFailed`](crate::hook::HookEvent::MigrationFailed) event.
    #[must_use]
    pub fn lost_states(&self) -> u64 {
        self.migrations.lost
    }

    /// Called when the hub loses its quorum: cancels all transfers, and marks every state on this node as unproven
    /// (possibly no longer the newest).
    pub(crate) fn suspend_handovers(&mut self) {
        self.migrations.proof.lock();
        if let Some(last) = self.migrations.proof.last() {
            self.migrations.outage.begin(last);
        }
        let inheriting = self.migrations.takers.iter().filter(|(_, taker)| taker.inherited.is_some());
        let states: Vec<u64> = self.migrations.sources.sequences().chain(inheriting.map(|(at, _)| *at)).collect();
        states.into_iter().for_each(|sequence| self.migrations.proof.doubt(sequence, None));
        for sequence in self.migrations.sources.sending() {
            let Some(sending) = self.migrations.source_mut(sequence).and_then(|source| source.sending.take()) else {
                continue;
            };
            let committed = sending.committed.then(|| self.as_minted(&sending.to));
            self.migrations.proof.doubt(sequence, committed);
            self.migrations.abandon(sequence, sending.to);
        }
    }

    /// Ends an instance because the hub has lost its quorum, and keeps its state if the child uses handover.
    pub(crate) fn lock_instance(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let is_ending = self.supervisor.get(sequence).is_some_and(|local| local.stop.is_some() || local.kept);
        let runs = self.registry.mine(key).is_some_and(|row| row.state == RowState::Running);
        if !(self.migrations.proof.doubts(sequence) || runs && self.way(key).hands_over) {
            return self.stop_instance(step, key, sequence, StopReason::Locked);
        }
        if !self.migrations.proof.is_possible() {
            return self.lose_state(
                step,
                key,
                sequence,
                "the hub has locked, and only leases keep a state through that",
            );
        }
        if is_ending {
            return;
        }
        match self.migrations.source_mut(sequence) {
            Some(source) if source.stage == Stage::Frozen => {
                (source.stage, source.until) = (Stage::Ending, None);
                self.stop_instance(step, key, sequence, StopReason::Locked);
            }
            // No snapshot is needed: this copy was started with a kept state, which is kept again when the copy ends.
            None if !runs => self.stop_instance(step, key, sequence, StopReason::Locked),
            _ => self.take_last_snapshot(step, key, sequence),
        }
    }

    /// Removes an instance from lookups, and asks it for its last snapshot. The snapshot may take half of
    /// `stop_timeout`, and stopping the instance may take the remaining time.
    fn take_last_snapshot(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let deadline = self.way(key).query_timeout.min(self.config.stop_timeout / 2);
        let is_asked = self.migrations.source(sequence).is_some();
        if !is_asked {
            let attempt = self.migrations.next_attempt();
            self.migrations.add_source(sequence, Source::new(key.clone(), attempt, step.now, deadline));
        }
        let Some(source) = self.migrations.source_mut(sequence) else { return };
        (source.stage, source.since, source.until) = (Stage::Saving, step.now, Some(step.now + deadline));
        let attempt = source.attempt;
        self.migrations.proof.doubt(sequence, None);
        if self.begin_to_stop(step, key, sequence, StopReason::Locked) && !is_asked {
            let (hub, id) = (self.config.id.clone(), key.id.clone());
            step.fx.push(Effect::TakeState { hub, id, sequence, attempt, deadline });
        }
    }

    /// Handles the last snapshot of an instance, or its failure, and stops the instance.
    pub(super) fn save(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, state: Result<Bytes, SmolStr>) {
        let state = match state {
            Ok(state) if self.migrations.sources.tally(false).bytes_held + state.len() <= KEPT => state,
            Ok(_) => return self.lose_state(step, key, sequence, "the locked hub keeps 1 GiB of states already"),
            Err(reason) => {
                let reason = alloc::format!("it gave no state when the hub locked: {reason}");
                return self.lose_state(step, key, sequence, &reason);
            }
        };
        self.end_saving(step, key, sequence);
        self.store_snapshot(sequence, state);
    }

    /// Stops an instance that was asked for its last snapshot. The instance gets only the remainder of `stop_timeout`,
    /// because the other members assume that it ends within that time after this node lost its quorum.
    pub(super) fn end_saving(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        let Some(source) = self.migrations.source_mut(sequence).filter(|source| source.stage == Stage::Saving) else {
            return;
        };
        (source.stage, source.until) = (Stage::Ending, None);
        let deadline = (source.since + self.config.stop_timeout).since(step.now);
        let (hub, id) = (self.config.id.clone(), key.id.clone());
        step.fx.push(Effect::Stop { hub, id, sequence, why: StopReason::Locked, deadline });
    }

    /// Reports the loss if an instance has ended instead of giving its last snapshot.
    pub(crate) fn saving_copy_exited(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        if self.migrations.source(sequence).is_some_and(|source| source.stage == Stage::Saving) {
            self.report_lost(step, key, "it ended without giving its state when the hub locked");
        }
    }

    /// Called when the hub closes on this node: reports as lost each state that was kept through a loss of quorum and
    /// is not yet proven to be the newest.
    pub(crate) fn report_unproven(&mut self, step: &mut Step<'_>) {
        let keys = self.migrations.proof.unproven().filter_map(|sequence| self.supervisor.get(sequence));
        for key in keys.map(|local| local.key.clone()).collect::<Vec<_>>() {
            self.report_lost(step, &key, "its node has left before the hub had its quorum again");
        }
    }
}
