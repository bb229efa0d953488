//! Checks that a handover is not abandoned without a reason: invariant DROP of `simtests/README.md`.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use process_hub_core::driver::{ChildEvent, Effect, Input, Packet};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, Member};
use process_hub_core::internals::{HandoverStep, HubMessage, Message};

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::{Key, Truth};
use crate::base::HostId;

/// The longest interval between two attempts to send a state, in microseconds.
const RETRY_INTERVAL: u64 = 600_000;

/// Invariant DROP: a node does not abandon a handover while the target copy is up and waiting, both nodes are connected
/// and agree on the membership, and all recent handover messages have arrived. Older lost messages are no excuse,
/// because they should have been resent.
#[derive(Debug, Default)]
pub(super) struct Dropped {
    /// Instances that were asked for their state and have not returned it.
    asked: BTreeMap<Key, ChildId>,
    /// When each instance was frozen (paused for a handover). `ready` holds when each instance's node learned that it
    /// is up.
    frozen: BTreeMap<Key, u64>,
    ready: BTreeMap<Key, u64>,
    /// Instances that were given a state and have not accepted it yet. The node may then abandon the handover, since
    /// the child may be slow or refuse the state.
    giving: BTreeMap<Key, ChildId>,
    /// When each instance last turned out to be slow: it was given a state while the previous one was still pending, or
    /// did not return its own state in time. It takes no other state meanwhile.
    slow: BTreeMap<Key, u64>,
    /// For each source instance, the targets that its state was offered to, with the time of the first offer.
    offered: BTreeMap<Key, BTreeMap<Key, u64>>,
    said: BTreeMap<ChildId, Vec<SentMessage>>,
}

/// A handover message that was sent.
#[derive(Debug)]
struct SentMessage {
    at: u64,
    from: HostId,
    to: HostId,
    hash: u64,
    arrived: bool,
}

fn hash_of(body: &HubMessage) -> u64 {
    let mut hasher = DefaultHasher::new();
    body.hash(&mut hasher);
    hasher.finish()
}

fn host_of(truth: &Truth, member: &Member) -> Option<HostId> {
    truth.hosts.iter().position(|host| host.member.as_ref() == Some(member))
}

impl Dropped {
    fn said(&mut self, truth: &Truth, from: HostId, to: &Member, body: &HubMessage) {
        let HubMessage::Handover { id, source, to: other, step, .. } = body else { return };
        let Some(to) = host_of(truth, to) else { return };
        if matches!(step, HandoverStep::Offer { .. } | HandoverStep::OfferWithId { .. }) {
            let key = |host: HostId, sequence: u64| (host, truth.hosts[host].lives, sequence);
            let offered = self.offered.entry(key(from, *source)).or_default();
            offered.entry(key(to, *other)).or_insert(truth.now);
        }
        let said = self.said.entry(id.clone()).or_default();
        said.retain(|said| truth.now - said.at <= window(truth));
        said.push(SentMessage { at: truth.now, from, to, hash: hash_of(body), arrived: false });
    }

    fn arrived(&mut self, truth: &Truth, from: &Member, to: HostId, body: &HubMessage) {
        let HubMessage::Handover { id, .. } = body else { return };
        let Some(from) = host_of(truth, from) else { return };
        let hash = hash_of(body);
        let its = |said: &&mut SentMessage| (said.from, said.to, said.hash) == (from, to, hash);
        self.said.entry(id.clone()).or_default().iter_mut().filter(its).for_each(|said| said.arrived = true);
    }

