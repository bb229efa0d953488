//! The caller's side of a call: chooses a copy of the child, waits for one if none serves, and answers the caller.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::{Call, Calls, Destination, Routes};
use crate::config::limits;
use crate::driver::{CallKey, QueuedMessage, Request, SendOptions, Trace, TraceContext};
use crate::id::{Kind, Member, Pid, RequestId};
use crate::protocol::{CallRef, CallTerms, Form, HubMessage, Phase, RowState, Wait, WireTrace};
use crate::registry::{Key, ME, Record, Registry, Row};
use crate::request::{CallError, Target};
use crate::requests::Caller;
use crate::spec::{ChildSpec, Role};
use crate::step::Step;

/// The most time that a message which waits for room reserves for its way there and for the refusal's way back.
const MAX_TRAVEL_MARGIN: Duration = Duration::from_millis(500);

impl Calls {
    /// Accepts a local caller's call or cast. Ignores any other request.
    pub(crate) fn request(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, id: RequestId, request: Request) {
        let traced = |options, trace| SendOptions { trace: Some(trace), ..options };
        let (to, payload, options) = match request {
            Request::Send { to, payload, options, .. } => (to, payload, options),
            Request::Call { to, payload, timeout, .. } => (to, payload, SendOptions::call(timeout)),
            Request::Cast { to, payload, .. } => (to, payload, SendOptions::cast()),
            Request::TracedCall { to, payload, timeout, trace, .. } => {
                (to, payload, traced(SendOptions::call(timeout), trace))
            }
            Request::TracedCast { to, payload, trace, .. } => (to, payload, traced(SendOptions::cast(), trace)),
            _ => return,
        };
        let (child, pid) = match to {
            Target::Child(child) => (child, None),
            Target::Pid(child, pid) => (child, Some(pid)),
        };
        let (reply, len) = (options.is_call, payload.len());
        let call = Call::new(Some(Caller::Driver(id)), Key::new(&child), pid, payload, options, step.now);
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
        let call = Call::to_member(Some(Caller::GetOrStart(getter)), Key::new(&spec.id), to, step.now, timeout);
        let number = self.insert(Box::new(call));
        step.send(to, HubMessage::StartOnce { number, spec, timeout });
        self.plan_inquiry(step.now);
    }

    /// Sends a message to a serving copy, or queues it until there is one.
    fn dispatch(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, number: u64) {
        let Some(call) = self.open.get(&number) else { return };
        let (topology, registry) = (routes.site, &routes.site.registry);
        if let Some(node) = call.node().cloned() {
            return self.call_node(step, topology, &node, number);
        }
        let (key, is_by_name) = (call.key.clone(), call.pid.is_none());
        let record = registry.record(&key);
        let Some((record, row)) = record.and_then(|record| Some((record, call.next_copy(record, registry)?))) else {
            // A joining node does not yet know which children are declared, so it assumes that this child may be.
            let winner = record.and_then(Record::winner);
            if is_by_name && winner.map_or(topology.phase == Phase::Joining, |start| call.accepts(&start.spec.kind)) {
                return self.enqueue(step, key, number);
            }
            return self.fail(step, number, CallError::NotFound);
        };
        let to = &registry.host(row.host).member;
        let is_congested =
            row.host != ME && topology.peers.get(&to.node).is_some_and(|peer| peer.channel.is_congested());
        let awaits_link = is_congested && call.may_wait() || call.is_delayed && self.parcels.is_burst_full(&to.node);
        if is_by_name {
            self.await_own_casts(step, routes, &key, to);
            if awaits_link && !self.awaits_flush(&key) {
                // The reply shows that the link has carried all earlier messages.
                self.await_flush(step, routes, &key, to);
            }
        }
        if row.host == ME {
            if record.rows().len() > 1 {
                self.await_predecessor(step, routes, &key);
            }
        } else if is_by_name && self.backlogs.get(&key).is_some_and(|backlog| backlog.holds_back_senders()) {
            self.backlogs.edit(&key, |backlog| backlog.has_held_senders = true);
            return self.enqueue(step, key, number);
        } else if is_congested {
            // Fail at once, since the congested link would drop the message.
            return self.fail(step, number, CallError::Overloaded);
        }
        self.send_to_copy(step, routes, number, key, record, row);
    }

