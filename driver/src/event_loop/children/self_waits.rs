//! Handles the messages that an instance's callback sends to that instance, and would otherwise wait for.

use process_hub_core::Node;
use process_hub_core::driver::Request;
use process_hub_core::request::Target;

use super::Children;
use crate::error::CallError;
use crate::instance::current::CurrentInstance;
use crate::instance::mailbox::{Envelope, Usage};

impl Children {
    /// Returns the outcome of a message that must not reach the core. `sender` awaits that outcome in a callback.
    pub(crate) fn intercept_self_send(
        &mut self,
        node: &Node,
        request: &mut Request,
        sender: CurrentInstance,
    ) -> Option<Result<(), CallError>> {
        let Request::Send { hub, to, payload, options } = request else { return None };
        let core = node.hub(hub).filter(|core| !core.is_locked())?;
        let local = self.hubs.get(hub)?;

        let sequence = core.local_instance(to.id())?;
        let instance = local
            .instances
            .get(&sequence)
            .filter(|it| sender == CurrentInstance::of(&it.mailbox))?;
        let kind = local.hub.shared().kinds.at(instance.kind_index)?.0;
        if options.kind.as_ref().is_some_and(|expected| expected != kind) {
            return None;
        }

        let is_receiver = core.local_receiver(to) == Some(sequence);
        let refusal = CallError::SelfCall(to.id().clone());
        if options.is_call {
            return is_receiver.then_some(Err(refusal));
        }

        let capacity = local.hub.shared().node.mailbox_capacity;
        let is_early = !instance.has_served();
        instance.mailbox.own_casts.note_sent(instance.mailbox.len());
        if is_early {
            instance.mailbox.own_casts.note_sent_by_start();
        }

        let must_wait = match to {
            Target::Child(_) => is_early || instance.stop_deadlines.is_some(),
            Target::Pid(_, pid) => is_early && pid.sequence == sequence && pid.member() == *local.hub.member(),
        };
        if must_wait {
            // The core would wait for a serving instance, and so for the end of the sender's callback.
            let envelope = Envelope {
                payload: payload.clone(),
                call: None,
                trace: options.trace.take(),
                shortcut: None,
            };

            return Some(
                instance
                    .mailbox
                    .push(envelope, capacity)
                    .map(|waker| self.wakeups.wake(waker))
                    .map_err(|_| refusal),
            );
        }

        // Only the sender itself could make room.
        let Usage { queued, capacity } = instance.mailbox.usage(capacity);
        (is_receiver && std::mem::take(&mut options.waits_for_room) && queued >= capacity).then_some(Err(refusal))
    }
}
