//! The child's side of a call: hands messages to local instances, and returns their replies.

use alloc::vec::Vec;

use bytes::Bytes;
use smol_str::{SmolStr, format_smolstr};

use super::send::kind_of;
use super::{Calls, Routes};
use crate::config::limits;
use crate::driver::{CallKey, DropCause, Effect, QueuedMessage, TraceContext};
use crate::id::{Boot, ChildId, Member, NodeId, Pid};
use crate::peers::Topology;
use crate::protocol::{CallRef, HubMessage, RowState};
use crate::registry::{Key, Record, Row};
use crate::request::CallError;
use crate::step::{Step, truncate_error};
use crate::supervision::Supervisor;

impl Calls {
    /// Records a start that another member has forwarded, which is owed a reply. Returns false if it is a duplicate.
    pub(crate) fn accept_forwarded_start(&mut self, call: &CallKey) -> bool {
        self.callers.record_if_new(&call.caller, call.number, true)
    }

    pub(super) fn call_arrived(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, from: &Member, call: CallRef<'_>) {
        let CallRef { id, sequence, terms, kind, .. } = call;
        if sequence == Pid::SERVICES {
            return self.deliver_to_service(step, routes.site, id.clone(), call.queued(from));
        }
        let key = &Key::new(id);
        let serves = |record: &&Record| {
            let fits = |row: &Row| kind.is_none() || kind == kind_of(record, row);
            record.own_row().is_some_and(|row| row.sequence == sequence && row.state == RowState::Running && fits(row))
        };
        let delivered = match routes.site.registry.record(key).filter(serves) {
            Some(record) => {
                if record.rows().len() > 1 {
                    self.await_predecessor(step, routes, key);
                }
                self.deliver(step, routes, key, sequence, call.queued(from), terms)
            }
            None => Err(CallError::NotFound(id.clone())),
        };
        let Err(error) = delivered else { return };
        let message = call.queued(from);
        match (&message.call, error) {
            (Some(call), error) => {
                self.note_pinned(&message, terms);
                self.reply(step, routes.site, call, Err(error));
            }
            (None, CallError::NotFound(_)) => self.keep_late_cast(step, routes, key, kind, message),
            (None, _) => self.count_dropped(step, id, DropCause::MailboxFull, 1),
        }
    }

    /// Puts a message into the mailbox of a local instance.
    pub(super) fn put_in_mailbox(&mut self, step: &mut Step<'_>, id: &ChildId, sequence: u64, message: QueuedMessage) {
        let QueuedMessage { call, payload, trace } = message;
        if let Some(call) = &call {
            self.delivered.insert((sequence, call.clone()));
        }
        if sabotaged!(self.defect, DeliverTwice) {
            let (hub, call, payload) = (step.hub.clone(), call.clone(), payload.clone());
            step.fx.push(Effect::Deliver { hub, id: id.clone(), sequence, call, payload });
        }
        if let Some(trace) = trace {
            step.fx.push(Effect::Trace(trace));
        }
        step.fx.push(Effect::Deliver { hub: step.hub.clone(), id: id.clone(), sequence, call, payload });
    }

    /// Records that an instance has answered or returned a call. Returns false if the instance did not have the call.
    pub(super) fn remove_delivered(&mut self, sequence: u64, call: &CallKey) -> bool {
        self.delivered.remove(&(sequence, call.clone()))
    }

    /// The calls that an instance has not answered.
    pub(crate) fn delivered_to(&self, sequence: u64) -> impl Iterator<Item = &CallKey> {
        let first = (sequence, CallKey { caller: lowest_member(), number: 0 });
        self.delivered.range(first..).take_while(move |(of, _)| *of == sequence).map(|(_, call)| call)
    }

    pub(crate) fn is_delivered(&self, sequence: u64, call: &CallKey) -> bool {
        self.delivered.contains(&(sequence, call.clone()))
    }

    /// One unanswered call of each instance that has any, with the instance's sequence number.
    pub(crate) fn one_call_per_instance(&self) -> impl Iterator<Item = &(u64, CallKey)> {
        core::iter::successors(self.delivered.first(), |(sequence, _)| {
            self.delivered.range((sequence.checked_add(1)?, CallKey { caller: lowest_member(), number: 0 })..).next()
        })
    }

