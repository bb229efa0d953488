//! Calls that wait for a child: invariant WAIT of `docs/simulation.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use process_hub_core::driver::{Effect, Input, Packet, Reply, Request};
use process_hub_core::id::{ChildId, RequestId};
use process_hub_core::internals::{HubMessage, Message};
use process_hub_core::request::{CallError, Target};
use process_hub_core::spec::Role;

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::{Key, Truth};
use crate::base::HostId;

/// WAIT: no call times out in its caller's queue while the child serves within reach. A call that was already sent or
/// delivered may be lost, since it is sent only once.
#[derive(Debug, Default)]
pub(super) struct NoNeedlessTimeout {
    open: BTreeMap<(HostId, RequestId), Asked>,
    /// The calls that are queued on their caller's node: since when, by operation.
    here: BTreeMap<u64, u64>,
    /// The operation of each call that was sent, by host and call number.
    sent: BTreeMap<(HostId, u64), u64>,
    /// Since when each instance has served without a break.
    serving: BTreeMap<Key, u64>,
}

#[derive(Debug)]
struct Asked {
    child: ChildId,
    operation: u64,
}

fn operation(payload: &Bytes) -> u64 {
    payload.first_chunk::<8>().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// How long a child must have been reachable before a timeout counts as a violation.
fn grace_period(truth: &Truth) -> u64 {
    truth.overlap() + truth.bounds.slack
}

impl Oracle for NoNeedlessTimeout {
    fn id(&self) -> &'static str {
        "WAIT"
    }

    fn wants(&self) -> u32 {
        kind::REQUEST | kind::MESSAGE | kind::SENT | kind::CHILD_EFFECT | kind::REPLY | kind::SERVING | kind::MOVE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let key = |host: HostId, sequence: u64| (host, truth.hosts[host].lives, sequence);
        match *seen {
            Seen::Serving { host, sequence } => drop(self.serving.insert(key(host, sequence), truth.now)),
            Seen::Frozen { host, sequence } => drop(self.serving.remove(&key(host, sequence))),
            Seen::Input { host, input: Input::Request { id, request: Request::Call { to, payload, .. } } } => {
                let Target::Child(child) = to else { return };
                let operation = operation(payload);
                self.open.insert((host, *id), Asked { child: child.clone(), operation });
                self.here.insert(operation, truth.now);
            }
            Seen::Input { host, input: Input::Message { from, message: Packet(message) } } => {
                let (from, body) = match message {
                    Message::Hub { body, .. } => (from, body),
                    Message::Relayed { origin, body, .. } => (origin, body),
                    _ => return,
                };
                // A node ignores messages that arrive before the member's hello, so the call counts as lost.
                if !truth.hosts[host].view.contains(from) {
                    return;
                }
                if let HubMessage::CallReply { number, reply: Err(CallError::NotFound(_)) } = body
                    && let Some(operation) = self.sent.remove(&(host, *number))
                {
                    self.here.insert(operation, truth.now);
                }
            }
            Seen::Effect { host, effect: Effect::Send { message: Packet(message), .. } } => {
                let (Message::Hub { body, .. } | Message::Relay { body, .. }) = message else { return };
                if let HubMessage::Call { number, payload, reply: true, .. } = body {
                    self.here.remove(&operation(payload));
                    self.sent.insert((host, *number), operation(payload));
                }
            }
            Seen::Effect { effect: Effect::Deliver { payload, .. }, .. } => drop(self.here.remove(&operation(payload))),
            Seen::Effect { host, effect: Effect::Reply { id, reply: Reply::Call(outcome) } } => {
                let Some(Asked { child, operation }) = self.open.remove(&(host, *id)) else { return };
                let Some(since) = self.here.remove(&operation) else { return };
                let long = |since: u64| truth.now - since > grace_period(truth);
                if !matches!(outcome, Err(CallError::Timeout(_))) {
                    return;
                }
                if !long(since) {
                    return;
                }
                verdict.checked();
                let there = |copy: &&Key| {
                    let instance = &truth.instances[*copy];
                    instance.serves()
                        && instance.stopping.is_none()
                        && (instance.role == Role::Active || !truth.bounds.one_active)
                        && self.serving.get(*copy).copied().is_some_and(long)
                        && truth.settled_together(host, copy.0).is_some_and(long)
                };
                if let Some(copy) = truth.live(&child).iter().find(there) {
                    let pid = &truth.instances[copy].pid;
                    let text = format!("a call has waited until its time was up, and {pid} served");
                    verdict.fails(Some(host), Some(&child), text);
                }
            }
            _ => {}
        }
    }
}
