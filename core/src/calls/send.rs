//! The caller's side of a call: chooses a copy of the child, waits for one if none serves, and answers the caller.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use smallvec::{SmallVec, smallvec};

use super::{Call, Calls, Destination, Routes};
use crate::config::limits;
use crate::driver::{CallKey, QueuedMessage, Request, Trace, TraceContext};
use crate::id::{ChildId, Member, Pid, RequestId};
use crate::protocol::{HubMessage, Phase, RowState};
use crate::registry::{Key, ME, Record, Registry, Row};
use crate::request::{CallError, Target};
use crate::requests::Caller;
use crate::spec::{ChildSpec, Role};
use crate::step::Step;

/// How long a cast waits for its child to come up before it is dropped.
const CAST_TIMEOUT: Duration = Duration::from_secs(5);
/// The first protocol version with trace contexts.
pub(super) const TRACES_PROTOCOL: u16 = 4;

impl Calls {
    /// Accepts a local caller's call or cast. Ignores any other request.
    pub(crate) fn request(&mut self, step: &mut Step<'_>, routes: &mut Routes<'_>, id: RequestId, request: Request) {
        let (to, payload, trace, timeout) = match request {
            Request::Call { to, payload, timeout, .. } => (to, payload, None, Some(timeout)),
            Request::Cast { to, payload, .. } => (to, payload, None, None),
            Request::TracedCall { to, payload, timeout, trace, .. } => (to, payload, Some(trace), Some(timeout)),
            Request::TracedCast { to, payload, trace, .. } => (to, payload, Some(trace), None),
            _ => return,
        };
        let (child, pid) = match to {
            Target::Child(child) => (child, None),
            Target::Pid(child, pid) => (child, Some(pid)),
        };
        let (reply, deadline, len) = (timeout.is_some(), step.now + timeout.unwrap_or(CAST_TIMEOUT), payload.len());
        let (caller, key, sent) = (Some(Caller::Driver(id)), Key::new(&child), SmallVec::new());
        let call =
            Call { caller, key, pid, payload, trace, expects_reply: reply, deadline, sent_to: sent, is_remote: false };
        if len > limits::PAYLOAD {
            return call.answer(step, Err(CallError::TooLarge { len, limit: limits::PAYLOAD }));
        }
        if routes.site.quorum().is_locked() && call.node().is_none() {
            return call.answer(step, Err(CallError::Locked(step.hub.clone())));
        }
        if self.is_full(routes) {
            return call.answer(step, Err(CallError::Overloaded(child)));
        }
        let driver = call.pid.as_ref().filter(|_| reply).and_then(Pid::driver);
        let number = self.insert(Box::new(call));
        match driver.filter(|to| routes.site.can_call(to)) {
            Some(to) => self.call_driver(step, &to, number),
            None => self.dispatch(step, routes, number),
        }
    }

    /// Sends a call to another node's driver rather than to a child. A reserved pid addresses the driver, so no new
    /// kind of message is needed.
    fn call_driver(&mut self, step: &mut Step<'_>, to: &Member, number: u64) {
        let Some(call) = self.open.get_mut(&number) else { return };
        let Some(sequence) = call.pid.as_ref().map(|pid| pid.sequence) else { return };
        let (id, payload) = (call.key.id.clone(), call.payload.clone());
        call.record_sent(Destination { to: to.clone(), sequence, token: 0 }, true);
        step.send(to, HubMessage::Call { number, id, sequence, reply: true, payload });
    }

    /// Sends the start of a get-or-start to the child's starter, and tracks it like a call. The call ends with the
    /// starter's decision, at its deadline, or when the start or the starter is lost.
    pub(crate) fn forward_start(
        &mut self,
        step: &mut Step<'_>,
        getter: u64,
        to: &Member,
        spec: Arc<ChildSpec>,
        timeout: Duration,
    ) {
        let number = self.insert(Box::new(Call {
            caller: Some(Caller::GetOrStart(getter)),
            key: Key::new(&spec.id),
            // Set a pid, so that the call is never sent again to another member.
            pid: Some(Pid { node: to.node.clone(), boot: to.boot, sequence: 0 }),
            payload: Bytes::new(),
            trace: None,
            expects_reply: true,
            deadline: step.now + timeout,
            sent_to: smallvec![Destination { to: to.clone(), sequence: 0, token: 0 }],
            is_remote: true,
        }));
        step.send(to, HubMessage::StartOnce { number, spec, timeout });
        self.plan_inquiry(step.now);
    }

