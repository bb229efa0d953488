//! Finds the waits of a callback that need the callback's own end: messages to its own instance, and operations that
//! [await](Awaited) that instance. `docs/reference/rare-children.md` lists all waits.

use process_hub_core::__private::HubExt;
use process_hub_core::Node;
use process_hub_core::config::Redundancy;
use process_hub_core::driver::Request;
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::request::Target;

use super::{Children, HubInstances};
use crate::event_loop::Driver;
use crate::instance::current::CurrentInstance;
use crate::instance::mailbox::Envelope;
use crate::shared::Awaited;
use crate::shared::error::{CallError, SelfWait};

impl Driver {
    /// The error for a callback that holds up what it awaits. The log has it too, once for each kind, because some
    /// waits cannot return an error.
    pub(in crate::event_loop) fn check_wait(&mut self, waiter: CurrentInstance, awaited: &Awaited) -> Option<SelfWait> {
        let (hub, sequence) = self.children.find_awaited(&self.node, waiter, awaited)?;
        let id = self.node.hub(&hub)?.local_child(sequence)?.clone();
        let kind_index = self.children.instance(&hub, sequence)?.kind_index;
        let shared = self.children.hub(&hub)?.shared();
        let (kind, _) = shared.kinds.at(kind_index)?;

        let error = SelfWait { id };
        if shared.is_first_warning("self_wait", kind.as_str()) {
            crate::log::warn!(%hub, id = %error.id, "{error}");
        }
        Some(error)
    }
}

impl Children {
    /// The hub and the sequence number of `waiter`, if it is one of the awaited instances.
    fn find_awaited(&self, node: &Node, waiter: CurrentInstance, awaited: &Awaited) -> Option<(HubId, u64)> {
        let among = |hub: &HubId, sequences: &mut dyn Iterator<Item = u64>| {
            let instances = &self.hubs.get(hub)?.instances;
            let is_waiter = |at: &u64| instances.get(at).is_some_and(|it| CurrentInstance::of(&it.mailbox) == waiter);
            sequences.filter(is_waiter).last().map(|sequence| (hub.clone(), sequence))
        };
        let among_children = |hub: &HubId, ids: &[ChildId]| {
            let core = node.hub(hub)?;
            among(hub, &mut ids.iter().filter_map(|id| core.local_instance(id)))
        };
        let in_hub = |hub: &HubId| among(hub, &mut self.hubs.get(hub)?.instances.keys().copied());

        match awaited {
            Awaited::Children(hub, ids) => among_children(hub, ids),
            Awaited::Move(hub, id) => {
                let (hub, sequence) = among_children(hub, std::slice::from_ref(id))?;
                // No move begins before the instance has started.
                let is_starting = !self.hubs.get(&hub)?.instances.get(&sequence)?.has_started;
                (is_starting || node.hub(&hub)?.move_awaits_callback(id)).then_some((hub, sequence))
            }
            Awaited::Instance(hub, pid) if pid.member() == *self.hub(hub)?.member() => {
                among(hub, &mut std::iter::once(pid.sequence))
            }
            Awaited::Instance(..) => None,
            Awaited::Hub(hub) => in_hub(hub),
            Awaited::Node => self.hubs.keys().find_map(in_hub),
        }
    }

    /// Whether a local instance of this child has yet to serve, or stops. Its calls to its own name must then pass the
    /// driver.
    pub(crate) fn has_changing_instance(&self, node: &Node, hub: &HubId, id: &ChildId) -> bool {
        let sequence = node.hub(hub).and_then(|core| core.local_instance(id));
        let instance = sequence.and_then(|sequence| self.hubs.get(hub)?.instances.get(&sequence));
        instance.is_some_and(|instance| !instance.has_served() || instance.stop_deadlines.is_some())
    }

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
            // A successor serves only after `accept_handover`, and in a cold move only after its predecessor's `stop`.
            let view = &local.hub.shared().view;
            // Once a successor has run `begin_serving`, its predecessor resumes only after that successor's `stop`.
            let holds_up_predecessor = instance.stop_deadlines.is_none() || instance.has_begun;
            let is_adopting = instance.is_standby && instance.has_started && holds_up_predecessor;
            let is_single = core.config().redundancy == Redundancy::Singularity && view.declared(to.id()).is_some();
            let serving = view.pid(to.id());
            let awaits_successor = match to {
                Target::Child(_) => is_adopting || serving.is_none(),
                Target::Pid(_, pid) => is_adopting && serving.as_ref() == Some(pid),
            };
            if is_receiver || is_single && awaits_successor {
                return Some(Err(refusal));
            }

            // If the serving instance ends first, a call by name would go on to wait for the next one. That is the
            // sender of a call from `start`, and waits for the sender of a call from `stop`.
            if let (Target::Child(id), Some(other)) = (&*to, serving)
                && is_single
                && (!instance.has_started || instance.stop_deadlines.is_some())
            {
                *to = Target::Pid(id.clone(), other);
            }
            return None;
        }

        let capacity = local.hub.shared().node.mailbox_capacity;
        let is_early = !instance.has_served();
        instance.mailbox.own_casts.note_sent(instance.mailbox.len());
        if is_early {
            instance.mailbox.own_casts.note_sent_by_start();
        }

        // A call from `stop` goes to a successor that serves, and would overtake a cast that waited here.
        let has_successor = || local.hub.shared().view.pid(to.id()).is_some() && instance.mailbox.len() == 0;
        let must_wait = match &*to {
            Target::Child(_) => is_early || instance.stop_deadlines.is_some() && !has_successor(),
            Target::Pid(_, pid) => is_early && pid.sequence == sequence && pid.member() == *local.hub.member(),
        };
        if must_wait {
            // The core would wait for a serving instance, and so for the end of the sender's callback.
            let envelope = Envelope {
                window: None,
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

        // Only the sender itself could make room, so the cast does not wait.
        let must_fit = is_receiver && std::mem::take(&mut options.waits_for_room);
        (must_fit && !self.hubs.get_mut(hub)?.reserve_place(sequence, capacity)).then_some(Err(refusal))
    }
}

impl HubInstances {
    /// Whether the instance's mailbox is certain to take the next message that the core delivers.
    fn reserve_place(&mut self, sequence: u64, capacity: usize) -> bool {
        // Otherwise another thread could take the place. The delivery opens the route again.
        self.close_route(sequence);

        let Some(instance) = self.instances.get(&sequence) else { return false };
        let usage = instance.mailbox.usage(capacity);
        let is_reserved = self.room_waits.get(&sequence).is_some_and(|wait| wait.reserves_rest(usage));
        usage.queued < usage.capacity && !is_reserved
    }
}
