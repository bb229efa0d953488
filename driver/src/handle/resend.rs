//! Sends a refused message again: after a new start of its idle child, or where the message could not wait in turn,
//! as at a full backlog or at a node of protocol 7.
//!
//! Only a message that was certainly not handled is sent again. A plain cast has no answer that could show that, so
//! every cast here waits for room.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::limits;
use process_hub_core::driver::SendOptions;
use process_hub_core::host::resend::Attempts;
use process_hub_core::id::NodeId;
use process_hub_core::request::{CallError as Refusal, Target};
use process_hub_core::spec::ChildSpec;
use process_hub_core::wire::OFFERS_SINCE;
use process_hub_core::{NotReady, Time};

use crate::direct::Ticket;
use crate::handle::call::from_here;
use crate::layer::{self, Layer};
use crate::{CallError, Child, GetOrStartError, Hub, Responder, Runtime};

/// The service with which a node of protocol 7 puts a cast into another node's mailbox, or learns that it is full.
pub(crate) const OFFER_SERVICE: &str = "offer";

/// How long such a cast waits here. An offer does not say when its sender gives up.
const OFFER_WAIT: Duration = Duration::from_millis(250);

/// The refusals after which a handle sends a message again.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResendPolicy {
    pub(super) waits_for_room: bool,
    /// The spec from which a missing child starts again.
    pub(super) spec: Option<ChildSpec>,
}

/// An encoded message on its way.
pub(super) struct PendingSend<'a> {
    pub(super) resend: &'a ResendPolicy,
    pub(super) to: Target,
    pub(super) payload: Bytes,
    pub(super) is_call: bool,
    pub(super) deadline: Time,
}

impl PendingSend<'_> {
    /// Returns the reply to a call. At the deadline, returns the last refusal.
    pub(super) async fn run<C: Child>(self, hub: &Hub, mut ticket: Option<Ticket>) -> Result<Bytes, CallError> {
        let runtime = hub.runtime();
        let mut attempts = Attempts::default();
        loop {
            let began = runtime.now();
            let ticket = ticket.take();
            let to = self.to.clone();
            let payload = self.payload.clone();
            let timeout = self.deadline.since(began);
            let mut options = from_here(SendOptions::call(timeout), Some(C::KIND));
            options.is_call = self.is_call;
            options.waits_for_room = self.resend.waits_for_room || !self.is_call;

            let offer_to = if self.is_call { None } else { hub.node_for_offer(&to) };
            let sent = match offer_to {
                None => hub.send(to, payload, options, ticket).await,
                Some(node) => {
                    drop(ticket);
                    hub.expect_kind(to.id(), C::KIND)?;
                    hub.offer(&node, to, payload, options).await.map(|()| Bytes::new())
                }
            };
            attempts.note_duration(runtime.now().since(began));

            let may_repeat = match &sent {
                Err(CallError::Refused(Refusal::Overloaded(_))) => self.resend.waits_for_room || !self.is_call,
                Err(CallError::Refused(Refusal::NotFound(_))) => self.expects_child::<C>(hub).await?,
                _ => false,
            };

            if !may_repeat {
                return sent;
            }

            let Some(pause) = attempts.next_pause(runtime.now(), self.deadline) else { return sent };
            if !pause.is_zero() {
                runtime.sleep_until(runtime.now() + pause).await;
            }
        }
    }

    /// Whether another instance is to come, after an attempt has found none. Starts the child if the handle may.
    async fn expects_child<C: Child>(&self, hub: &Hub) -> Result<bool, CallError> {
        let Target::Child(id) = &self.to else { return Ok(false) };
        let Some(spec) = &self.resend.spec else {
            return Ok(hub.0.view.declared(id).is_some() || hub.readiness() == Err(NotReady::Joining));
        };

        let timeout = self.deadline.since(hub.runtime().now());
        match hub.get_or_start_spec::<C>(spec.clone(), timeout).await {
            Err(GetOrStartError::Locked(hub)) => Err(Refusal::Locked(hub).into()),
            Err(GetOrStartError::OtherKind { id, found, .. }) => Err(CallError::OtherKind { id, found }),
            Err(GetOrStartError::Failed { id, reason }) => Err(CallError::StartFailed { id, reason }),
            Err(GetOrStartError::SelfWait(self_wait)) => Err(CallError::SelfCall(self_wait.id)),
            Err(GetOrStartError::Timeout(id)) => {
                let reason = "it did not come up in time; try again, or ask `explain` why".to_owned();
                Err(CallError::StartFailed { id, reason })
            }
            started => Ok(started.is_ok()),
        }
    }
}

impl Hub {
    /// The receiver's node, if casts reach its mailboxes by offers.
    fn node_for_offer(&self, to: &Target) -> Option<NodeId> {
        let node = if let Target::Pid(_, pid) = to {
            pid.node.clone()
        } else {
            self.0.view.pid(to.id())?.node
        };
        let protocols = self.0.view.protocols();
        let me = &self.member().node;
        let takes_offers = protocols.get(&node).min(protocols.get(me)) == Some(&OFFERS_SINCE);
        (takes_offers && node != *me && !self.is_locked()).then_some(node)
    }

    async fn offer(&self, node: &NodeId, to: Target, payload: Bytes, options: SendOptions) -> Result<(), CallError> {
        let id = to.id().clone();
        let offer = layer::encode(&(&to, &payload), limits::FRAME)?;
        match Layer::of(self).call_node(node, OFFER_SERVICE, offer, options.timeout).await {
            Ok(answer) => Ok(layer::decode::<Result<(), Refusal>>(&answer)??),
            // An embedded node takes no offers, but the reply to a call confirms the message too.
            Err(CallError::Refused(Refusal::NotFound(_) | Refusal::Failed(..) | Refusal::TooLarge { .. })) => {
                self.send(to, payload, options, None).await.map(drop)
            }
            // These errors name the service.
            Err(CallError::Refused(Refusal::Overloaded(_))) => Err(Refusal::Overloaded(id).into()),
            Err(CallError::Refused(Refusal::Timeout(_))) => Err(Refusal::Timeout(id).into()),
            Err(CallError::Refused(Refusal::Gone(_))) => Err(Refusal::Gone(id).into()),
            Err(error) => Err(error),
        }
    }
}

/// The handler of [`OFFER_SERVICE`].
pub(crate) fn handle_offer(layer: Layer, offer: Bytes, responder: Responder<Bytes>) {
    let (to, payload): (Target, Bytes) = match layer::decode(&offer) {
        Ok(offer) => offer,
        Err(error) => return responder.fail(error),
    };
    let hub = layer.hub().clone();
    let id = to.id().clone();

    let mut options = from_here(SendOptions::cast(), None);
    options.waits_for_room = true;
    options.timeout = OFFER_WAIT;
    layer.spawn(async move {
        // Another node's answer might not come in time, and would leave the sender in doubt.
        let is_here =
            matches!(to, Target::Pid(..)) || hub.0.view.pid(&id).is_some_and(|pid| pid.node == hub.member().node);
        let sent = if is_here {
            hub.send(to, payload, options, None).await
        } else {
            Err(Refusal::NotFound(id.clone()).into())
        };

        let taken = sent.map(drop).map_err(|error| match error {
            // The sender's node is in order, and should look for the next instance.
            CallError::Refused(Refusal::Locked(_) | Refusal::UnknownHub(_)) => Refusal::NotFound(id),
            CallError::Refused(refusal) => refusal,
            _ => Refusal::Gone(id),
        });

        if let Ok(answer) = layer::encode(&taken, limits::PAYLOAD) {
            responder.send(answer);
        }
    });
}
