//! Checks the restarts of instances that exit by themselves: invariant SUPERVISED of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{ChildEvent, Effect, ExitReason, Input};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::ChildId;

use super::ledger;
use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::HostId;

/// SUPERVISED: nodes honour each child's restart rule, the back-off between restarts, and the limit on restarts per
/// time window.
#[derive(Debug, Default)]
pub(super) struct RestartRule {
    /// For each host, the starts that have ended there and must not restart.
    finished_starts: BTreeMap<HostId, BTreeSet<u64>>,
    /// The failures of each start, by host, child and version.
    failure_histories: BTreeMap<(HostId, ChildId, u64), FailureHistory>,
}

/// The times of the failure that awaits a restart, of earlier failures, and of recent restarts.
#[derive(Debug, Default)]
struct FailureHistory {
    at: Option<u64>,
    earlier_failures: Vec<u64>,
    restarts: Vec<u64>,
    /// The limit on restarts per time window was reached. The restart then waits until the window allows another one,
    /// instead of for the back-off.
    is_rate_limited: bool,
}

impl RestartRule {
    fn exited(&mut self, host: HostId, sequence: u64, reason: &ExitReason, truth: &Truth) {
        let Some(instance) = truth.instance(host, sequence) else { return };
        // Ignore an instance that was ordered to stop, or frozen for a handover. A frozen instance passes its state to
        // a successor, which may later run on this host.
        if instance.is_being_ended() || instance.frozen {
            return;
        }

        if instance.ends_its_child(reason) {
            self.finished_starts.entry(host).or_default().insert(instance.version);
        } else {
            self.failure_histories
                .entry((host, instance.id.clone(), instance.version))
                .or_default()
                .at = Some(truth.now);
        }
    }

    fn started(&mut self, host: HostId, id: &ChildId, version: u64, truth: &Truth, verdict: &mut Verdict<'_>) {
        if self.finished_starts.get(&host).is_some_and(|done| done.contains(&version)) {
            verdict.fails(Some(host), Some(id), format!("start {version} ended for good here, and is started again"));
        }

        let Some(failed) = self.failure_histories.get_mut(&(host, id.clone(), version)) else { return };
        let Some(at) = failed.at.take() else { return };
        let limited = std::mem::take(&mut failed.is_rate_limited);
        verdict.count_check();

        // Shorten each time span by the hub's drift, and at least by 0.1 %, because the node's clock may run too fast.
        let fast = |span: u64| span - (span / 1_000).max((span * truth.bounds.drift).div_ceil(1_000_000));
        let window = fast(truth.bounds.restart_window);

        // Skip a start that comes a whole `restart_window` after the failure, since no limit applies to it. The child
        // ran elsewhere meanwhile, or could not be started.
        if truth.now - at >= truth.bounds.restart_window {
            return;
        }

        // The back-off depends only on the earlier failures that happened within `window` of the latest failure.
        failed.earlier_failures.retain(|time| at - time < window);
        if let Some(doublings) = failed.earlier_failures.len().min(20).checked_sub(1).filter(|_| !limited) {
            let least = fast((truth.bounds.restart_backoff << doublings).min(window));
            let waited = truth.now - at;
            if waited < least {
                let text = format!("restart {} of late, after {waited} us instead of {least} us", doublings + 2);
                verdict.fails(Some(host), Some(id), text);
            }
        }

        failed.earlier_failures.push(at);
        failed.restarts.push(truth.now);
        failed.restarts.retain(|time| truth.now - time < window);
        if failed.restarts.len() > truth.bounds.max_restarts as usize {
            verdict.fails(Some(host), Some(id), format!("{} restarts within {window} us", failed.restarts.len()));
        }
    }
}

impl Oracle for RestartRule {
    fn id(&self) -> &'static str {
        "SUPERVISED"
    }

    fn wants(&self) -> u32 {
        kind::BOOTED | kind::CHILD_EVENT | kind::CHILD_EFFECT | kind::HOOK
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Booted { host, .. } => {
                self.finished_starts.remove(&host);
                self.failure_histories.retain(|(other, ..), _| *other != host);
            }
            Seen::Input { host, input: Input::Child { sequence, event: ChildEvent::Exited { reason }, .. } } => {
                self.exited(host, *sequence, reason, truth);
            }
            Seen::Input {
                host,
                input: Input::Child { sequence, event: ChildEvent::StartFailed { .. }, .. },
            } => {
                let Some(instance) = truth.instance(host, *sequence).filter(|one| one.stop_reason.is_none()) else {
                    return;
                };
                self.failure_histories
                    .entry((host, instance.id.clone(), instance.version))
                    .or_default()
                    .at = Some(truth.now);
            }
            Seen::Effect {
                host,
                effect: Effect::Hook { event: HookEvent::RestartIntensityReached { id }, .. },
            } => {
                let its = self
                    .failure_histories
                    .iter_mut()
                    .filter(|((at, of, _), _)| (at, of) == (&host, id));
                for (_, failed) in its {
                    failed.is_rate_limited = true;
                }
            }
            Seen::Effect { host, effect: Effect::Start { spec, .. } } => {
                self.started(host, &spec.id, ledger::version(spec), truth, verdict);
            }
            _ => {}
        }
    }
}