    /// Forwards a cast that the local instance `sequence` has not handled to the child's next copy.
    pub(super) fn forward_cast(
        &mut self,
        step: &mut Step<'_>,
        routes: &mut Routes<'_>,
        key: &Key,
        sequence: u64,
        QueuedMessage { payload, trace, .. }: QueuedMessage,
    ) {
        if self.is_full(routes) {
            return;
        }
        let token = routes.site.registry.own_row(key).map_or(0, |row| row.token);
        let sent = smallvec![Destination { to: routes.site.me.clone(), sequence, token }];
        let (key, deadline) = (key.clone(), step.now + CAST_TIMEOUT);
        let call = Call {
            caller: None,
            key,
            pid: None,
            payload,
            trace,
            expects_reply: false,
            deadline,
            sent_to: sent,
            is_remote: false,
        };
        let number = self.insert(Box::new(call));
        self.dispatch(step, routes, number);
    }

    /// Sends a message to a serving copy, or queues it until there is one.
    fn dispatch(&mut self, step: &mut Step<'_>, routes: &mut Routes<'_>, number: u64) {
        let Some(call) = self.open.get_mut(&number) else { return };
        let (topology, registry) = (routes.site, &routes.site.registry);
        if let Some(node) = call.node().cloned() {
            return self.call_node(step, topology, &node, number);
        }
        let key = call.key.clone();
        let record = registry.record(&key);
        let serving = record.map_or(&[][..], Record::rows).iter().filter(|row| call.may_go_to(row, registry));
        let Some(row) = serving.min_by_key(|row| (row.role, row.host != ME)) else {
            // A joining node does not yet know which children are declared, so it assumes that this child may be.
            let may_be_declared = topology.phase == Phase::Joining || record.is_some_and(Record::is_declared);
            if call.pid.is_none() && may_be_declared {
                return self.enqueue(step, key, number);
            }
            return self.fail(step, number, CallError::NotFound);
        };
        let (to, sequence) = (&registry.host(row.host).member, row.sequence);
        if topology.peers.get(&to.node).is_some_and(|peer| peer.channel.is_congested()) {
            // Fail at once, since the congested link would drop the message.
            return self.fail(step, number, CallError::Overloaded);
        }
        // A cast to a pid is sent as a call. Otherwise, if that instance did not handle it, the receiving node would
        // forward it to the child's next instance.
        let (reply, payload, trace) = (call.expects_reply, call.payload.clone(), call.trace.clone());
        let answered = reply || call.pid.is_some();
        call.record_sent(Destination { to: to.clone(), sequence, token: row.token }, row.host != ME);
        if row.host == ME {
            let call = answered.then(|| CallKey { caller: to.clone(), number });
            match self.deliver(step, routes, &key.id, sequence, QueuedMessage { call, payload, trace }) {
                Ok(()) => {}
                Err(CallError::NotFound(_)) => return self.dispatch(step, routes, number),
                Err(error) => return self.answer(step, number, Err(error)),
            }
        } else {
            let context = trace.as_ref().and_then(Trace::context);
            let context = context.filter(|_| topology.protocol_with(&to.node) >= TRACES_PROTOCOL);
            step.send(to, message(number, key.id, sequence, answered, payload, context));
            if reply {
                self.plan_inquiry(step.now);
            }
        }
        if !reply {
            self.answer(step, number, Ok(Bytes::new()));
        }
    }

    /// Dispatches a message that no instance has handled. It gets a new number, since a node that has seen the old one
    /// would drop it as a duplicate.
    pub(super) fn dispatch_again(&mut self, step: &mut Step<'_>, routes: &mut Routes<'_>, number: u64) {
        let Some(mut call) = self.remove(number) else { return };
        call.is_remote = false;
        let number = self.insert(call);
        self.dispatch(step, routes, number);
    }