    fn send_to_copy(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        number: u64,
        key: Key,
        record: &Record,
        row: &Row,
    ) {
        let Some(call) = self.open.get_mut(&number) else { return };
        let (to, sequence, terms) = (&routes.site.registry.host(row.host).member, row.sequence, call.terms(step));
        let stays_open = call.options.is_call || call.options.waits_for_room;
        call.record_sent(Destination { to: to.clone(), sequence, token: row.token }, row.host != ME);
        if row.host == ME {
            let caller = terms.is_answered().then(|| CallKey { caller: to.clone(), number });
            let message = QueuedMessage::new(caller, call.payload.clone(), call.options.trace.clone());
            match self.deliver(step, routes, &key, sequence, message, terms) {
                Ok(()) => {}
                Err(CallError::NotFound(_)) => return self.dispatch(step, routes, number),
                Err(error) => return self.answer(step, number, Err(error)),
            }
        } else {
            // The receiver may pass a cast on to a later start of the name, and a row can overtake its start.
            let kind = call.options.kind.as_ref().filter(|_| !terms.is_answered() || kind_of(record, row).is_none());
            let (id, payload, trace) = (&key.id, &call.payload, wire_trace(call.options.trace.as_ref()));
            let message = CallRef { number, id, sequence, terms, kind, trace: trace.as_ref(), payload };
            step.send(to, message.into_message(routes.site.protocol_with(&to.node)));
            if call.is_delayed {
                self.parcels.note_delayed(&to.node, number, payload);
            }
            if stays_open {
                self.plan_inquiry(step.now);
            } else if terms.form == Form::Cast {
                self.parcels.note_cast(step.now, key, to);
            }
        }
        if !stays_open {
            self.answer(step, number, Ok(Bytes::new()));
        }
    }

    /// Dispatches a message that no instance has handled. It gets a new number, since a node that has seen the old one
    /// would drop it as a duplicate.
    pub(super) fn dispatch_again(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, number: u64) {
        let Some(mut call) = self.remove(number) else { return };
        (call.is_remote, call.is_delayed) = (false, true);
        let number = self.insert(call);
        self.dispatch(step, routes, number);
    }

    pub(super) fn reply_arrived(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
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
        if waiting.len() >= limits::WAITING_MESSAGES && !self.open.get(&number).is_some_and(|call| call.may_wait()) {
            return self.fail(step, number, CallError::Overloaded);
        }
        waiting.insert(number);
    }

    /// Takes all messages that wait for a child, oldest first.
    fn take_waiting(&mut self, key: &Key) -> BTreeSet<u64> {
        self.waiting_for_copy.remove(key).unwrap_or_default()
    }

    /// Dispatches a child's queued messages in order, now that a copy is up.
    pub(crate) fn retry_waiting(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key) {
        // A driver may send to a local instance without the core, so the next dispatch would come too late for this.
        if self.parcels.has_cast_to(key)
            && routes.site.registry.own_row(key).is_some_and(|row| serves(row, &routes.site.registry))
        {
            self.await_own_casts(step, routes, key, &routes.site.me);
        }
        if sabotaged!(self.defect, KeepWaiting) {
            return;
        }
        let mut waiting = self.take_waiting(key);
        while let Some(number) = waiting.pop_first() {
            let renumbered = self.next_number + 1;
            self.dispatch_again(step, routes, number);
            // The later messages would be held back too. This one takes its place in front of them again.
            if self.backlogs.get(key).is_some_and(|backlog| backlog.has_held_senders)
                && self.waiting_for_copy.get(key).is_some_and(|held| held.contains(&renumbered))
                && let Some(call) = self.remove(renumbered)
            {
                self.deadlines.insert((call.deadline, number));
                self.open.insert(number, call);
                waiting.extend(self.take_waiting(key).into_iter().chain([number]));
                self.waiting_for_copy.insert(key.clone(), waiting);
                return;
            }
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

pub(super) fn wire_trace(trace: Option<&Trace>) -> Option<Arc<WireTrace>> {
    trace.and_then(Trace::context).map(TraceContext::to_wire)
}

/// The terms for a message whose sender waits for room, with this much time left.
pub(super) fn wait_for_room(left: Duration) -> Wait {
    Wait::ForRoom(left - (left / 8).min(MAX_TRAVEL_MARGIN))
}

/// The kind of the instance in `row`; `None` if this node lacks its start.
pub(super) fn kind_of<'a>(record: &'a Record, row: &Row) -> Option<&'a Kind> {
    record.starts().iter().find(|start| start.dot == row.dot()).map(|start| &start.spec.kind)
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
    /// Whether the message was admitted before, or waits for room. Only the limit on open requests bounds those.
    pub(super) fn may_wait(&self) -> bool {
        self.is_delayed || self.options.waits_for_room
    }

    fn accepts(&self, kind: &Kind) -> bool {
        self.options.kind.as_ref().is_none_or(|expected| expected == kind)
    }

    pub(super) fn terms(&self, step: &Step<'_>) -> CallTerms {
        let cast = if self.pid.is_some() { Form::PinnedCast } else { Form::Cast };
        let wait = match (self.options.waits_for_room, self.is_delayed) {
            (true, _) => wait_for_room(self.deadline.since(step.now)),
            (false, true) => Wait::InBacklog,
            (false, false) => Wait::Never,
        };
        CallTerms { form: if self.options.is_call { Form::Call } else { cast }, wait }
    }

    fn next_copy<'a>(&self, record: &'a Record, registry: &Registry) -> Option<&'a Row> {
        let fits =
            |row: &&Row| self.may_go_to(row, registry) && kind_of(record, row).is_none_or(|kind| self.accepts(kind));
        record.rows().iter().filter(fits).min_by_key(|row| (row.role, row.host != ME))
    }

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
