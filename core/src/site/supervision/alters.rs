//! Instances that wait for the user's handlers to alter their specs.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use core::time::Duration;

use crate::config::limits;
use crate::driver::Effect;
use crate::registry::Registry;
use crate::site::supervision::Supervisor;
use crate::spec::ChildSpec;
use crate::step::Step;
use crate::time::Time;

/// How long the user's handlers may take for one child. After that, the child starts with its declared spec.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A pending request to alter one instance's spec.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingAlter {
    spec: Arc<ChildSpec>,
    until: Time,
}

/// The instances that wait for the user's handlers, by sequence number, so the longest-waiting comes first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct SpecAlters {
    is_enabled: bool,
    /// Extends the timeout, for handlers that run before those that alter.
    extra_timeout: Duration,
    pending: BTreeMap<u64, PendingAlter>,
}

impl Supervisor {
    pub(crate) fn set_altering(&mut self, wanted: bool) {
        self.alters.is_enabled = wanted;
    }

    pub(crate) fn extend_alter_timeout(&mut self, extra: Duration) {
        self.alters.extra_timeout = extra;
    }

    /// Emits the starts of this step. If the user has handlers that alter specs, each `Start` is replaced with an
    /// `Alter`.
    pub(super) fn emit_starts(&mut self, step: &mut Step<'_>) {
        for effect in core::mem::take(&mut step.starting) {
            match effect {
                Effect::Start { hub, spec, pid, .. } if self.alters.is_enabled => {
                    let until = step.now + TIMEOUT + self.alters.extra_timeout;
                    self.alters
                        .pending
                        .insert(pid.sequence, PendingAlter { spec: spec.clone(), until });
                    step.fx.push(Effect::Alter { hub, pid, spec });
                }
                effect => step.fx.push(effect),
            }
        }
    }

    /// Starts an instance that has waited for the handlers: with their `answer` if that is valid, else with the
    /// declared spec.
    pub(crate) fn start_altered(
        &mut self,
        step: &mut Step<'_>,
        registry: &Registry,
        sequence: u64,
        answer: Option<Arc<ChildSpec>>,
        standby: bool,
    ) {
        let Some(asked) = self.alters.pending.remove(&sequence) else { return };
        let Some(key) = self.key_of(sequence) else { return };

        let fits = |spec: &Arc<ChildSpec>| {
            spec.id == asked.spec.id && spec.metadata.size() <= limits::METADATA && spec.size() <= limits::SPEC
        };
        let spec = answer.filter(fits).unwrap_or(asked.spec);
        self.restart_began(&key, step.now);

        let Some(row) = registry.own_row(&key) else { return };
        step.fx.push(Effect::Start {
            hub: step.hub.clone(),
            spec,
            pid: registry.pid(row),
            token: registry.token(row),
            role: row.role,
            standby,
        });
    }

    /// The longest-waiting instance, if its deadline has passed.
    pub(crate) fn expired_alter(&self, now: Time) -> Option<u64> {
        self.alters
            .pending
            .first_key_value()
            .filter(|(_, asked)| asked.until <= now)
            .map(|(sequence, _)| *sequence)
    }

    pub(crate) fn is_altering(&self, sequence: u64) -> bool {
        self.alters.pending.contains_key(&sequence)
    }

    /// Cancels an instance's wait. Returns whether it was waiting.
    pub(crate) fn cancel_alter(&mut self, sequence: u64) -> bool {
        self.alters.pending.remove(&sequence).is_some()
    }

    pub(crate) fn alter_deadline(&self) -> Option<Time> {
        self.alters.pending.first_key_value().map(|(_, asked)| asked.until)
    }
}
