//! Calls between two members that need no step of the core. Only for `process-hub-typed`.
//!
//! A [`Shortcut`] is a state machine of its own for the calls of one hub on one link, so a driver can run it on any
//! thread. It handles only the usual case: a call reaches a serving instance, and the reply comes soon. The node
//! *lends* it the right to do so, and *recalls* its calls for every other case. A recalled call is an ordinary call of
//! the core, so timeouts, moves and lost links have one implementation. The peer receives the same messages either way.
//!
//! The driver has these duties:
//!
//! | when | the driver calls |
//! |---|---|
//! | before a step whose [`Concern`] the shortcut has | [`Node::recall`](crate::__private::NodeExt::recall) |
//! | within [`PERIOD`] after the shortcut has sent or delivered a message | the same |
//! | before it queues a call of the core for the peer | [`Shortcut::overtake`] |
//! | soon after each of these | [`Node::lend`](crate::__private::NodeExt::lend) |
//! | when a view changes, or the node lends no more | [`Shortcut::close`], and a last recall |
//!
//! The driver also keeps the order. It offers a message only if no earlier one is still on its way to the core. It
//! offers no call while the hub [has an unsent restart](crate::__private::HubExt::has_unsent_restart).

mod concern;
mod loan;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;

pub use self::concern::{Concern, Traffic};
use super::call::{wait_for_room, wire_trace};
use super::callers::{CallOutcome, CallerHistory};
use super::receipts::weight_of;
use crate::config::limits;
use crate::driver::{Packet, Queued, Reply, SendOptions};
use crate::id::{Boot, ChildId, HubId, Kind, Member};
use crate::request::{CallError, Target};
use crate::time::Time;
use crate::wire::protocol::{CallRef, CallTerms, Form, HubMessage, Message, Wait};

/// The longest time for which a shortcut may keep a call. It has no timer, so it takes only calls with a longer timeout.
pub const PERIOD: Duration = Duration::from_millis(100);
/// A shortcut stops sending once the core has sent this many calls under higher numbers. A receiver treats a call as a
/// duplicate if it arrives after 4,096 higher ones, and a link's queue can account for half of those.
const MAX_OVERTAKING_CORE_CALLS: usize = 1_024;

/// The active copy of a child on another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteCopy {
    /// The boot in the copy's pid.
    boot: Boot,
    sequence: u64,
    /// The counter of the copy's fencing token.
    token: u64,
}

/// A local caller's call.
#[derive(Clone, Debug)]
pub struct Outgoing<'a> {
    /// The receiver.
    pub to: &'a Target,
    /// The message.
    pub payload: &'a Bytes,
    /// The options of a call. The driver has checked the kind.
    pub options: &'a SendOptions,
}

/// A message that a shortcut has taken from its link.
#[derive(Debug, PartialEq)]
pub enum Taken<T> {
    /// A call or cast is in an instance's mailbox.
    Delivered,
    /// This caller gets this reply.
    Answered(T, Reply),
}

/// A call that was sent, and has no reply yet.
#[derive(Debug)]
struct OpenCall<T> {
    caller: T,
    to: Target,
    copy: RemoteCopy,
    payload: Bytes,
    options: SendOptions,
    sent_at: Time,
}

/// The calls of one hub on one link that the core has not seen. `T` is the driver's handle to a local caller.
///
/// A method that declines a message changes nothing, and the driver passes the message to the core.
#[derive(Debug)]
pub struct Shortcut<T> {
    hub: HubId,
    peer: Member,
    is_closed: bool,
    /// Call numbers that the core will not use.
    lent_numbers: Range<u64>,
    /// How many calls the core has sent to the peer since it lent `lent_numbers`.
    core_calls_since_loan: usize,
    /// The limit of `sent`.
    max_sent: usize,
    sent: BTreeMap<u64, Box<OpenCall<T>>>,
    /// The continuation of the core's record of the peer's messages. `None` while the core may extend that record.
    caller_history: Option<CallerHistory>,
    /// The peer's calls that local instances have yet to answer: the instance's sequence number, and the call's number,
    /// with the call's deadline.
    delivered: BTreeMap<(u64, u64), Option<Time>>,
    /// Whether the shortcut has taken a packet since the last recall.
    has_received: bool,
    /// The bytes of the plain casts among those packets.
    cast_bytes: usize,
}

impl<T> Shortcut<T> {
    /// A shortcut that declines every message until [`Node::lend`](crate::__private::NodeExt::lend) has succeeded.
    #[must_use]
    pub fn new(hub: HubId, peer: Member) -> Self {
        Self {
            hub,
            peer,
            is_closed: false,
            lent_numbers: 0..0,
            core_calls_since_loan: 0,
            max_sent: 0,
            sent: BTreeMap::new(),
            caller_history: None,
            delivered: BTreeMap::new(),
            has_received: false,
            cast_bytes: 0,
        }
    }

    /// Whether the shortcut has taken a packet since this was last asked.
    pub(crate) fn take_has_received(&mut self) -> bool {
        core::mem::take(&mut self.has_received)
    }

    pub(crate) fn hub(&self) -> &HubId {
        &self.hub
    }

    pub(crate) fn peer(&self) -> &Member {
        &self.peer
    }

    /// How many calls of local callers have no reply yet.
    #[must_use]
    pub fn sent(&self) -> usize {
        self.sent.len()
    }

    /// How many of the peer's calls have no reply yet.
    #[must_use]
    pub fn delivered(&self) -> usize {
        self.delivered.len()
    }

    /// Declines all further calls, for good.
    pub fn close(&mut self) {
        self.is_closed = true;
    }

    /// Records that the core sends a numbered message to the peer.
    pub fn overtake(&mut self) {
        self.core_calls_since_loan += 1;
    }

