//! Moves of children: invariants FROZEN and LAST of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{ChildEvent, Effect, Input, StopReason};
use process_hub_core::id::ChildId;
use process_hub_core::status::Phase;

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::{Instance, Key, Truth};
use crate::base::HostId;

/// All instances of child `id` except `key`, including those that have ended.
fn other_instances<'a>(truth: &'a Truth, key: Key, id: &'a ChildId) -> impl Iterator<Item = (&'a Key, &'a Instance)> {
    truth
        .instances
        .iter()
        .filter(move |(other, instance)| **other != key && instance.id == *id)
}

/// The key of an instance in the host's current incarnation.
fn key_of(truth: &Truth, host: HostId, sequence: u64) -> Key {
    (host, truth.hosts[host].incarnation, sequence)
}

/// Invariant LAST: a node that is not leaving its hub does not end a copy just because no node is eligible to run it.
/// Guided and custom distributions are exempt, since they may leave a child waiting for a node.
#[derive(Debug, Default)]
pub(super) struct LastCopyStays {
    /// Children that require labels. They are exempt: once their node loses a label, no node may qualify.
    needing_labels: BTreeSet<ChildId>,
}

impl Oracle for LastCopyStays {
    fn id(&self) -> &'static str {
        "LAST"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if let Seen::Effect { effect: Effect::Start { spec, .. }, .. } = seen
            && !spec.requires.is_empty()
        {
            self.needing_labels.insert(spec.id.clone());
        }

        let Seen::Effect { host, effect: Effect::Stop { id, why: StopReason::Leaving, .. } } = *seen else { return };
        if !truth.bounds.guided && !truth.bounds.by_spec && !self.needing_labels.contains(id) {
            let leaves = truth.hosts[host].phase == Some(Phase::Leaving);
            verdict.check(leaves, host, id, || "it is ended as if its node left".to_owned());
        }
    }
}

/// FROZEN: a copy that was frozen (paused) for a move is ended only if another copy has begun to serve since, or if
/// the copy has failed to resume. A leaving node also ends copies to deposit their states, which HANDOVER follows.
#[derive(Debug, Default)]
pub(super) struct FrozenNeedsSuccessor {
    frozen: BTreeMap<Key, u64>,
    /// When a copy of each child was last ordered to serve. That copy may have failed without its node knowing.
    serve_ordered_at: BTreeMap<ChildId, u64>,
}

impl Oracle for FrozenNeedsSuccessor {
    fn id(&self) -> &'static str {
        "FROZEN"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT | kind::CHILD_EVENT | kind::MOVE | kind::SERVING
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Frozen { host, sequence } => drop(self.frozen.insert(key_of(truth, host, sequence), truth.now)),
            Seen::Serving { host, sequence } => drop(self.frozen.remove(&key_of(truth, host, sequence))),
            // A copy that cannot resume ends, and its node keeps the snapshot.
            Seen::Input {
                host,
                input: Input::Child { sequence, event: ChildEvent::ServingBegun { result: Err(_) }, .. },
            } => drop(self.frozen.remove(&key_of(truth, host, *sequence))),
            Seen::Effect { effect: Effect::Serve { id, .. }, .. } => {
                self.serve_ordered_at.insert(id.clone(), truth.now);
            }
            Seen::Effect { host, effect: Effect::Stop { id, sequence, why: StopReason::Moved, .. } } => {
                let key = key_of(truth, host, *sequence);
                let stays = truth.hosts[host].phase != Some(Phase::Leaving);
                let Some(since) = self.frozen.get(&key).filter(|_| truth.bounds.hot && stays) else { return };
                let served =
                    |(_, other): (&Key, &Instance)| other.serves() || other.up_at.is_some_and(|up| up >= *since);
                let let_serve = self.serve_ordered_at.get(id).is_some_and(|at| at >= since);
                verdict.check(let_serve || other_instances(truth, key, id).any(served), host, id, || {
                    format!("{} is ended although no other copy has come to serve", truth.instances[&key].pid)
                });
            }
            _ => {}
        }
    }
}
