//! The reports of a driver that sets `reports_trials`, but does not confirm serving.

use bytes::Bytes;
use smol_str::SmolStr;

use crate::coordinator::Hub;
use crate::driver::{Belongings, StopReason, Trial};
use crate::protocol::RowState;
use crate::registry::Key;
use crate::step::Step;
use crate::trials::{FailedIn, Origin};

impl Hub {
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