    pub(super) fn reply_arrived(
        &mut self,
        step: &mut Step<'_>,
        routes: &mut Routes<'_>,
        from: &Member,
        number: u64,
        reply: Result<Bytes, CallError>,
    ) {
        let Some(call) = self.open.get(&number).filter(|call| call.awaits_reply_from(from)) else { return };
        // `NotFound` means that the call was not handled, so it may go to the next copy.
        if matches!(reply, Err(CallError::NotFound(_))) && call.pid.is_none() {
            self.dispatch_again(step, routes, number);
        } else {
            self.answer(step, number, reply);
        }
    }

    /// Queues a message for the child's next instance, or rejects it if the queue is full.
    fn enqueue(&mut self, step: &mut Step<'_>, key: Key, number: u64) {
        let waiting = self.waiting_for_copy.entry(key).or_default();
        if waiting.len() >= limits::WAITING_MESSAGES {
            return self.fail(step, number, CallError::Overloaded);
        }
        invariant!(waiting.back().is_none_or(|last| *last < number), "messages wait in the order of their numbers");
        waiting.push_back(number);
    }

    /// Takes all messages that wait for a child, oldest first.
    fn take_waiting(&mut self, key: &Key) -> VecDeque<u64> {
        self.waiting_for_copy.remove(key).unwrap_or_default()
    }

    /// Dispatches a child's queued messages in order, now that a copy is up.
    pub(crate) fn retry_waiting(&mut self, step: &mut Step<'_>, routes: &mut Routes<'_>, key: &Key) {
        if !sabotaged!(self.defect, KeepWaiting) {
            self.take_waiting(key).into_iter().for_each(|number| self.dispatch_again(step, routes, number));
        }
    }

    /// Rejects the messages that wait for a child which is no longer declared.
    pub(crate) fn reject_waiting(&mut self, step: &mut Step<'_>, key: &Key) {
        self.take_waiting(key).into_iter().for_each(|number| self.fail(step, number, CallError::NotFound));
    }

    /// After joining, rejects the messages that wait for undeclared children.
    pub(crate) fn reject_undeclared(&mut self, step: &mut Step<'_>, registry: &Registry) {
        let is_declared = |key: &Key| registry.record(key).is_some_and(Record::is_declared);
        let undeclared: Vec<Key> = self.waiting_for_copy.keys().filter(|key| !is_declared(key)).cloned().collect();
        undeclared.iter().for_each(|key| self.reject_waiting(step, key));
    }
}

/// The message that carries a call or a cast to another node.
pub(super) fn message(
    number: u64,
    id: ChildId,
    sequence: u64,
    reply: bool,
    payload: Bytes,
    context: Option<&TraceContext>,
) -> HubMessage {
    match context {
        Some(context) => HubMessage::TracedCall { number, id, sequence, reply, payload, trace: context.to_wire() },
        None => HubMessage::Call { number, id, sequence, reply, payload },
    }
}

/// The sequence number of the local instance that a new message from this node would go to, or whose start the message
/// would wait for.
pub(crate) fn local_receiver(registry: &Registry, to: &Target) -> Option<u64> {
    let record = registry.record(&Key::new(to.id()))?;
    let is_active = |row: &Row| serves(row, registry) && row.role == Role::Active;
    let receives = |mine: &&Row| match to {
        Target::Pid(_, pid) => serves(mine, registry) && registry.pid(mine) == *pid,
        Target::Child(_) => {
            is_active(mine) || mine.state == RowState::Starting && record.peer_rows(registry).count() == 0
        }
    };
    record.own_row().filter(receives).map(|mine| mine.sequence)
}

/// Whether the copy in `row` takes messages.
pub(super) fn serves(row: &Row, registry: &Registry) -> bool {
    row.state == RowState::Running && registry.is_visible(row.host)
}

impl Call {
    /// Whether the copy in `row` serves, is addressed by this message, and has not returned it before.
    fn may_go_to(&self, row: &Row, registry: &Registry) -> bool {
        let is_this_copy = |Destination { to, sequence, token }: &Destination| {
            (*sequence, *token) == (row.sequence, row.token) && *to == registry.host(row.host).member
        };
        serves(row, registry)
            && self.pid.as_ref().map_or(row.role == Role::Active, |pid| *pid == registry.pid(row))
            && !self.sent_to.iter().any(is_this_copy)
    }
}