    /// Sends a call to `copy`, which [`Node::remote_copy`](crate::__private::NodeExt::remote_copy) has named since the
    /// child last changed. `send` queues a packet on the link, or returns false.
    ///
    /// # Errors
    /// Returns the caller if the shortcut declines the call.
    pub fn call(
        &mut self,
        now: Time,
        copy: RemoteCopy,
        Outgoing { to, payload, options }: Outgoing<'_>,
        caller: T,
        send: impl FnOnce(Packet) -> bool,
    ) -> Result<(), T> {
        let is_addressed = match to {
            Target::Child(_) => true,
            Target::Pid(_, pid) => (&pid.node, pid.boot, pid.sequence) == (&self.peer.node, copy.boot, copy.sequence),
        };
        let has_number =
            !self.is_closed && !self.lent_numbers.is_empty() && self.core_calls_since_loan < MAX_OVERTAKING_CORE_CALLS;
        let fits = self.sent.len() < self.max_sent && payload.len() <= limits::PAYLOAD;
        if !(is_addressed && has_number && fits && options.timeout > PERIOD) {
            return Err(caller);
        }

        let number = self.lent_numbers.start;
        let wait = if options.waits_for_room {
            wait_for_room(options.timeout)
        } else {
            Wait::Never
        };

        let terms = CallTerms { form: Form::Call, wait };
        let trace = wire_trace(options.trace.as_ref());
        let call = CallRef {
            number,
            id: to.id(),
            sequence: copy.sequence,
            terms,
            timeout: Some(options.timeout),
            kind: None,
            trace: trace.as_ref(),
            payload,
        };

        if !send(self.packet(call.into_message())) {
            return Err(caller);
        }

        self.lent_numbers.start += 1;
        let open = OpenCall {
            caller,
            to: to.clone(),
            copy,
            payload: payload.clone(),
            options: options.clone(),
            sent_at: now,
        };

        self.sent.insert(number, Box::new(open));
        Ok(())
    }

    /// Whether a packet is of a sort that [`Shortcut::receive`] takes, once the core has handled the earlier ones.
    #[must_use]
    pub fn expects(&self, packet: &Packet) -> bool {
        match packet.traffic() {
            Traffic::ToChild { hub, .. } => *hub == self.hub,
            Traffic::Reply { hub, number } => *hub == self.hub && self.sent.contains_key(&number),
            Traffic::ToNode { .. } | Traffic::Other => false,
        }
    }

    /// Takes a call, a cast or a reply from the peer; `None` if the shortcut declines the packet. `deliver` puts a
    /// message into the mailbox of the instance with the given child, sequence number and kind. It returns false unless the
    /// core has delivered to that instance, and has emitted no other effect about the instance or its child since.
    pub fn receive(
        &mut self,
        now: Time,
        Packet(message): &Packet,
        deliver: impl FnOnce(&ChildId, u64, Option<&Kind>, Queued) -> bool,
    ) -> Option<Taken<T>> {
        let call = match message {
            Message::Hub { hub, body } if *hub == self.hub => match body {
                // The core sends such a call to the child's next copy.
                HubMessage::CallReply { reply: Err(CallError::NotFound(_)), .. } => return None,
                HubMessage::CallReply { number, reply } => {
                    let open = self.sent.remove(number)?;
                    self.has_received = true;
                    return Some(Taken::Answered(open.caller, Reply::Call(reply.clone())));
                }
                body => body.as_call()?,
            },
            _ => return None,
        };
        let CallRef { number, id, sequence, terms, kind, .. } = call;
        let reply = terms.is_answered();

        // Only the core confirms casts.
        if reply && terms.form != Form::Call {
            return None;
        }

        // Only the core can tell whether a lower number is a duplicate.
        let received = self
            .caller_history
            .as_mut()
            .filter(|received| !self.is_closed && number > received.highest_seen())?;
        let queued = call.queued(now, &self.peer);
        let deadline = queued.deadline;
        if !deliver(id, sequence, kind, queued) {
            return None;
        }

        received.record_if_new(number);
        self.delivered.extend(reply.then_some(((sequence, number), deadline)));
        self.has_received = true;
        if !reply {
            self.cast_bytes = self.cast_bytes.saturating_add(weight_of(call.payload));
        }
        Some(Taken::Delivered)
    }

    /// Sends an instance's reply to the call with this number, and keeps the reply in case the link loses it. Returns
    /// false if the shortcut declines the reply.
    pub fn reply(
        &mut self,
        now: Time,
        sequence: u64,
        number: u64,
        reply: &Bytes,
        send: impl FnOnce(Packet) -> bool,
    ) -> bool {
        let is_sent = reply.len() <= limits::PAYLOAD
            && self.delivered.contains_key(&(sequence, number))
            && send(self.packet(HubMessage::CallReply { number, reply: Ok(reply.clone()) }));
        if is_sent {
            self.delivered.remove(&(sequence, number));
            invariant!(self.caller_history.is_some(), "a recall takes the delivered calls with their record");
            if let Some(received) = &mut self.caller_history {
                received.store_outcome(now, number, CallOutcome::Answered(Ok(reply.clone())));
            }
        }

        is_sent
    }

    /// Fails the calls of local callers. The peer may or may not have handled them.
    pub fn abandon(&mut self) -> impl Iterator<Item = (T, Reply)> + use<T> {
        self.caller_history = None;
        self.delivered = BTreeMap::new();
        core::mem::take(&mut self.sent).into_values().map(|open| {
            let OpenCall { caller, to, .. } = *open;
            (caller, Reply::Call(Err(CallError::Gone(to.id().clone()))))
        })
    }

    fn packet(&self, body: HubMessage) -> Packet {
        Packet(Message::Hub { hub: self.hub.clone(), body })
    }
}
