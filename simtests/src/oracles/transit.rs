//! Follows calls and their replies over the network, for the invariant WAIT.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use process_hub_core::driver::{Effect, Input, LinkEvent, Packet};
use process_hub_core::id::Member;
use process_hub_core::internals::{HubMessage, Message};

use super::payload::operation_of;
use super::seen::Seen;
use super::truth::Truth;
use crate::base::HostId;

/// The calls that wait for another node, and the state of the links.
#[derive(Debug, Default)]
pub(super) struct Transit {
    /// The pending calls, by caller and call number.
    calls: BTreeMap<(HostId, u64), Remote>,
    /// The call number under which each operation was last sent.
    numbers: BTreeMap<u64, u64>,
    /// Since when each host has had an uncongested link to each peer.
    links: BTreeMap<(HostId, HostId), u64>,
    /// The hosts whose protocol version is too old for inquiries about lost calls.
    older: BTreeSet<HostId>,
}

#[derive(Debug)]
struct Remote {
    to: HostId,
    /// Since when the call or its reply has been on its way; `None` while the other node has the call.
    underway: Option<u64>,
}

impl Transit {
    pub(super) fn see(&mut self, seen: &Seen<'_>, truth: &Truth) {
        match *seen {
            Seen::Effect { host, effect: Effect::Send { to, message: Packet(message), .. } } => match message {
                Message::Hub { body, .. } => self.sent(host, to, body, truth),
                Message::Relay { to, body, .. } => self.sent(host, to, body, truth),
                _ => {}
            },
            Seen::Input { host, input: Input::Message { from, message: Packet(message) } } => match message {
                Message::Hub { body, .. } => self.arrived(host, from, body, truth),
                Message::Relayed { origin, body, .. } => self.arrived(host, origin, body, truth),
                _ => {}
            },
            Seen::Input { host, input: Input::Link(event) } => {
                let (member, works) = match event {
                    LinkEvent::Up { member, .. } | LinkEvent::Drained { member } => (member, true),
                    LinkEvent::Down { member } | LinkEvent::Congested { member } => (member, false),
                    _ => return,
                };
                let Some(peer) = truth.host_of(member) else { return };
                self.links.remove(&(host, peer));
                self.links.extend(works.then_some(((host, peer), truth.now)));
            }
            Seen::Died { host } => {
                self.calls.retain(|(caller, _), call| *caller != host && call.to != host);
                self.links.retain(|(one, other), _| *one != host && *other != host);
                self.older.remove(&host);
            }
            _ => {}
        }
    }

    fn sent(&mut self, host: HostId, to: &Member, body: &HubMessage, truth: &Truth) {
        let Some(to) = truth.host_of(to) else { return };
        match body {
            HubMessage::Hello(hello) if hello.terms.protocol < Some(4) => drop(self.older.insert(host)),
            HubMessage::Call { number, payload, reply: true, .. } => {
                self.numbers.insert(operation_of(payload), *number);
                self.calls.insert((host, *number), Remote { to, underway: Some(truth.now) });
            }
            HubMessage::CallReply { number, .. } => {
                if let Some(call) = self.calls.get_mut(&(to, *number)).filter(|call| call.to == host) {
                    call.underway.get_or_insert(truth.now);
                }
            }
            _ => {}
        }
    }

    fn arrived(&mut self, host: HostId, from: &Member, body: &HubMessage, truth: &Truth) {
        let returned = match body {
            HubMessage::Call { number, .. } => {
                let call = truth.host_of(from).and_then(|caller| self.calls.get_mut(&(caller, *number)));
                return call.into_iter().for_each(|call| call.underway = None);
            }
            HubMessage::CallReply { number, .. } => slice::from_ref(number),
            HubMessage::CallReport(report) => &report.missed,
            _ => return,
        };
        for number in returned {
            self.calls.remove(&(host, *number));
        }
    }

    /// Forgets a call that was answered. If the call or its reply had not arrived, returns the time since which the two
    /// nodes have been connected and so could have sent it again.
    pub(super) fn end(&mut self, caller: HostId, operation: u64, truth: &Truth) -> Option<u64> {
        let Remote { to, underway } = self.calls.remove(&(caller, self.numbers.remove(&operation)?))?;
        if truth.insider.is_some() || self.older.contains(&caller) || self.older.contains(&to) {
            return None;
        }
        let linked = *self.links.get(&(caller, to))?.max(self.links.get(&(to, caller))?);
        Some(underway?.max(linked).max(truth.settled_together(caller, to)?))
    }
}
