//! Calls to a node's services (see [`Pid::services`]). They touch no child, so they need no quorum. They share the
//! limits of other calls, and their recovery from lost messages.

use super::Calls;
use super::call::Destination;
use crate::config::limits;
use crate::driver::{CallKey, Effect, Queued};
use crate::id::{ChildId, NodeId, Pid};
use crate::membership::peers::Topology;
use crate::request::CallError;
use crate::step::Step;

impl Calls {
    /// Sends an open call to a service of `node`, which may be this node.
    pub(super) fn call_node(&mut self, step: &mut Step<'_>, topology: &Topology, node: &NodeId, number: u64) {
        let Some(call) = self.open.get_mut(&number) else { return };

        if *node == topology.me.node {
            let id = call.key.id.clone();
            let caller = CallKey { caller: topology.me.clone(), number };
            let message = Queued::new(Some(caller), call.payload.clone(), call.options.trace.clone());
            return self.deliver_to_service(step, topology, id, message);
        }

        // A node that has sent no hello may not run the hub, and would never answer.
        let to = match topology.peers.get(node).filter(|peer| peer.has_sent_hello()) {
            None => return self.fail(step, number, CallError::NotFound),
            Some(peer) if peer.channel.is_congested() => return self.fail(step, number, CallError::Overloaded),
            Some(peer) => &peer.member,
        };
        call.record_sent_remotely(Destination::node(to, Pid::SERVICES));
        call.transmit(step, number, None);
        self.plan_inquiry(step.now);
    }

    /// Hands a call to this node's service `id`. A service takes no casts.
    pub(super) fn deliver_to_service(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        id: ChildId,
        message: Queued,
    ) {
        let Queued { call: Some(call), payload, trace, .. } = message else { return };
        if self.service_calls.len() >= limits::OPEN_REQUESTS {
            return self.reply(step, topology, &call, Err(CallError::Overloaded(id)));
        }
        self.service_calls.insert(call.clone(), id.clone());

        if let Some(trace) = trace {
            step.fx.push(Effect::Trace(trace));
        }
        step.fx
            .push(Effect::Deliver { hub: step.hub.clone(), id, sequence: Pid::SERVICES, call: Some(call), payload });
    }
}
