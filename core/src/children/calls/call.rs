//! One message of a local caller, from its request until its answer, and the forms that a message takes on its way.

use alloc::sync::Arc;
use core::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;

use super::copies::{kind_of, serves};
use crate::children::requests::Caller;
use crate::driver::{CallKey, Queued, Reply, Request, SendOptions, Trace, TraceContext};
use crate::id::{Kind, Member, NodeId, Pid, RequestId};
use crate::registry::{Key, ME, Record, Registry, Row};
use crate::request::{CallError, Target};
use crate::spec::Role;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{CallTerms, Callee, Form, HubMessage, Wait, WireCall, WireTrace};

/// The sequence number in an offer, which addresses no instance.
pub(super) const NO_INSTANCE: u64 = 0;

/// A message that waits for room reserves one part in this many of its time for its way there and the refusal's way back.
const TRAVEL_MARGIN_DIVISOR: u32 = 8;

/// The limit of that reserve.
const MAX_TRAVEL_MARGIN: Duration = Duration::from_millis(500);

/// How long a hurried message still waits for room. A child that makes progress takes the message meanwhile, and so does
/// the `keeper` of a frozen child.
pub(super) const HURRIED_WAIT: Duration = Duration::from_millis(250);

/// A local caller's message that has no answer yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Call {
    /// The caller's request; `None` for this node's own parcels and flushes.
    pub(super) caller: Option<Caller>,
    pub(super) key: Key,
    /// If set, only this instance may receive the message.
    pub(super) pid: Option<Pid>,
    pub(super) payload: Bytes,
    pub(super) options: SendOptions,
    /// Whether the message has waited for a copy, or a copy has returned it.
    pub(super) is_delayed: bool,
    /// Whether the message waits for room only for [`HURRIED_WAIT`].
    pub(super) is_hurried: bool,
    pub(super) deadline: Time,
    /// The copies that the message was sent to, oldest first, with at most one copy and one offer for each member.
    sent_to: SmallVec<Destination, 1>,
    /// Whether the message has gone to another node under its present number.
    pub(super) is_remote: bool,
}

/// A copy of a child that a message was sent to. The message is not sent there again unless the copy's fencing token
/// changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Destination {
    pub(super) to: Member,
    pub(super) sequence: u64,
    /// The counter of the copy's fencing token.
    pub(super) token: u64,
}

impl Destination {
    /// The copy in `row`, which runs on `host`.
    pub(super) fn copy(host: &Member, row: &Row) -> Self {
        Self { to: host.clone(), sequence: row.sequence, token: row.token }
    }

    /// A receiver that is no child, and so has no token: a member's hub, driver or services.
    pub(super) fn node(member: &Member, sequence: u64) -> Self {
        Self { to: member.clone(), sequence, token: 0 }
    }

    fn is_offer(&self) -> bool {
        self.sequence == NO_INSTANCE
    }
}

impl Call {
    fn new(
        caller: Option<Caller>,
        key: Key,
        pid: Option<Pid>,
        payload: Bytes,
        options: SendOptions,
        now: Time,
    ) -> Self {
        let deadline = now + options.timeout;
        Self {
            caller,
            key,
            pid,
            payload,
            options,
            is_delayed: false,
            is_hurried: false,
            deadline,
            sent_to: SmallVec::new(),
            is_remote: false,
        }
    }

    /// A message that the driver has accepted from a caller at `now`.
    pub(super) fn to_target(id: RequestId, to: Target, payload: Bytes, options: SendOptions, now: Time) -> Self {
        let (child, pid) = match to {
            Target::Child(child) => (child, None),
            Target::Pid(child, pid) => (child, Some(pid)),
        };
        Self::new(Some(Caller::Driver(id)), Key::new(&child), pid, payload, options, now)
    }

    /// The message in a request; `None` unless the request is a call or a cast.
    pub(super) fn of_request(id: RequestId, request: Request, now: Time) -> Option<Self> {
        let (to, payload, options) = match request {
            Request::Send { to, payload, options, .. } => (to, payload, options),
            Request::Call { to, payload, timeout, .. } => (to, payload, SendOptions::call(timeout)),
            Request::Cast { to, payload, .. } => (to, payload, SendOptions::cast_or_drop()),
            _ => return None,
        };
        Some(Self::to_target(id, to, payload, options, now))
    }

