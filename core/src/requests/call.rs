//! Delivers messages to children from any node, at most once. A message addresses a child id or a specific instance.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use smallvec::{SmallVec, smallvec};
use smol_str::{SmolStr, format_smolstr};

use crate::config::limits;
use crate::driver::{CallKey, Effect, QueuedMessage, Reply, Trace};
use crate::hub::{Hub, Step};
use crate::id::{ChildId, Member, NodeId, Pid, RequestId};
use crate::protocol::{HubMessage, Phase, RowState};
use crate::registry::{Key, ME, Row};
use crate::request::{CallError, Target};
use crate::requests::Caller;
use crate::requests::calls::{Call, Sent};
use crate::spec::Role;

/// How long a cast (a message that expects no reply) waits for its child to come up before it is dropped.
const CAST_TIMEOUT: Duration = Duration::from_secs(5);
/// The first protocol version with trace contexts.
const TRACES_SINCE: u16 = 4;

impl Hub {
    /// Accepts a call, or a cast (a message that expects no reply) if there is no `timeout`.
    pub(crate) fn call(
        &mut self,
        step: &mut Step<'_>,
        caller: RequestId,
        to: Target,
        payload: Bytes,
        trace: Option<Trace>,
        timeout: Option<Duration>,
    ) {
        let (reply, timeout) = (timeout.is_some(), timeout.unwrap_or(CAST_TIMEOUT));
        let len = payload.len();
        let (child, pid) = match to {
            Target::Child(child) => (child, None),
            Target::Pid(child, pid) => (child, Some(pid)),
        };
        let key = Key::new(&child);
        let deadline = step.now + timeout;
        let (caller, sent) = (Some(Caller::Driver(caller)), SmallVec::new());
        let call = Call { caller, key, pid, payload, trace, reply, deadline, sent, is_remote: false };
        if len > limits::PAYLOAD {
            return Self::answer_call(step, &call, Err(CallError::TooLarge { len, limit: limits::PAYLOAD }));
        }
        if self.quorum.locked {
            return Self::answer_call(step, &call, Err(CallError::Locked(self.config.id.clone())));
        }
        if self.open_requests() >= limits::OPEN_REQUESTS {
            return Self::answer_call(step, &call, Err(CallError::Overloaded(child)));
        }
        let number = self.calls.number();
        let driver = call.pid.as_ref().filter(|_| reply).and_then(Pid::driver);
        self.calls.insert(number, call);
        match driver.filter(|to| self.can_call(to)) {
            Some(to) => self.call_driver(step, &to, number),
            None => self.dispatch(step, number),
        }
    }

    /// Whether this member is up, and its link has room.
    pub(super) fn can_call(&self, to: &Member) -> bool {
        self.peers.get(&to.node).is_some_and(|peer| peer.member == *to && !peer.congested)
    }

    /// Sends a call to another node's driver (the code that runs its core) rather than to a child. A reserved pid
    /// addresses the driver, so no new kind of message is needed.
    fn call_driver(&mut self, step: &mut Step<'_>, to: &Member, number: u64) {
        let Some(call) = self.calls.get_mut(number) else { return };
        let Some(sequence) = call.pid.as_ref().map(|pid| pid.sequence) else { return };
        let (id, payload) = (call.key.id.clone(), call.payload.clone());
        call.send(Sent { to: to.clone(), sequence, token: 0 }, true);
        self.send(step, to, HubMessage::Call { number, id, sequence, reply: true, payload });
    }

