//! Lets the user's handlers alter a spec before its instance starts.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::driver::{Effect, StopReason};
use crate::hub::{Hub, Step};
use crate::spec::ChildSpec;

impl Hub {
    /// Emits the effects in `starting`. If the user has handlers that alter specs, each `Start` is replaced with an
    /// `Alter`.
    pub(crate) fn emit_starts(&mut self, step: &mut Step<'_>, starting: Vec<Effect>) {
        for effect in starting {
            match effect {
                Effect::Start { hub, spec, pid, .. } if self.supervisor.alters.is_wanted() => {
                    self.supervisor.alters.ask(pid.sequence, spec.clone(), step.now);
                    step.fx.push(Effect::Alter { hub, pid, spec });
                }
                effect => step.fx.push(effect),
            }
        }
    }

    pub(crate) fn child_altered(&mut self, step: &mut Step<'_>, sequence: u64, answer: Arc<ChildSpec>) {
        if self.may_still_start(step, sequence)
            && let Some(spec) = self.supervisor.alters.answered(sequence, answer)
        {
            self.start_altered(step, sequence, spec);
        }
    }

    /// Starts instances with their declared specs if the handlers have timed out.
    pub(crate) fn expire_alters(&mut self, step: &mut Step<'_>) {
        while let Some(sequence) = self.supervisor.alters.expired(step.now) {
            if self.may_still_start(step, sequence)
                && let Some(spec) = self.supervisor.alters.take(sequence)
            {
                self.start_altered(step, sequence, spec);
            }
            // End the wait in every case, so that the loop advances.
            self.supervisor.alters.forget(sequence);
        }
    }

    /// Whether an instance may still start after waiting for the handlers, during which the view may have changed. If
    /// not, this node gives up its claim on the child, and the child's placement is checked again.
    fn may_still_start(&mut self, step: &mut Step<'_>, sequence: u64) -> bool {
        if !self.supervisor.alters.is_asked(sequence) {
            return false;
        }
        let Some(key) = self.supervisor.key_of(sequence) else { return false };
        let room = self.migrations.stands_by(sequence) || site!(self).way(&key).hot || !site!(self).is_crowded(&key);
        // An owner that starts children without another member's permission (`acts_alone`) keeps the instance even in
        // an incomplete view. Otherwise it would claim the child again at once, and run the handlers over and over.
        let is_wanted =
            self.view.is_complete() || site!(self).owns(&key) && (site!(self).acts_alone() || !self.view.is_doubted());
        if room && is_wanted && !self.quorum.is_locked() {
            return true;
        }
        self.stop_instance(
            step,
            &key,
            sequence,
            if site!(self).owns(&key) { StopReason::Superseded } else { StopReason::Moved },
        );
        false
    }

    fn start_altered(&mut self, step: &mut Step<'_>, sequence: u64, spec: Arc<ChildSpec>) {
        let Some(key) = self.supervisor.key_of(sequence) else { return };
        self.supervisor.began(&key, step.now);
        let Some(row) = self.registry.mine(&key) else { return };
        let (pid, token, role) = (self.registry.pid(row), self.registry.token(row), row.role);
        let standby = self.migrations.stands_by(sequence);
        step.fx.push(Effect::Start { hub: self.config.id.clone(), spec, pid, token, role, standby });
    }
}
