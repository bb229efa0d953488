//! Calls between two members that need no step of the core. Only for `process-hub-typed`.
//!
//! A [`Shortcut`] is a state machine of its own for the calls of one hub on one link, so a driver can run it on any
//! thread. It handles only the usual case: a call reaches a serving instance, and the reply comes soon, or a cast finds
//! room in the mailbox. The node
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
use alloc::collections::btree_map::Entry;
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
use crate::wire::protocol::{CallTerms, Callee, Form, HubMessage, Message, Wait, WireCall};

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

/// A local caller's call, or a cast that waits for room.
#[derive(Clone, Debug)]
pub struct Outgoing<'a> {
    /// The receiver.
    pub to: &'a Target,
    /// The message.
    pub payload: &'a Bytes,
    /// The options. The driver has checked the kind.
    pub options: &'a SendOptions,
}

/// A message that a shortcut has taken from its link.
#[derive(Debug, PartialEq)]
pub enum Taken<T> {
    /// A call or cast is in an instance's mailbox.
    Delivered,
    /// A cast is in an instance's mailbox, and the driver must send this confirmation. An inquiry repairs its loss.
    Confirm(Packet),
    /// This caller gets this reply.
    Answered(T, Reply),
    /// This caller's cast is in the mailbox of this child, which has `room` for further casts.
    Confirmed {
        /// The caller.
        caller: T,
        /// The child.
        id: ChildId,
        /// See [`Credit::renew`](crate::__private::host::credit::Credit::renew).
        room: u32,
    },
}

/// The peer's message to a local instance.
#[derive(Debug)]
pub struct Incoming<'a> {
    /// The child.
    pub id: &'a ChildId,
    /// The instance's sequence number.
    pub sequence: u64,
    /// The kind that the child must have.
    pub kind: Option<&'a Kind>,
    /// The message.
    pub message: Queued,
    /// Whether the message may enter only the [casts' share](crate::__private::host::room::cast_capacity) of the mailbox.
    pub is_half: bool,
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

    /// The hub whose calls the shortcut carries.
    #[must_use]
    pub fn hub(&self) -> &HubId {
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

    /// Whether the shortcut declines all further calls.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Sends a call or a cast to `copy`, which [`Node::remote_copy`](crate::__private::NodeExt::remote_copy) has named since the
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
            Target::Child(_) => options.is_call || options.waits_for_room,
            Target::Pid(..) if !options.is_call => false,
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

        let terms = CallTerms { form: if options.is_call { Form::Call } else { Form::Cast }, wait };
        let call = WireCall {
            number,
            id: to.id().clone(),
            to: Callee::Instance(copy.sequence),
            terms,
            timeout_ms: WireCall::millis(options.timeout),
            kind: None,
            trace: wire_trace(options.trace.as_ref()),
            payload: payload.clone(),
        };

        if !send(self.packet(HubMessage::Call(call))) {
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
    /// message into its instance's mailbox, and returns the room that is left for such messages. It returns `None`
    /// unless the core has delivered to that instance, and has emitted no other effect about the instance or its child
    /// since.
    pub fn receive(
        &mut self,
        now: Time,
        Packet(message): &Packet,
        deliver: impl FnOnce(Incoming<'_>) -> Option<usize>,
    ) -> Option<Taken<T>> {
        let call = match message {
            Message::Hub { hub, body } if *hub == self.hub => match body {
                HubMessage::CallReply { number, reply } => return self.reply_arrived(*number, reply),
                body => body.as_call()?,
            },
            _ => return None,
        };
        let &WireCall { number, ref id, to: Callee::Instance(sequence), terms, ref kind, .. } = call else {
            return None;
        };

        // The core tracks such a cast, so that it never follows its child.
        if terms.form == Form::PinnedCast {
            return None;
        }

        // Only the core can tell whether a lower number is a duplicate.
        let received = self
            .caller_history
            .as_mut()
            .filter(|received| !self.is_closed && number > received.highest_seen())?;

        let needs_confirmation = terms.form == Form::Cast && terms.waits_for_room();
        let mut message = call.queued(now, &self.peer);
        message.call.take_if(|_| needs_confirmation);
        let deadline = message.deadline;
        let room = deliver(Incoming { id, sequence, kind: kind.as_ref(), message, is_half: needs_confirmation })?;

        received.record_if_new(number);
        self.has_received = true;
        if needs_confirmation {
            let room = u32::try_from(room).unwrap_or(u32::MAX);
            let reply = Ok(Bytes::copy_from_slice(&room.to_le_bytes()));
            received.store_outcome(now, number, CallOutcome::Answered(reply.clone()));
            return Some(Taken::Confirm(self.packet(HubMessage::CallReply { number, reply })));
        }

        if terms.is_answered() {
            self.delivered.insert((sequence, number), deadline);
        } else {
            self.cast_bytes = self.cast_bytes.saturating_add(weight_of(&call.payload));
        }
        Some(Taken::Delivered)
    }

    fn reply_arrived(&mut self, number: u64, reply: &Result<Bytes, CallError>) -> Option<Taken<T>> {
        let Entry::Occupied(open) = self.sent.entry(number) else { return None };
        let options = &open.get().options;

        let taken = match reply {
            // The core sends such a message to the child's next copy.
            Err(CallError::NotFound(_)) => return None,
            // Only the driver knows whether the sender may go on waiting.
            Err(_) if options.waits_for_room => return None,
            // The core's confirmation names no room. That cast may be in a backlog, which later ones must not overtake.
            Ok(room) if !options.is_call => {
                let room = u32::from_le_bytes(room[..].try_into().ok()?);
                let open = open.remove();
                Taken::Confirmed { id: open.to.id().clone(), caller: open.caller, room }
            }
            _ => Taken::Answered(open.remove().caller, Reply::Call(reply.clone())),
        };

        self.has_received = true;
        Some(taken)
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
            let OpenCall { caller, to, options, .. } = *open;
            let gone = CallError::Gone(to.id().clone());
            (
                caller,
                if options.is_call {
                    Reply::Call(Err(gone))
                } else {
                    Reply::Cast(Err(gone))
                },
            )
        })
    }

    fn packet(&self, body: HubMessage) -> Packet {
        Packet(Message::Hub { hub: self.hub.clone(), body })
    }
}
