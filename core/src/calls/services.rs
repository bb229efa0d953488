//! Calls to a node's services (see [`Pid::services`]). They touch no child, so they need no quorum. They share the
//! limits of other calls, and their recovery from lost messages.

use super::send::message;
use super::{Call, Calls, Destination};
use crate::config::limits;
use crate::driver::{CallKey, Effect, QueuedMessage, Trace};
use crate::id::{ChildId, NodeId, Pid};
use crate::peers::Topology;
use crate::request::CallError;
use crate::step::Step;

/// The first protocol version with services.
const SERVICES_PROTOCOL: u16 = 5;

impl Call {
    /// The node whose service is called; `None` for a message to a child.
    pub(super) fn node(&self) -> Option<&NodeId> {
        self.pid.as_ref().filter(|pid| pid.sequence == Pid::SERVICES && self.expects_reply).map(|pid| &pid.node)
    }
}

impl Calls {
    pub(super) fn call_node(&mut self, step: &mut Step<'_>, topology: &Topology, node: &NodeId, number: u64) {
        let Some(call) = self.open.get_mut(&number) else { return };
        let (id, payload, trace) = (call.key.id.clone(), call.payload.clone(), call.trace.clone());
        if *node == topology.me.node {
            let call = Some(CallKey { caller: topology.me.clone(), number });
            return self.deliver_to_service(step, topology, id, QueuedMessage { call, payload, trace });
        }
        let to = match topology.peers.get(node).filter(|_| topology.protocol_with(node) >= SERVICES_PROTOCOL) {
            None => return self.fail(step, number, CallError::NotFound),
            Some(peer) if peer.channel.is_congested() => return self.fail(step, number, CallError::Overloaded),
            Some(peer) => &peer.member,
        };
        call.record_sent(Destination { to: to.clone(), sequence: Pid::SERVICES, token: 0 }, true);
        step.send(to, message(number, id, Pid::SERVICES, true, payload, trace.as_ref().and_then(Trace::context)));
        self.plan_inquiry(step.now);
    }

    /// Hands a call to this node's service `id`. A service takes no casts.
    pub(super) fn deliver_to_service(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        id: ChildId,
        message: QueuedMessage,
    ) {
        let QueuedMessage { call: Some(call), payload, trace } = message else { return };
        if self.service_calls.len() >= limits::OPEN_REQUESTS {
            return self.reply(step, topology, &call, Err(CallError::Overloaded(id)));
        }
        self.service_calls.insert(call.clone(), id.clone());
        if let Some(trace) = trace {
            step.fx.push(Effect::Trace(trace));
        }
        step.fx.push(Effect::Deliver { hub: step.hub.clone(), id, sequence: Pid::SERVICES, call: Some(call), payload });
    }
}
