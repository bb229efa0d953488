//! Sorts packets and inputs by their meaning for shortcuts.

use super::Shortcut;
use crate::driver::{ChildEvent, Input, LinkEvent, Packet, Request};
use crate::id::{ChildId, HubId, NodeId};
use crate::wire::protocol::{Callee, HubMessage, Message};

/// A packet's part in the calls between the two ends of its link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic<'a> {
    /// A call or a cast to an instance.
    ToChild {
        /// The child's hub.
        hub: &'a HubId,
        /// The child.
        id: &'a ChildId,
        /// Whether the sender expects a reply.
        reply: bool,
    },
    /// Another numbered message: a call to a service, a forwarded start, a parcel or a flush.
    ToNode {
        /// The hub that has numbered the message.
        hub: &'a HubId,
    },
    /// The reply to a numbered message.
    Reply {
        /// The hub that has numbered the message.
        hub: &'a HubId,
        /// The number.
        number: u64,
    },
    /// Any other packet.
    Other,
}

impl Packet {
    /// The packet's part in the calls between the two ends of its link.
    #[doc(hidden)]
    #[must_use]
    pub fn traffic(&self) -> Traffic<'_> {
        let Message::Hub { hub, body } = &self.0 else { return Traffic::Other };
        match body {
            HubMessage::Call(call) if call.to != Callee::Service => {
                Traffic::ToChild { hub, id: &call.id, reply: call.terms.is_answered() }
            }
            HubMessage::Call(_) | HubMessage::StartOnce { .. } | HubMessage::Mail { .. } => Traffic::ToNode { hub },
            HubMessage::CallReply { number, .. } => Traffic::Reply { hub, number: *number },
            _ => Traffic::Other,
        }
    }
}

/// The state of shortcuts that the core needs for an input.
#[derive(Clone, Copy, Debug)]
pub struct Concern<'a> {
    /// The hub and the peer of the only shortcut that can have the state; `None` if any can.
    pub only: Option<(&'a HubId, &'a NodeId)>,
    needs: NeededCalls<'a>,
}

#[derive(Clone, Copy, Debug)]
enum NeededCalls<'a> {
    All,
    /// All calls to and from this node.
    Link(&'a NodeId),
    /// The record of the peer's messages.
    Received,
    /// A local caller's call, by its number.
    Sent(u64),
    /// The peer's call, by its instance's sequence number and its own number.
    Delivered(u64, u64),
    /// All calls that this instance has yet to answer.
    Instance(&'a HubId, u64),
}

impl<'a> Concern<'a> {
    /// `None` if the core can handle the input without any shortcut's calls.
    #[must_use]
    pub fn of(input: &'a Input) -> Option<Self> {
        let (only, needs) = match input {
            Input::Message { from, message: Packet(message) } => {
                let (hub, peer, body) = match message {
                    Message::Hub { hub, body } | Message::Relay { hub, body, .. } => (hub, from, body),
                    Message::Relayed { origin, hub, body } => (hub, origin, body),
                    Message::Part { is_last: true, .. } => return Some(Self { only: None, needs: NeededCalls::All }),
                    _ => return None,
                };

                let needs = match body {
                    HubMessage::Call(_)
                    | HubMessage::Mail { .. }
                    | HubMessage::StartOnce { .. }
                    | HubMessage::CallInquiry(_) => NeededCalls::Received,
                    HubMessage::CallReply { number, .. } => NeededCalls::Sent(*number),
                    HubMessage::Hello(_) => NeededCalls::All,
                    _ => return None,
                };

                (Some((hub, &peer.node)), needs)
            }
            Input::Child { hub, sequence, event } => match event {
                ChildEvent::Started | ChildEvent::Room { .. } | ChildEvent::Working { .. } => return None,
                ChildEvent::Replied { call, .. } | ChildEvent::Refused { call } | ChildEvent::Expired { call } => {
                    (Some((hub, &call.caller.node)), NeededCalls::Delivered(*sequence, call.number))
                }
                _ => (None, NeededCalls::Instance(hub, *sequence)),
            },
            Input::Link(
                LinkEvent::Up { member, .. }
                | LinkEvent::Down { member }
                | LinkEvent::Congested { member }
                | LinkEvent::Drained { member },
            ) => (None, NeededCalls::Link(&member.node)),
            Input::Frame { .. }
            | Input::Request {
                request: Request::Leave { .. } | Request::LeaveHub { .. } | Request::TryLeave { .. },
                ..
            } => (None, NeededCalls::All),
            _ => return None,
        };

        Some(Self { only, needs })
    }
}

impl<T> Shortcut<T> {
    /// Whether the driver must recall this shortcut's calls before it passes the input to the core.
    #[must_use]
    pub fn has(&self, concern: &Concern<'_>) -> bool {
        concern.only.is_none_or(|only| only == (&self.hub, &self.peer.node))
            && match concern.needs {
                NeededCalls::All => true,
                NeededCalls::Link(node) => *node == self.peer.node,
                NeededCalls::Received => self.caller_history.is_some(),
                NeededCalls::Sent(number) => self.sent.contains_key(&number),
                NeededCalls::Delivered(sequence, number) => self.delivered.contains_key(&(sequence, number)),
                NeededCalls::Instance(hub, sequence) => {
                    *hub == self.hub && self.delivered.range((sequence, 0)..=(sequence, u64::MAX)).next().is_some()
                }
            }
    }
}
