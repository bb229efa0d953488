//! Checks that a node does not silently drop messages for its children: invariant HEARD of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Input, Packet};
use process_hub_core::id::Member;
use process_hub_core::internals::{HubMessage, Message};

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::{Key, Truth};
use crate::base::HostId;

/// Invariant HEARD: when a message from another member first arrives, the node delivers it to the target copy or
/// answers the caller in the same step. The message may wait if the copy is handing over its state. It is dropped if
/// the caller's inquiry about its outcome arrived first, since the caller then sends the message again.
#[derive(Debug, Default)]
pub(super) struct NoSilentDrop {
    /// The messages that have arrived: receiving host, its incarnation, sender and message number.
    came: BTreeSet<(HostId, u32, Member, u64)>,
    /// When each message was sent.
    sent: BTreeMap<(HostId, u32, u64), u64>,
    /// The message that arrived in this step: host, number, target copy, and whether the caller awaits a reply.
    now: Option<(HostId, u64, Key, bool)>,
    /// Copies that were asked for their state for a handover, and have not been ordered to serve since.
    asked: BTreeSet<Key>,
}

impl Oracle for NoSilentDrop {
    fn id(&self) -> &'static str {
        "HEARD"
    }

    fn wants(&self) -> u32 {
        kind::INPUT | kind::SENT | kind::CHILD_EFFECT | kind::STEP
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let key = |host: HostId, sequence: u64| (host, truth.hosts[host].lives, sequence);
        match *seen {
            Seen::Input { host, input: Input::Message { from, message: Packet(message) } } => {
                self.now = None;
                // A relaying node forwards nothing from a member that is considered down. So check a relayed message
                // only if the host's view is settled (all members are connected and agree on the membership).
                let (from, body, certain) = match message {
                    Message::Hub { body, .. } => (from, body, true),
                    Message::Relayed { origin, body, .. } => (origin, body, truth.hosts[host].settled.is_some()),
                    _ => return,
                };
                if let HubMessage::CallInquiry(inquiry) = body {
                    let asked = |number: &u64| (host, truth.hosts[host].lives, from.clone(), *number);
                    self.came.extend(inquiry.numbers.iter().map(asked));
                }
                let HubMessage::Call { number, sequence, reply, .. } = body else { return };
                // Skip messages that were in flight when the receiving node removed the caller from its member list.
                // The node discards them as if they were duplicates.
                let caller = truth.host_of(from).filter(|_| truth.hosts[host].view.contains(from));
                let of_view = caller.is_some_and(|caller| {
                    let sent = self.sent.get(&(caller, truth.hosts[caller].lives, *number));
                    sent.is_none_or(|sent| truth.hosts[host].lost[caller] < *sent)
                });
                if self.came.insert((host, truth.hosts[host].lives, from.clone(), *number)) && of_view && certain {
                    self.now = Some((host, *number, key(host, *sequence), *reply));
                }
            }
            Seen::Input { .. } => self.now = None,
            Seen::Effect { host, effect } => match effect {
                Effect::TakeState { sequence, .. } => drop(self.asked.insert(key(host, *sequence))),
                Effect::Serve { sequence, .. } => drop(self.asked.remove(&key(host, *sequence))),
                Effect::Deliver { .. } => self.now = None,
                Effect::Send { message: Packet(Message::Hub { body, .. } | Message::Relay { body, .. }), .. } => {
                    match body {
                        HubMessage::CallReply { .. } => self.now = None,
                        HubMessage::Call { number, .. } => {
                            self.sent.insert((host, truth.hosts[host].lives, *number), truth.now);
                        }
                        _ => {}
                    }
                }
                _ => {}
            },
            Seen::Step { .. } => {
                let Some((host, number, copy, waits)) = self.now.take() else { return };
                let Some(instance) = truth.instances.get(&copy) else { return };
                // A cast gets no reply, so an undelivered cast is a violation only if its target copy is up.
                let there = instance.known_up && instance.stopping.is_none() && instance.gone.is_none();
                if (waits || there) && !self.asked.contains(&copy) {
                    verdict.fails(
                        Some(host),
                        Some(&instance.id),
                        format!("message {number} is neither handed over nor answered"),
                    );
                }
            }
            _ => {}
        }
        if self.now.is_some() {
            verdict.checked();
        }
    }
}
