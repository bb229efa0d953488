//! Sends a refused message again: after a new start of its idle child, or where the message could not wait in turn,
//! as at a full backlog.
//!
//! Only a message that was certainly not handled is sent again.

use bytes::Bytes;
use process_hub_core::__private::host::resend::Attempts;
use process_hub_core::Time;
use process_hub_core::driver::SendOptions;
use process_hub_core::request::{CallError as Refusal, Target};
use process_hub_core::spec::ChildSpec;

use crate::handle::credit::Order;
use crate::instance::direct::Ticket;
use crate::{CallError, Child, GetOrStartError, Hub};

/// The refusals after which a handle sends a message again.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResendPolicy {
    pub(super) waits_for_room: bool,
    /// The spec from which a missing child starts again.
    pub(super) spec: Option<ChildSpec>,
}

/// An encoded message on its way. The timeout of its options covers all attempts.
pub(super) struct PendingSend<'a> {
    pub(super) to: Target,
    pub(super) payload: Bytes,
    pub(super) options: SendOptions,
    pub(super) order: Order<'a>,
}

impl PendingSend<'_> {
    /// Returns the reply to a call. At the deadline, returns the last refusal.
    pub(super) async fn run(&self, hub: &Hub, mut ticket: Option<Ticket>) -> Result<Bytes, CallError> {
        let runtime = hub.runtime();
        let deadline = runtime.now() + self.options.timeout;
        let mut attempts = Attempts::default();
        loop {
            let began = runtime.now();
            let mut options = self.options.clone();
            options.timeout = deadline.since(began);
            let sent = hub
                .attempt(self.to.clone(), self.payload.clone(), options, ticket.take(), self.order)
                .await?;
            attempts.note_duration(runtime.now().since(began));

            let may_repeat = self.options.waits_for_room && matches!(sent, Err(Refusal::Overloaded(_)));
            if !(may_repeat && pause(hub, &mut attempts, deadline).await) {
                return Ok(sent?);
            }
        }
    }

    /// Like [`PendingSend::run`], but starts a missing child from `spec`, if there is one.
    pub(super) async fn run_restarting<C: Child>(
        mut self,
        hub: &Hub,
        mut ticket: Option<Ticket>,
        spec: Option<&ChildSpec>,
    ) -> Result<Bytes, CallError> {
        let (Some(spec), Target::Child(_)) = (spec, &self.to) else { return self.run(hub, ticket).await };

        let runtime = hub.runtime();
        let deadline = runtime.now() + self.options.timeout;
        let mut attempts = Attempts::default();
        loop {
            let began = runtime.now();
            self.options.timeout = deadline.since(began);
            let sent = self.run(hub, ticket.take()).await;
            attempts.note_duration(runtime.now().since(began));

            let is_missing = matches!(sent, Err(CallError::Refused(Refusal::NotFound(_))));
            let may_repeat = is_missing && Box::pin(restart::<C>(hub, spec, deadline)).await?;
            if !(may_repeat && pause(hub, &mut attempts, deadline).await) {
                return sent;
            }
        }
    }
}

/// Waits until the next attempt is due. Returns false if there is no time for one.
async fn pause(hub: &Hub, attempts: &mut Attempts, deadline: Time) -> bool {
    let runtime = hub.runtime();
    let Some(pause) = attempts.next_pause(runtime.now(), deadline) else { return false };
    if !pause.is_zero() {
        runtime.sleep_until(runtime.now() + pause).await;
    }
    true
}

/// Starts a child that an attempt has not found. Returns whether the child runs.
pub(super) async fn restart<C: Child>(hub: &Hub, spec: &ChildSpec, deadline: Time) -> Result<bool, CallError> {
    let timeout = deadline.since(hub.runtime().now());
    has_restarted(hub.get_or_start_spec::<C>(spec.clone(), timeout).await)
}

/// The outcome of such a start, for the sender of a message.
pub(super) fn has_restarted<T>(started: Result<T, GetOrStartError>) -> Result<bool, CallError> {
    match started {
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
