//! Checks that a handed-over state is not lost silently: invariant HANDOVER of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{ChildEvent, Effect, Input, StopReason};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::ChildId;

use super::ledger::version;
use super::offers::Offers;
use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::{Key, Truth};
use crate::base::HostId;

/// If all children use handover, a node must ask a serving copy for its state before it ends the copy for a move or for
/// a loss of quorum. Another copy must then adopt that state, or the node must report the failure.
///
/// A state may be lost if its node dies, or its child is stopped or declared again. Except under `Divergence`, it may
/// also be dropped in favour of a copy that came up independently. A state that holds no operation is no
/// loss if a serving copy refuses to merge it.
#[derive(Debug, Default)]
pub(super) struct StateArrives {
    /// Copies that have ended and whose state has not been adopted.
    unadopted_states: BTreeMap<Key, ChildId>,
    adopted: BTreeSet<Key>,
    /// Copies whose states hold an operation.
    changed: BTreeSet<Key>,
    /// Copies whose nodes have reported a failure since they last began to serve.
    failure_reported: BTreeSet<Key>,
    /// Running copies that were asked for their states since they last began to serve.
    snapshot_requested: BTreeSet<Key>,
    offers: Offers,
}

impl StateArrives {
    fn forget(&mut self, host: HostId, child: Option<&ChildId>) {
        self.unadopted_states
            .retain(|key, id| key.0 != host || child.is_some_and(|child| child != id));
    }
}

impl Oracle for StateArrives {
    fn id(&self) -> &'static str {
        "HANDOVER"
    }

    fn wants(&self) -> u32 {
        let of_copies =
            kind::MOVE | kind::SERVING | kind::ENDED | kind::CHILD_EFFECT | kind::CHILD_EVENT | kind::APPLIED;
        let of_relays = kind::SENT | kind::MESSAGE | kind::OTHER_INPUT;
        of_copies | of_relays | kind::HOOK | kind::ROW | kind::DIED | kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        self.offers.see(seen, verdict);
        if let Seen::Applied { host, sequence, .. } | Seen::StateAdopted { host, sequence, operations: [_, ..], .. } =
            *seen
        {
            self.changed.insert((host, truth.hosts[host].incarnation, sequence));
        }

        if !truth.bounds.all_hand_over {
            self.unadopted_states.clear();
            return;
        }

        if let Seen::Serving { host, sequence } = *seen {
            self.failure_reported.remove(&(host, truth.hosts[host].incarnation, sequence));
            self.snapshot_requested.remove(&(host, truth.hosts[host].incarnation, sequence));
        }

        match *seen {
            Seen::Effect { host, effect: Effect::TakeState { sequence, .. } } => {
                self.snapshot_requested.insert((host, truth.hosts[host].incarnation, *sequence));
            }
            Seen::Effect { host, effect: Effect::Stop { id, sequence, why: StopReason::Moved, .. } } => {
                let Some(instance) = truth.instance(host, *sequence) else { return };
                // A copy that its node still considers starting has no state worth handing over.
                let unasked = instance.serves() && instance.known_up;
                verdict.check(!unasked, host, id, || format!("{} moves and was not asked for its state", instance.pid));
            }
            Seen::Effect { host, effect: Effect::Stop { id, sequence, why: StopReason::Locked, .. } } => {
                let key = (host, truth.hosts[host].incarnation, *sequence);
                let Some(instance) = truth.instances.get(&key) else { return };

                // Exempt a copy that has only just started. A node checks its lease before it handles an input, so it
                // may lose its quorum before it learns that the copy is up.
                let has_state = instance.serves() && instance.known_up && truth.just_started != Some((host, *sequence));
                let unasked =
                    has_state && !self.failure_reported.contains(&key) && !self.snapshot_requested.contains(&key);
                verdict.check(!unasked, host, id, || format!("{} ends in a lock without its state", instance.pid));
            }
            Seen::Ended { host, sequence } => {
                let key = (host, truth.hosts[host].incarnation, sequence);
                let Some(instance) = truth.instances.get(&key) else { return };
                let serves = |other: &Key| truth.instances[other].serves();
                let outranked = !truth.bounds.merges && truth.live(&instance.id).iter().any(serves);

                // A lock also owes a report for a copy that never answered.
                let is_awaited =
                    self.snapshot_requested.remove(&key) && instance.stop_reason == Some(StopReason::Locked);
                let given = is_awaited
                    || instance.frozen && matches!(instance.stop_reason, Some(StopReason::Moved | StopReason::Locked));
                let declared = truth.ledger.listed_version(host, &instance.id) == Some(instance.version);
                let keeps = declared && !self.failure_reported.contains(&key);
                if given && keeps && !outranked && !self.adopted.contains(&key) {
                    self.unadopted_states.insert(key, instance.id.clone());
                }
            }
            Seen::Serving { host, sequence } if !truth.bounds.merges && !self.unadopted_states.is_empty() => {
                let Some(instance) = truth.instance(host, sequence) else { return };
                let together = |key: &Key| truth.settled_together(host, key.0).is_some();
                self.unadopted_states.retain(|key, id| *id != instance.id || together(key));
            }
            Seen::StateAdopted { state, .. } => {
                self.adopted.insert(state.source);
                self.unadopted_states.remove(&state.source);
            }
            Seen::Input {
                host,
                input: Input::Child { sequence, event: ChildEvent::StateTaken { result: Err(_) }, .. },
            } => {
                let Some(survivor) = truth.instance(host, *sequence).filter(|it| it.up_at.is_some()) else { return };
                self.unadopted_states
                    .retain(|key, id| *id != survivor.id || self.changed.contains(key));
            }
            Seen::Died { host } => self.forget(host, None),
            Seen::Effect { host, effect: Effect::Hook { event: HookEvent::MigrationFailed { id, .. }, .. } } => {
                self.forget(host, Some(id));
                self.failure_reported
                    .extend(truth.live(id).iter().filter(|key| key.0 == host).copied());
            }
            Seen::Row { host, id, lookup, .. } => {
                let declared = lookup.and_then(|row| row.spec.as_ref()).map(|spec| version(spec));
                self.unadopted_states.retain(|key, child| {
                    key.0 != host || child != id || declared == Some(truth.instances[key].version)
                });
            }
            Seen::Converged => {
                // Check only the surviving hosts: a host that is cut off for good keeps its states until they expire.
                for (key, id) in self.unadopted_states.iter().filter(|(key, _)| truth.survivors.contains(&key.0)) {
                    let text = format!("the state of {} was not taken, and nobody was told", truth.instances[key].pid);
                    verdict.fails(Some(key.0), Some(id), text);
                }
            }
            _ => {}
        }
    }
}
