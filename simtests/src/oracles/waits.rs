//! Calls that wait for a child: invariant WAIT of `simtests/README.md`.

use std::collections::BTreeMap;
use std::slice;

use process_hub_core::driver::{Effect, Input, Packet, Reply, Request};
use process_hub_core::id::{ChildId, RequestId};
use process_hub_core::internals::{HubMessage, Message};
use process_hub_core::request::{CallError, Target};
use process_hub_core::spec::Role;

use super::payload::operation_of as operation;
use super::seen::{Oracle, Seen, Verdict, kind};
use super::transit::Transit;
use super::truth::{Key, Truth};
use crate::base::HostId;

/// WAIT: no call times out in the queue on its caller's node while the child is serving and reachable. Nor does a call
/// time out because it or its reply was lost, once the link between the two nodes has worked for long enough.
#[derive(Debug, Default)]
pub(super) struct NoNeedlessTimeout {
    open: BTreeMap<(HostId, RequestId), Asked>,
    /// For each operation whose call is queued on its caller's node, the time at which the call was queued.
    here: BTreeMap<u64, u64>,
    /// The operation of each call that was sent, by host and call number.
    sent: BTreeMap<(HostId, u64), u64>,
    /// Since when each instance has served without a break.
    serving: BTreeMap<Key, u64>,
    transit: Transit,
}

#[derive(Debug)]
struct Asked {
    child: ChildId,
    operation: u64,
}

/// How long it may take to recover a lost call, in microseconds: a second until the caller's node asks about the call,
/// and two round trips on the slowest link.
const RECOVERY: u64 = 7_000_000;

/// How long a child must have been reachable before a timeout counts as a violation.
fn grace_period(truth: &Truth) -> u64 {
    truth.overlap() + truth.bounds.slack
}

impl Oracle for NoNeedlessTimeout {
    fn id(&self) -> &'static str {
        "WAIT"
    }

    fn wants(&self) -> u32 {
        kind::INPUT | kind::SENT | kind::CHILD_EFFECT | kind::REPLY | kind::SERVING | kind::MOVE | kind::DIED
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let key = |host: HostId, sequence: u64| (host, truth.hosts[host].lives, sequence);
        self.transit.see(seen, truth);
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
                // A node ignores messages from a sender that is not in its view yet (its hello message has not
                // arrived), so the call counts as lost.
                if !truth.hosts[host].view.contains(from) {
                    return;
                }
                let returned = match body {
                    HubMessage::CallReply { number, reply: Err(CallError::NotFound(_)) } => slice::from_ref(number),
                    HubMessage::CallReport(report) => &report.missed,
                    _ => &[],
                };
                for operation in returned.iter().filter_map(|number| self.sent.remove(&(host, *number))) {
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
                let (queued, stuck) = (self.here.remove(&operation), self.transit.end(host, operation, truth));
                if !matches!(outcome, Err(CallError::Timeout(_))) {
                    return;
                }
                if let Some(since) = stuck.filter(|since| truth.now - since > grace_period(truth).max(RECOVERY)) {
                    let text = format!("a call or its reply was lost, and the link has worked since {since} us");
                    verdict.fails(Some(host), Some(&child), text);
                }
                let long = |since: u64| truth.now - since > grace_period(truth);
                if !queued.is_some_and(long) {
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
