//! Casts on credit: their sender goes on at once, and a task sends the [owed](crate::instance::direct::owed) casts.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::limits;
use process_hub_core::driver::{DropCause, Queued, Reply, Request, SendOptions};
use process_hub_core::id::{ChildId, Kind};
use process_hub_core::request::{CallError as Refusal, Target};
use process_hub_core::spec::ChildSpec;

use crate::child::Child;
use crate::handle::resend::PendingSend;
use crate::instance::direct::owed::Accepted;
use crate::runtime::BoxFuture;
use crate::runtime::wait::unless;
use crate::shared::error::{CallError, Closed};
use crate::shared::{Hub, Report, ask};

/// An owed cast has no sender that could give up, so it waits as long as a kept one.
const TIMEOUT: Duration = limits::BACKLOG_TIME;

/// The pause after a refusal that says nothing about the child.
const PAUSE: Duration = Duration::from_millis(100);

/// A message's relation to the casts that this node owes its child.
#[derive(Clone, Copy)]
pub(super) enum Order<'a> {
    /// The message waits for them.
    BehindOwed,
    /// The cast joins them if the child has given credit, and waits for them otherwise.
    OnCredit(&'a CreditTerms<'a>),
    /// The cast is the oldest of them.
    Owed,
}

pub(super) struct CreditTerms<'a> {
    /// The spec from which a missing child starts again.
    spec: Option<&'a ChildSpec>,
    task: fn(Hub, ChildId, Kind) -> BoxFuture<()>,
}

impl<'a> CreditTerms<'a> {
    pub(super) fn of<C: Child>(spec: Option<&'a ChildSpec>) -> Self {
        Self { spec, task: |hub, id, kind| Box::pin(Debt { hub, id, kind }.pay::<C>()) }
    }
}

impl Hub {
    /// Returns false if the cast must await its confirmation.
    pub(super) fn cast_on_credit(
        &self,
        id: &ChildId,
        payload: &Bytes,
        options: &SendOptions,
        terms: &CreditTerms<'_>,
    ) -> bool {
        let Some(kind) = options
            .kind
            .as_ref()
            .filter(|kind| self.0.spend_credit(id, kind, payload.len()))
        else {
            return false;
        };

        let cast = Queued::new(None, payload.clone(), options.trace.clone());
        let accepted = self.0.owed.accept(id, cast, terms.spec, |cast| {
            if let Some(witness) = self.witness() {
                witness.label_owed(self.id(), id, &mut cast.trace);
            }
        });
        if accepted == Some(Accepted::AsFirst) {
            self.runtime().spawn((terms.task)(self.clone(), id.clone(), kind.clone()));
        }
        accepted.is_some()
    }

    /// Waits for `earlier` casts, and takes that time from the timeout in `options`. Returns false if it is over.
    pub(super) async fn await_owed(&self, earlier: BoxFuture<()>, options: &mut SendOptions) -> bool {
        let runtime = self.runtime();
        let deadline = runtime.now() + options.timeout;
        let is_settled = unless(runtime.sleep_until(deadline), earlier).await.is_ok();

        options.timeout = deadline.since(runtime.now());
        is_settled
    }
}

/// The casts that this node owes one child.
struct Debt {
    hub: Hub,
    id: ChildId,
    kind: Kind,
}

impl Debt {
    async fn pay<C: Child>(self) {
        while let Some((casts, spec)) = self.hub.0.owed.take(&self.id) {
            let mut rest = &casts[..];
            // A single cast waits for the end of whatever has refused the bundle, which is usually a move.
            let mut singles = 1;

            while !rest.is_empty() {
                let sent = self.send_bundle(rest).await;
                if sent.as_ref().err().is_none_or(CallError::may_have_been_handled) {
                    self.settle(rest, sent);
                    break;
                }

                let (first, later) = rest.split_at(singles.min(rest.len()));
                for cast in first {
                    let sent = self.send_single::<C>(cast, spec.as_ref()).await;
                    self.settle(std::slice::from_ref(cast), sent);
                }
                rest = later;
                singles *= 2;
            }
        }
    }

    async fn send_bundle(&self, casts: &[Queued]) -> Result<(), CallError> {
        let request = Request::Bundle {
            hub: self.hub.id().clone(),
            id: self.id.clone(),
            kind: self.kind.clone(),
            casts: casts.to_vec(),
            timeout: TIMEOUT,
        };

        match ask(self.hub.commands(), request).await? {
            Reply::Cast(sent) => Ok(sent?),
            _ => Err(Closed.into()),
        }
    }

    async fn send_single<C: Child>(&self, cast: &Queued, spec: Option<&ChildSpec>) -> Result<(), CallError> {
        let mut options = SendOptions::cast();
        options.timeout = TIMEOUT;
        options.kind = Some(self.kind.clone());
        options.trace = cast.trace.clone();

        loop {
            let to = Target::Child(self.id.clone());
            let sending =
                PendingSend { to, payload: cast.payload.clone(), options: options.clone(), order: Order::Owed };
            match sending.run_restarting::<C>(&self.hub, None, spec).await {
                Err(CallError::Refused(Refusal::Overloaded(_) | Refusal::Locked(_))) => {
                    let runtime = self.hub.runtime();
                    runtime.sleep_until(runtime.now() + PAUSE).await;
                }
                sent => return sent.map(drop),
            }
        }
    }

    fn settle(&self, casts: &[Queued], sent: Result<(), CallError>) {
        let shared = self.hub.shared();
        if let Err(error) = sent {
            let cause = match error {
                CallError::NoSuccessor(_) => DropCause::Left,
                error if error.may_have_been_handled() => DropCause::Unconfirmed,
                _ => DropCause::Ended,
            };
            shared.report(0, Report::Dropped(self.id.clone(), cause, casts.len() as u64));
        }

        if let Some(count) = shared.owed.settle(&self.id, casts) {
            shared.report(0, Report::CastsOwed(self.id.clone(), count));
        }
    }
}