    /// Sends a message to a serving copy, or queues it until there is one.
    pub(super) fn dispatch(&mut self, step: &mut Step<'_>, number: u64) {
        let Some(call) = self.calls.get(number) else { return };
        let key = call.key.clone();
        let record = self.registry.record(&key);
        let rows = record.map_or(&[][..], |record| record.rows());
        let serves = |row: &&Row| {
            row.state == RowState::Running
                && self.registry.is_visible(row.host)
                && match &call.pid {
                    Some(pid) => *pid == self.registry.pid(row),
                    None => row.role == Role::Active,
                }
                && !call.sent.iter().any(|Sent { to, sequence, token }| {
                    (*sequence, *token) == (row.sequence, row.token) && *to == self.registry.host(row.host).member
                })
        };
        let Some(row) = rows.iter().filter(serves).min_by_key(|row| (row.role, row.host != ME)) else {
            // A joining node does not yet know which children are declared, so it assumes that this child may be.
            let may_be = self.phase == Phase::Joining || record.is_some_and(|record| record.is_declared());
            let declared = call.pid.is_none() && may_be;
            return self.queue_or_reject(step, &key, number, declared);
        };
        let (host, sequence, token) = (row.host, row.sequence, row.token);
        let to = self.registry.host(host).member.clone();
        if self.peers.get(&to.node).is_some_and(|peer| peer.congested) {
            // Fail at once, since the congested link would drop the message.
            return self.fail_call(step, number, CallError::Overloaded);
        }
        // A cast (a message without a reply) to a pid is sent as a call. Otherwise, if that instance did not handle it,
        // the receiving node would forward it to the child's next instance.
        let (reply, payload, trace) = (call.reply, call.payload.clone(), call.trace.clone());
        let answered = reply || call.pid.is_some();
        if let Some(call) = self.calls.get_mut(number) {
            call.send(Sent { to: to.clone(), sequence, token }, host != ME);
        }
        if host == ME {
            let call = answered.then_some(CallKey { caller: to, number });
            match self.deliver(step, &key.id, sequence, QueuedMessage { call, payload, trace }) {
                Ok(()) => {}
                Err(CallError::NotFound(_)) => return self.dispatch(step, number),
                Err(error) => {
                    if let Some(call) = self.calls.remove(number) {
                        Self::answer_call(step, &call, Err(error));
                    }
                    return;
                }
            }
        } else {
            let (id, context) = (key.id, trace.as_ref().and_then(Trace::context));
            let body = match context.filter(|_| self.protocol_of(&to.node).min(self.max_protocol()) >= TRACES_SINCE) {
                Some(context) => {
                    HubMessage::TracedCall { number, id, sequence, reply: answered, payload, trace: context.to_wire() }
                }
                None => HubMessage::Call { number, id, sequence, reply: answered, payload },
            };
            self.send(step, &to, body);
            if reply {
                self.calls.plan_inquiry(step.now);
            }
        }
        if !reply && let Some(call) = self.calls.remove(number) {
            Self::answer_call(step, &call, Ok(Bytes::new()));
        }
    }

    fn queue_or_reject(&mut self, step: &mut Step<'_>, key: &Key, number: u64, declared: bool) {
        let error = if !declared {
            CallError::NotFound(key.id.clone())
        } else if self.calls.wait(key, number) {
            return;
        } else {
            CallError::Overloaded(key.id.clone())
        };
        if let Some(call) = self.calls.remove(number) {
            Self::answer_call(step, &call, Err(error));
        }
    }

    /// Dispatches a child's queued messages in order, now that a copy is up. They get new numbers, since the receiving
    /// node may treat the old numbers as duplicates.
    pub(crate) fn retry_waiting(&mut self, step: &mut Step<'_>, key: &Key) {
        if sabotaged!(self, KeepWaiting) {
            return;
        }
        for number in self.calls.take_waiting(key) {
            if let Some(number) = self.calls.renumber(number) {
                self.dispatch(step, number);
            }
        }
    }

    /// Rejects the messages that wait for a child which is no longer declared.
    pub(crate) fn refuse_waiting(&mut self, step: &mut Step<'_>, key: &Key) {
        for number in self.calls.take_waiting(key) {
            if let Some(call) = self.calls.remove(number) {
                Self::answer_call(step, &call, Err(CallError::NotFound(key.id.clone())));
            }
        }
    }

    /// After joining, rejects the messages that wait for undeclared children.
    pub(crate) fn refuse_undeclared(&mut self, step: &mut Step<'_>) {
        let is_declared = |key: &Key| self.registry.record(key).is_some_and(|record| record.is_declared());
        let undeclared: Vec<Key> = self.calls.awaited().filter(|key| !is_declared(key)).cloned().collect();
        undeclared.iter().for_each(|key| self.refuse_waiting(step, key));
    }