    /// Returns an unhandled call to its caller's node, which sends the call to the child's next copy.
    pub(super) fn return_call(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, id: &ChildId, call: &CallKey) {
        let not_found = Err(CallError::NotFound(id.clone()));
        if call.caller.node == routes.site.me.node && !self.pinned_casts.contains(call) {
            // This node sent the call to itself. Answer under the identity that it had then (`call.caller`), since it
            // may have raised its boot meanwhile.
            self.reply_arrived(step, routes, &call.caller, call.number, not_found);
        } else {
            self.reply(step, routes.site, call, not_found);
        }
    }

    pub(crate) fn child_replied(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        supervisor: &Supervisor,
        sequence: u64,
        call: &CallKey,
        reply: Result<Bytes, SmolStr>,
    ) {
        let Some(id) = self.take_answered_call(supervisor, sequence, call) else { return };
        let reply = match reply {
            Ok(bytes) if bytes.len() > limits::PAYLOAD => {
                let (len, limit) = (bytes.len(), limits::PAYLOAD);
                let why = format_smolstr!("it was handled, but the reply has {len} bytes, and the limit is {limit}");
                Err(CallError::Failed(id, why))
            }
            Ok(bytes) => Ok(bytes),
            Err(reason) => Err(CallError::Failed(id, truncate_error(reason))),
        };
        self.reply(step, topology, call, reply);
    }

    /// Fails a call with `Overloaded`, because the instance has no room for it.
    pub(crate) fn child_refused(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        supervisor: &Supervisor,
        sequence: u64,
        call: &CallKey,
    ) {
        if let Some(id) = self.take_answered_call(supervisor, sequence, call) {
            self.reply(step, topology, call, Err(CallError::Overloaded(id)));
        }
    }

    /// Takes a call back from an instance, and returns its child's id. `None` if the instance did not have the call.
    fn take_answered_call(&mut self, supervisor: &Supervisor, sequence: u64, call: &CallKey) -> Option<ChildId> {
        if sequence == Pid::SERVICES {
            return self.service_calls.remove(call);
        }
        self.remove_delivered(sequence, call).then(|| supervisor.get(sequence))?.map(|local| local.key.id.clone())
    }

    /// Fails the calls that an ended instance left unanswered. It may or may not have handled them.
    pub(crate) fn child_ended(&mut self, step: &mut Step<'_>, topology: &Topology, sequence: u64, key: &Key) {
        for call in self.delivered_to(sequence).cloned().collect::<Vec<_>>() {
            self.remove_delivered(sequence, &call);
            self.reply(step, topology, &call, Err(CallError::Gone(key.id.clone())));
        }
    }

    /// Sends a reply to the node that the call came from, which may be this one.
    pub(crate) fn reply(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        call: &CallKey,
        reply: Result<Bytes, CallError>,
    ) {
        match (self.pinned_casts.remove(call), &reply) {
            (true, Err(CallError::NotFound(id))) => self.count_dropped(step, id, DropCause::Ended, 1),
            (true, Err(CallError::Overloaded(id))) => self.count_dropped(step, id, DropCause::MailboxFull, 1),
            _ => {}
        }
        if call.caller.node == topology.me.node {
            return self.answer(step, call.number, reply);
        }
        self.callers.store_reply(step.now, call, &reply);
        if topology.peers.of(&call.caller).is_some() {
            step.send(&call.caller, HubMessage::CallReply { number: call.number, reply });
        }
    }
}

impl CallRef<'_> {
    /// The message as a mailbox gets it.
    pub(super) fn queued(&self, from: &Member) -> QueuedMessage {
        let call = self.terms.is_answered().then(|| CallKey { caller: from.clone(), number: self.number });
        let trace = self.trace.cloned().and_then(TraceContext::from_wire).map(Into::into);
        QueuedMessage { call, payload: self.payload.clone(), trace }
    }
}

/// The smallest possible member, as the lower bound of a range.
fn lowest_member() -> Member {
    #[expect(clippy::expect_used, reason = "a constant that passes the check")]
    let node = NodeId::new(" ").expect("a valid name");
    Member { node, boot: Boot(0) }
}
