//! Refuses the messages that must not reach the core: offers without room, and calls that would wait for themselves.

use process_hub_core::Node;
use process_hub_core::driver::Request;
use process_hub_core::request::CallError as Refusal;

use super::Children;
use crate::error::CallError;
use crate::instance::current::CurrentInstance;

impl Children {
    /// Checks a call, or a cast that is offered. `sender` is the instance whose callback awaits the answer.
    pub(crate) fn refusal(
        &mut self,
        node: &Node,
        request: &Request,
        sender: Option<CurrentInstance>,
    ) -> Option<CallError> {
        let (hub, to, is_call) = match request {
            Request::Call { hub, to, .. } | Request::TracedCall { hub, to, .. } => (hub, to, true),
            Request::Cast { hub, to, .. } | Request::TracedCast { hub, to, .. } => (hub, to, false),
            _ => return None,
        };
        let (core, local) = (node.hub(hub).filter(|core| !core.is_locked())?, self.hubs.get_mut(hub)?);
        let Some(sequence) = core.local_receiver(to).filter(|sequence| local.instances.contains_key(sequence)) else {
            return (!is_call).then(|| Refusal::NotFound(to.id().clone()).into());
        };
        if !is_call {
            // No other sender may take the room between this check and the delivery, which opens the route again.
            local.close_route(sequence);
        }
        let instance = local.instances.get(&sequence)?;
        let usual_capacity = local.hub.shared().node.mailbox_capacity;
        if sender == Some(CurrentInstance::of(&instance.mailbox)) {
            let (queued, capacity) = instance.mailbox.usage(usual_capacity);
            return (is_call || queued >= capacity).then(|| CallError::SelfCall(to.id().clone()));
        }
        let has_room = || {
            instance.has_started
                && instance.frozen_attempt.is_none()
                && instance.mailbox.has_room_for_offer(usual_capacity)
        };
        (!is_call && !has_room()).then(|| Refusal::Overloaded(to.id().clone()).into())
    }
}
