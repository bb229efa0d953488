//! Puts messages into the mailboxes of local instances, and tracks each call until its instance answers or returns it.

use alloc::vec::Vec;

use bytes::Bytes;
use smol_str::{SmolStr, format_smolstr};

use super::Calls;
use crate::config::limits;
use crate::driver::{CallKey, Effect, Queued};
use crate::id::{Boot, ChildId, Member, NodeId, Pid};
use crate::membership::peers::Topology;
use crate::registry::Key;
use crate::request::CallError;
use crate::site::supervision::Supervisor;
use crate::step::{Step, truncate_error};
use crate::time::Time;

impl Calls {
    /// Puts a message into the mailbox of a local instance.
    pub(super) fn put_in_mailbox(&mut self, step: &mut Step<'_>, id: &ChildId, sequence: u64, message: Queued) {
        let Queued { call, payload, trace, deadline } = message;
        self.idle_probes.cancel(sequence);
        if let Some(call) = &call {
            self.delivered.insert((sequence, call.clone()), deadline);
        }

        if sabotaged!(self.defect, DeliverTwice) {
            let hub = step.hub.clone();
            step.fx.push(Effect::Deliver {
                hub,
                id: id.clone(),
                sequence,
                call: call.clone(),
                payload: payload.clone(),
            });
        }

        // A trace belongs to the effect after it.
        if let Some(trace) = trace {
            step.fx.push(Effect::Trace(trace));
        }

        // The driver's `Children::deliver` fills the mailbox, and `LiveInstance::serve` empties it.
        step.fx
            .push(Effect::Deliver { hub: step.hub.clone(), id: id.clone(), sequence, call, payload });
    }

    /// Records that an instance has answered or returned a call. Returns false if the instance did not have the call.
    pub(super) fn remove_delivered(&mut self, sequence: u64, call: &CallKey) -> bool {
        self.delivered.remove(&(sequence, call.clone())).is_some()
    }

    /// When the caller of a call that an instance has gives up.
    pub(crate) fn deadline_of(&self, sequence: u64, call: &CallKey) -> Option<Time> {
        *self.delivered.get(&(sequence, call.clone()))?
    }

    /// The calls that an instance has not answered.
    pub(crate) fn delivered_to(&self, sequence: u64) -> impl Iterator<Item = &CallKey> {
        let first = (sequence, lowest_call());
        self.delivered
            .range(first..)
            .take_while(move |((of, _), _)| *of == sequence)
            .map(|((_, call), _)| call)
    }

    pub(crate) fn is_delivered(&self, sequence: u64, call: &CallKey) -> bool {
        self.delivered.contains_key(&(sequence, call.clone()))
    }

    /// One unanswered call of each instance that has any, with the instance's sequence number.
    pub(crate) fn one_call_per_instance(&self) -> impl Iterator<Item = &(u64, CallKey)> {
        core::iter::successors(self.delivered.keys().next(), |(sequence, _)| {
            let mut later = self.delivered.range((sequence.checked_add(1)?, lowest_call())..);
            later.next().map(|(call, _)| call)
        })
    }

    /// Passes an instance's reply to the caller.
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
                let len = bytes.len();
                let limit = limits::PAYLOAD;
                let why = format_smolstr!("it was handled, but the reply has {len} bytes, and the limit is {limit}");
                Err(CallError::Failed(id, why))
            }
            Ok(bytes) => Ok(bytes),
            Err(reason) => Err(CallError::Failed(id, truncate_error(reason))),
        };
        self.reply(step, topology, call, reply);
    }

    /// Fails a call that the instance will not answer.
    pub(crate) fn child_refused(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        supervisor: &Supervisor,
        sequence: u64,
        call: &CallKey,
        error: fn(ChildId) -> CallError,
    ) {
        if let Some(id) = self.take_answered_call(supervisor, sequence, call) {
            self.reply(step, topology, call, Err(error(id)));
        }
    }

    /// Takes a call back from an instance, and returns its child's id. `None` if the instance did not have the call.
    fn take_answered_call(&mut self, supervisor: &Supervisor, sequence: u64, call: &CallKey) -> Option<ChildId> {
        if sequence == Pid::SERVICES {
            return self.service_calls.remove(call);
        }
        if !self.remove_delivered(sequence, call) {
            return None;
        }
        supervisor.get(sequence).map(|local| local.key.id.clone())
    }

    /// Fails the calls that an ended instance left unanswered. It may or may not have handled them.
    pub(crate) fn child_ended(&mut self, step: &mut Step<'_>, topology: &Topology, sequence: u64, key: &Key) {
        let unanswered: Vec<CallKey> = self.delivered_to(sequence).cloned().collect();
        for call in unanswered {
            self.remove_delivered(sequence, &call);
            self.reply(step, topology, &call, Err(CallError::Gone(key.id.clone())));
        }
    }
}

/// The smallest possible key, as the lower bound of a range.
fn lowest_call() -> CallKey {
    #[expect(clippy::expect_used, reason = "a constant that passes the check")]
    let node = NodeId::new(" ").expect("a valid name");
    CallKey { caller: Member { node, boot: Boot(0) }, number: 0 }
}