    /// A request that was sent to a member's hub, and is tracked like a call. The pid keeps it from other members.
    pub(super) fn to_member(caller: Option<Caller>, key: Key, to: &Member, now: Time, timeout: Duration) -> Self {
        let sequence = NO_INSTANCE;
        let pid = Pid { node: to.node.clone(), boot: to.boot, sequence };

        let mut call = Self::new(caller, key, Some(pid), Bytes::new(), SendOptions::call(timeout), now);
        call.record_sent_remotely(Destination::node(to, sequence));
        call
    }

    /// A bundle of casts that was sent to a member. The driver has the casts, and sends them again if need be.
    pub(super) fn bundle(caller: Caller, key: Key, to: &Member, now: Time, timeout: Duration) -> Self {
        let mut call = Self::to_member(Some(caller), key, to, now, timeout);
        call.options.is_call = false;
        call
    }

    pub(super) fn is_bundle(&self) -> bool {
        !self.options.is_call && self.pid.as_ref().is_some_and(|pid| pid.sequence == NO_INSTANCE)
    }

    /// The node whose service is called; `None` for a message to a child.
    pub(super) fn node(&self) -> Option<&NodeId> {
        self.pid
            .as_ref()
            .filter(|pid| pid.sequence == Pid::SERVICES && self.options.is_call)
            .map(|pid| &pid.node)
    }

    /// The remote member that owes the answer; `None` if the message is not with another node.
    pub(super) fn host(&self) -> Option<&Member> {
        self.sent_to.last().filter(|_| self.is_remote).map(|sent| &sent.to)
    }

    /// Whether the message was last sent to `member`, which therefore owes the answer.
    pub(super) fn awaits_reply_from(&self, member: &Member) -> bool {
        self.sent_to.last().is_some_and(|sent| sent.to == *member)
    }

    /// Whether the caller awaits a reply. Any other message is answered as soon as it is on its way.
    pub(super) fn stays_open(&self) -> bool {
        self.options.is_call || self.options.waits_for_room
    }

    /// When the caller stops waiting for the child's reply. A cast has no such deadline.
    pub(super) fn reply_deadline(&self) -> Option<Time> {
        self.options.is_call.then_some(self.deadline)
    }

    /// The driver's request, if its message may wait for room.
    pub(super) fn room_waiter(&self) -> Option<RequestId> {
        match self.caller {
            Some(Caller::Driver(request)) if self.options.waits_for_room => Some(request),
            _ => None,
        }
    }

    /// Whether the message goes to a `keeper` when it has waited long enough for an instance.
    pub(super) fn may_be_offered(&self) -> bool {
        !self.options.is_call && (self.options.waits_for_room || self.options.is_from_callback)
    }

    /// Whether the message was admitted before, or its sender is slowed down. Only the limit on open requests bounds those.
    pub(super) fn may_wait(&self) -> bool {
        self.is_delayed || self.options.waits_for_room || self.options.is_from_callback
    }

    pub(super) fn accepts(&self, kind: &Kind) -> bool {
        self.options.kind.as_ref().is_none_or(|expected| expected == kind)
    }

    /// How the receiver must treat the message, if it is sent at `now`.
    pub(super) fn terms(&self, now: Time) -> CallTerms {
        let form = match &self.pid {
            _ if self.options.is_call => Form::Call,
            Some(_) => Form::PinnedCast,
            None => Form::Cast,
        };

        let wait = if self.is_hurried {
            Wait::ForRoom(room_span(self.deadline.since(now)).min(HURRIED_WAIT))
        } else if self.options.waits_for_room {
            wait_for_room(self.deadline.since(now))
        } else if self.is_delayed {
            Wait::InBacklog
        } else {
            Wait::Never
        };

        CallTerms { form, wait }
    }

