//! Checks that no child or state is lost needlessly under a quorum: invariants CUT and KEPT of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Packet, StopReason};
use process_hub_core::id::ChildId;
use process_hub_core::internals::{HubMessage, Message};

use super::outage::Outage;
use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::{Key, Truth};
use crate::base::HostId;

/// Invariant CUT: in a healthy cluster, no child is ended by a network cut or process stall that is short enough for
/// the configured timeouts to tolerate.
#[derive(Debug, Default)]
pub(super) struct SurvivesShortOutage {
    outage: Outage,
}

impl Oracle for SurvivesShortOutage {
    fn id(&self) -> &'static str {
        "CUT"
    }

    fn wants(&self) -> u32 {
        Outage::WANTS | kind::CHILD_EFFECT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        // Judge an ongoing outage by its length so far: the node cannot know that it will last any longer.
        let short = self.outage.length(truth).filter(|length| *length < truth.bounds.rides_out);
        let began = self.outage.began_at(truth);
        self.outage.see(seen, truth);

        let (Some(length), Some(began)) = (short, began) else { return };
        match *seen {
            Seen::Probe if self.outage.began_at(truth).is_none() => verdict.count_check(),
            Seen::Effect { host, effect: Effect::Stop { id, sequence, why, .. } } => {
                // Only children that were up before the outage must stay where they are. A child that started during it
                // may have been placed under a temporary membership, so it may move.
                let is_older = truth
                    .instance(host, *sequence)
                    .and_then(|it| it.up_at)
                    .is_some_and(|up| up < began);
                if *why == StopReason::Locked || *why == StopReason::Moved && is_older {
                    let most = truth.bounds.rides_out;
                    let text = format!("it is ended ({why:?}) for an outage of {length} us; {most} are promised");
                    verdict.fails(Some(host), Some(id), text);
                }
            }
            _ => {}
        }
    }
}

/// Invariant KEPT: if a loss of quorum ends a child that uses handover, the child resumes from its state after an
/// outage of any length. The exception is when the other nodes have tried to serve without the child's node meanwhile.
#[derive(Debug, Default)]
pub(super) struct KeepsState {
    outage: Outage,
    /// For each child, the last instance that served until its hub lost the quorum.
    ended_by_lock: BTreeMap<ChildId, Key>,
    /// The instances that have adopted a state during the outage.
    adopters: BTreeSet<Key>,
    /// The hosts that another node did not see as members when, during the outage, it asked for a quorum's permission
    /// to serve. Such a host cannot rule out that another node has run its children.
    excluded_hosts: BTreeSet<HostId>,
}

impl KeepsState {
    fn serves(&mut self, key: Key, truth: &Truth, verdict: &mut Verdict<'_>) {
        let Some(instance) = truth.instances.get(&key) else { return };
        let Some(last) = self.ended_by_lock.remove(&instance.id).filter(|last| *last != key) else { return };
        let before = &truth.instances[&last];
        if before.version == instance.version && !self.excluded_hosts.contains(&last.0) {
            verdict.check(self.adopters.contains(&key), key.0, &instance.id, || {
                format!(
                    "{} begins from nothing, and no other node has served since a lock ended {}",
                    instance.pid, before.pid
                )
            });
        }
    }
}

impl Oracle for KeepsState {
    fn id(&self) -> &'static str {
        "KEPT"
    }

    fn wants(&self) -> u32 {
        Outage::WANTS | kind::CHILD_EFFECT | kind::SENT | kind::MOVE | kind::SERVING
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if !truth.bounds.all_hand_over {
            self.outage = Outage::default();
            return;
        }

        self.outage.see(seen, truth);
        if self.outage.began_at(truth).is_none() {
            self.ended_by_lock.clear();
            self.adopters.clear();
            self.excluded_hosts.clear();
            return;
        }

        let key = |host: HostId, sequence| (host, truth.hosts[host].incarnation, sequence);
        match *seen {
            Seen::Effect { host, effect: Effect::Stop { id, sequence, why: StopReason::Locked, .. } }
                if truth
                    .instance(host, *sequence)
                    .is_some_and(|instance| instance.known_up && instance.up_at.is_some()) =>
            {
                self.ended_by_lock.insert(id.clone(), key(host, *sequence));
            }
            Seen::Effect {
                host,
                effect:
                    Effect::Send {
                        message: Packet(Message::Hub { body: HubMessage::LeaseAsk { ballot: 1.., .. }, .. }),
                        ..
                    },
            } => {
                let is_in_view = |other: &HostId| {
                    truth.hosts[*other]
                        .member
                        .as_ref()
                        .is_some_and(|member| truth.hosts[host].view.contains(member))
                };

                self.excluded_hosts
                    .extend((0..truth.hosts.len()).filter(|other| !is_in_view(other)));
            }
            Seen::StateAdopted { host, sequence, .. } => drop(self.adopters.insert(key(host, sequence))),
            Seen::Serving { host, sequence } => self.serves(key(host, sequence), truth, verdict),
            _ => {}
        }
    }
}