    fn given_up(&self, truth: &Truth, host: HostId, id: &ChildId, verdict: &mut Verdict<'_>) {
        let long = |since: u64| truth.now - since > window(truth);
        let here = (host, truth.hosts[host].lives);
        if self.asked.iter().any(|(key, asked)| (key.0, key.1) == here && asked == id) {
            return;
        }
        let its = |(key, _): &(&Key, &u64)| (key.0, key.1) == here && truth.instances[*key].id == *id;
        let Some((source, since)) = self.frozen.iter().filter(its).max_by_key(|(_, since)| **since) else { return };
        let busy = |(key, giving): (&Key, &ChildId)| giving == id && truth.instances[key].gone.is_none();
        if !long(*since) || self.giving.iter().any(busy) {
            return;
        }
        let waits = |(key, since): &(&Key, &u64)| {
            let (key, instance) = (**key, &truth.instances[*key]);
            let ready = self.ready.get(&key).is_some_and(|ready| long(*ready));
            let lives = key.1 == truth.hosts[key.0].lives && instance.down.is_none() && instance.gone.is_none();
            let together = truth.settled_together(host, key.0).is_some_and(long);
            let slow = self.slow.get(&key).is_some_and(|slow| !long(*slow));
            let has_taken_over = instance.up.is_some_and(|up| up > **since);
            long(**since) && ready && lives && together && !slow && instance.stopping.is_none() && !has_taken_over
        };
        let Some((taker, _)) = self.offered.get(source).and_then(|to| to.iter().find(waits)) else { return };
        // The most recent messages may still be in flight, so they do not count as lost.
        let recent = |said: &&SentMessage| (truth.bounds.delay..=window(truth)).contains(&(truth.now - said.at));
        let between = |said: &&SentMessage| [said.from, said.to].iter().all(|end| [host, taker.0].contains(end));
        let lost = self.said.get(id).into_iter().flatten().filter(recent).filter(between).any(|said| !said.arrived);
        verdict.check(lost, host, id, || {
            let (source, taker) = (&truth.instances[source].pid, &truth.instances[taker].pid);
            format!("the state of {source} is given up, and nothing keeps {taker} from taking it")
        });
    }
}

/// How long a handover must have been free of obstacles before abandoning it is a violation: the time for one more
/// attempt, plus the round trips of one transfer.
fn window(truth: &Truth) -> u64 {
    RETRY_INTERVAL + 8 * truth.bounds.delay
}

impl Oracle for Dropped {
    fn id(&self) -> &'static str {
        "DROP"
    }

    fn wants(&self) -> u32 {
        kind::MESSAGE | kind::CHILD_EVENT | kind::CHILD_EFFECT | kind::SENT | kind::HOOK | kind::MOVE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let key = |host: HostId, sequence: u64| (host, truth.hosts[host].lives, sequence);
        match *seen {
            Seen::Frozen { host, sequence } => drop(self.frozen.insert(key(host, sequence), truth.now)),
            Seen::Input { host, input: Input::Message { from, message: Packet(Message::Hub { body, .. }) } } => {
                self.arrived(truth, from, host, body);
            }
            Seen::Input { host, input: Input::Child { sequence, event: ChildEvent::Started, .. } } => {
                self.ready.insert(key(host, *sequence), truth.now);
            }
            Seen::Input {
                host,
                input: Input::Child { sequence, event: ChildEvent::StateTaken { result: Ok(()) }, .. },
            } => {
                self.giving.remove(&key(host, *sequence));
            }
            Seen::Input { host, input: Input::Child { sequence, event: ChildEvent::Exited { .. }, .. } } => {
                self.giving.remove(&key(host, *sequence));
                self.asked.remove(&key(host, *sequence));
            }
            Seen::Effect { host, effect: Effect::TakeState { id, sequence, .. } } => {
                self.asked.insert(key(host, *sequence), id.clone());
            }
            Seen::Input { host, input: Input::Child { sequence, event: ChildEvent::State { .. }, .. } } => {
                self.asked.remove(&key(host, *sequence));
            }
            Seen::Effect { host, effect: Effect::GiveState { id, sequence, .. } } => {
                let key = key(host, *sequence);
                let before = self.giving.insert(key, id.clone());
                self.slow.extend(before.map(|_| (key, truth.now)));
            }
            Seen::Effect { host, effect: Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } } => {
                self.said(truth, host, to, body);
            }
            Seen::Effect { host, effect: Effect::Hook { event: HookEvent::MigrationFailed { id, .. }, .. } } => {
                self.given_up(truth, host, id, verdict);
                let its = |key: &Key| key.0 == host && truth.instances[key].id == *id;
                self.frozen.retain(|key, _| !its(key));
                self.slow.extend(self.asked.extract_if(.., |key, _| its(key)).map(|(key, _)| (key, truth.now)));
            }
            _ => {}
        }
    }
}