    /// The copy that the message goes to next. Of equal copies, the local one is preferred.
    pub(super) fn next_copy<'a>(&self, record: &'a Record, registry: &Registry) -> Option<&'a Row> {
        let fits =
            |row: &&Row| self.may_go_to(row, registry) && kind_of(record, row).is_none_or(|kind| self.accepts(kind));
        record.rows().iter().filter(fits).min_by_key(|row| (row.role, row.host != ME))
    }

    /// Whether the copy in `row` serves, is addressed by this message, and has not returned it before.
    fn may_go_to(&self, row: &Row, registry: &Registry) -> bool {
        let is_this_copy = |sent: &Destination| {
            sent.sequence == row.sequence && sent.token == row.token && sent.to == registry.host(row.host).member
        };
        serves(row, registry)
            && self
                .pid
                .as_ref()
                .map_or(row.role == Role::Active, |pid| *pid == registry.pid(row))
            && !self.sent_to.iter().any(is_this_copy)
    }

    pub(super) fn record_sent_locally(&mut self, to: Destination) {
        self.record_sent(to, false);
    }

    pub(super) fn record_sent_remotely(&mut self, to: Destination) {
        self.record_sent(to, true);
    }

    fn record_sent(&mut self, to: Destination, is_remote: bool) {
        invariant!(!self.is_remote, "[sent-once] a message to {} is sent twice under one number", self.key.id);
        self.is_remote = is_remote;
        self.sent_to.retain(|sent| sent.to != to.to || sent.is_offer() != to.is_offer());
        self.sent_to.push(to);
    }

    /// Puts the message on the link to the destination that was recorded last.
    pub(super) fn transmit(&self, step: &mut Step<'_>, number: u64, kind: Option<&Kind>) {
        let Some(Destination { to, sequence, .. }) = self.sent_to.last() else { return };

        // A keeper answers every offer, also that of a plain cast.
        let mut terms = self.terms(step.now);
        if self.was_last_offered() {
            terms.wait = wait_for_room(self.deadline.since(step.now));
        }

        let callee = match *sequence {
            NO_INSTANCE => Callee::Keeper,
            Pid::SERVICES => Callee::Service,
            sequence => Callee::Instance(sequence),
        };
        let timeout_ms = if self.stays_open() {
            WireCall::millis(self.deadline.since(step.now))
        } else {
            None
        };

        let message = WireCall {
            number,
            id: self.key.id.clone(),
            to: callee,
            terms,
            timeout_ms,
            kind: kind.cloned(),
            trace: wire_trace(self.options.trace.as_ref()),
            payload: self.payload.clone(),
        };
        step.send(to, HubMessage::Call(message));
    }

    pub(super) fn was_last_offered(&self) -> bool {
        self.may_be_offered() && self.sent_to.last().is_some_and(Destination::is_offer)
    }

    /// Records that the message never reached its last copy, so it may go there again.
    pub(super) fn record_missed(&mut self) {
        self.sent_to.pop();
    }

    pub(super) fn answer(&self, step: &mut Step<'_>, reply: Result<Bytes, CallError>) {
        let reply = if self.options.is_call {
            Reply::Call(reply)
        } else {
            Reply::Cast(reply.map(|_| ()))
        };
        if let Some(caller) = self.caller {
            step.reply(caller, reply);
        }
    }
}

impl WireCall {
    /// The message as a mailbox gets it, if it has arrived at `now`.
    pub(super) fn queued(&self, now: Time, from: &Member) -> Queued {
        let call = self
            .terms
            .is_answered()
            .then(|| CallKey { caller: from.clone(), number: self.number });
        let trace = self.trace.clone().and_then(TraceContext::from_wire).map(Into::into);

        // A cast that has reached its child is handled, however late.
        let deadline = match self.terms.form {
            Form::Call => self.timeout().map(|timeout| now + timeout),
            Form::Cast | Form::PinnedCast => None,
        };
        Queued { call, payload: self.payload.clone(), trace, deadline }
    }
}

pub(super) fn wire_trace(trace: Option<&Trace>) -> Option<Arc<WireTrace>> {
    trace.and_then(Trace::context).map(TraceContext::to_wire)
}

/// The terms for a message whose sender waits for room, with this much time left.
pub(super) fn wait_for_room(left: Duration) -> Wait {
    Wait::ForRoom(room_span(left))
}

/// The part of the time `left` that a message may spend waiting for room.
fn room_span(left: Duration) -> Duration {
    left - (left / TRAVEL_MARGIN_DIVISOR).min(MAX_TRAVEL_MARGIN)
}