    /// Delivers a message to a local instance, or buffers it while the instance is paused for a handover of its state.
    fn deliver(
        &mut self,
        step: &mut Step<'_>,
        id: &ChildId,
        sequence: u64,
        message: QueuedMessage,
    ) -> Result<(), CallError> {
        if sabotaged!(self, SnapshotBeforeFreeze) {
            self.hand(step, id, sequence, message);
            return Ok(());
        }
        let Some(source) = self.migrations.source_mut(sequence) else {
            self.hand(step, id, sequence, message);
            return Ok(());
        };
        if !source.is_buffering() {
            return Err(CallError::NotFound(id.clone()));
        }
        if source.buffer(message) { Ok(()) } else { Err(CallError::Overloaded(id.clone())) }
    }

    pub(crate) fn hand(&mut self, step: &mut Step<'_>, id: &ChildId, sequence: u64, message: QueuedMessage) {
        let QueuedMessage { call, payload, trace } = message;
        if let Some(call) = &call {
            self.calls.delivered(sequence, call.clone());
        }
        if sabotaged!(self, DeliverTwice) {
            let (hub, call, payload) = (self.config.id.clone(), call.clone(), payload.clone());
            step.fx.push(Effect::Deliver { hub, id: id.clone(), sequence, call, payload });
        }
        if let Some(trace) = trace {
            step.fx.push(Effect::Trace(trace));
        }
        step.fx.push(Effect::Deliver { hub: self.config.id.clone(), id: id.clone(), sequence, call, payload });
    }

    /// Handles a message that a local copy will not process. A call is returned to the caller's node, which sends it
    /// again. A cast (a message without a reply) is forwarded by this node itself, since no caller waits for it.
    pub(crate) fn bounce(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64, message: QueuedMessage) {
        let QueuedMessage { call, payload, trace } = message;
        match call {
            Some(call) if self.is_me(&call.caller.node) => {
                // This node sent the call to itself. Answer under the identity that it had then (`call.caller`), since
                // it may have raised its boot (incarnation number) meanwhile.
                self.call_answered(step, &call.caller, call.number, Err(CallError::NotFound(key.id.clone())));
            }
            Some(call) => self.route_reply(step, &call, Err(CallError::NotFound(key.id.clone()))),
            None if self.open_requests() >= limits::OPEN_REQUESTS => {}
            None => {
                let token = self.registry.record(key).and_then(|record| record.mine()).map_or(0, |row| row.token);
                let sent = smallvec![Sent { to: self.me.clone(), sequence, token }];
                let (key, deadline) = (key.clone(), step.now + CAST_TIMEOUT);
                let number = self.calls.number();
                let call = Call {
                    caller: None,
                    key,
                    pid: None,
                    payload,
                    trace,
                    reply: false,
                    deadline,
                    sent,
                    is_remote: false,
                };
                self.calls.insert(number, call);
                self.dispatch(step, number);
            }
        }
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    pub(crate) fn call_arrived(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        number: u64,
        id: &ChildId,
        sequence: u64,
        reply: bool,
        payload: Bytes,
        trace: Option<Trace>,
    ) {
        if !self.callers.is_first(from, number, reply) {
            return;
        }
        if number.is_multiple_of(7) && sabotaged!(self, Deaf) {
            return;
        }
        let running = self.supervisor.get(sequence).is_some_and(|local| local.key.id == *id && local.stop.is_none());
        let up = |row: &Row| row.sequence == sequence && row.state == RowState::Running;
        let serves = running && self.registry.record(&Key::new(id)).and_then(|record| record.mine()).is_some_and(up);
        let call = || CallKey { caller: from.clone(), number };
        let delivered = if serves {
            self.deliver(step, id, sequence, QueuedMessage { call: reply.then(call), payload, trace })
        } else {
            Err(CallError::NotFound(id.clone()))
        };
        if let Some(error) = delivered.err().filter(|_| reply) {
            self.route_reply(step, &call(), Err(error));
        }
    }

    pub(crate) fn call_answered(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        number: u64,
        reply: Result<Bytes, CallError>,
    ) {
        let Some(call) = self.calls.get(number).filter(|call| call.asks(from)) else { return };
        // `NotFound` means that the call was not handled, so it may go to the next copy. It needs a new number: the
        // child may move back to a node that has seen the old number.
        if matches!(reply, Err(CallError::NotFound(_))) && call.pid.is_none() {
            if let Some(number) = self.calls.renumber(number) {
                self.dispatch(step, number);
            }
            return;
        }
        if let Some(call) = self.calls.remove(number) {
            Self::answer_call(step, &call, reply);
        }
    }

    pub(crate) fn child_replied(
        &mut self,
        step: &mut Step<'_>,
        sequence: u64,
        call: CallKey,
        reply: Result<Bytes, SmolStr>,
    ) {
        if !self.calls.answered(sequence, &call) {
            return;
        }
        let Some(id) = self.supervisor.get(sequence).map(|local| local.key.id.clone()) else { return };
        let reply = match reply {
            Ok(bytes) if bytes.len() > limits::PAYLOAD => {
                let (len, limit) = (bytes.len(), limits::PAYLOAD);
                let why = format_smolstr!("it was handled, but the reply has {len} bytes, and the limit is {limit}");
                Err(CallError::Failed(id, why))
            }
            Ok(bytes) => Ok(bytes),
            Err(reason) => Err(CallError::Failed(id, crate::hub::bounded(reason))),
        };
        self.route_reply(step, &call, reply);
    }

    /// Fails a call with `Overloaded`, because the instance has no room for it.
    pub(crate) fn child_refused(&mut self, step: &mut Step<'_>, sequence: u64, call: &CallKey) {
        if self.calls.answered(sequence, call)
            && let Some(id) = self.supervisor.get(sequence).map(|local| local.key.id.clone())
        {
            self.route_reply(step, call, Err(CallError::Overloaded(id)));
        }
    }

    /// Returns or forwards the messages that an instance has left in its mailbox.
    pub(crate) fn child_left_messages(&mut self, step: &mut Step<'_>, sequence: u64, queued: Vec<QueuedMessage>) {
        let Some(key) = self.supervisor.get(sequence).map(|local| local.key.clone()) else { return };
        for message in queued {
            if message.call.as_ref().is_none_or(|call| self.calls.answered(sequence, call)) {
                self.bounce(step, &key, sequence, message);
            }
        }
    }

    /// Fails the calls that an ended instance left unanswered. It may or may not have handled them.
    pub(crate) fn answer_orphans(&mut self, step: &mut Step<'_>, sequence: u64, key: &Key) {
        while let Some(call) = self.calls.orphan(sequence) {
            self.route_reply(step, &call, Err(CallError::Gone(key.id.clone())));
        }
    }

    pub(super) fn route_reply(&mut self, step: &mut Step<'_>, call: &CallKey, reply: Result<Bytes, CallError>) {
        if self.is_me(&call.caller.node) {
            if let Some(open) = self.calls.remove(call.number) {
                Self::answer_call(step, &open, reply);
            }
            return;
        }
        self.callers.replied(step.now, call, &reply);
        if self.peers.get(&call.caller.node).is_some_and(|peer| peer.member == call.caller) {
            self.send(step, &call.caller, HubMessage::CallReply { number: call.number, reply });
        }
    }

    fn is_me(&self, node: &NodeId) -> bool {
        *node == self.me.node
    }

    pub(crate) fn expire_call(&mut self, step: &mut Step<'_>, number: u64) {
        self.fail_call(step, number, CallError::Timeout);
    }

    pub(super) fn fail_call(&mut self, step: &mut Step<'_>, number: u64, error: fn(ChildId) -> CallError) {
        if let Some(call) = self.calls.remove(number) {
            Self::answer_call(step, &call, Err(error(call.key.id.clone())));
        }
    }

    pub(crate) fn answer_call(step: &mut Step<'_>, call: &Call, reply: Result<Bytes, CallError>) {
        let reply = if call.reply { Reply::Call(reply) } else { Reply::Cast(reply.map(|_| ())) };
        if let Some(caller) = call.caller {
            step.reply(caller, reply);
        }
    }
}
