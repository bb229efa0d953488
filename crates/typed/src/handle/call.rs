//! Calls and casts: sent [directly](crate::instance::direct) if a route is open, otherwise through the driver.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use process_hub_core::Time;
use process_hub_core::driver::{Reply, Request, SendOptions};
use process_hub_core::id::{ChildId, Kind, Pid};
use process_hub_core::request::{CallError as Refusal, Target};
use process_hub_core::spec::ChildSpec;
use process_hub_core::status::Phase;
use tokio::sync::oneshot;

use crate::child::Child;
use crate::child::codec;
use crate::handle::credit::{CreditTerms, Order};
use crate::handle::resend::{PendingSend, ResendPolicy};
use crate::instance::current::CurrentInstance;
use crate::instance::direct::message::{Answer, Awaited, Call, Cast};
use crate::instance::direct::{Ticket, Unrouted, watchdog};
use crate::instance::mailbox::{Mailbox, PushedCall, PushedCast};
use crate::instance::overload::CallWindow;
use crate::observe::spans::current_trace;
use crate::observe::witness::{Outgoing, Witness};
use crate::runtime::BoxFuture;
use crate::runtime::wait::yield_now;
use crate::shared::error::{CallError, Closed};
use crate::shared::{Command, Hub, await_answer};

/// The default timeout of a call.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The behaviour of a cast at a full mailbox.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WhenFull {
    Wait,
    Drop,
}

/// How a handle sends a cast that cannot enter a mailbox directly.
#[derive(Clone, Copy)]
pub(crate) struct CastTerms<'a> {
    pub(crate) when_full: WhenFull,
    /// Whether the sender may go on before the cast is confirmed.
    pub(crate) takes_credit: bool,
    pub(crate) timeout: Duration,
    /// The spec from which a missing child starts again.
    pub(crate) spec: Option<&'a ChildSpec>,
}

impl CastTerms<'_> {
    fn options(self) -> SendOptions {
        let mut options = match self.when_full {
            WhenFull::Wait => SendOptions::cast(),
            WhenFull::Drop => SendOptions::cast_or_drop(),
        };
        options.timeout = self.timeout;
        options
    }
}

/// The outcome of a call's attempt on an open route.
enum DirectAttempt<C: Child> {
    Queued {
        call: Arc<Call<C>>,
        /// The position of the child's kind.
        kind: u32,
        /// The mailbox, if the watchdog must learn of it.
        unwatched: Option<Arc<Mailbox>>,
    },
    Full(Arc<Call<C>>),
    ToItself,
}

/// The next step of a call that got no reply on the direct path.
enum NextStep<M> {
    SendEncoded { message: M, ticket: Option<Ticket> },
    Fail(CallError),
}

/// Adds the present trace to `options`, and the kind that a typed handle expects.
pub(crate) fn from_here(mut options: SendOptions, kind: Option<&str>) -> SendOptions {
    options.trace = current_trace();
    options.kind = kind.and_then(|kind| Kind::new(kind).ok());
    options
}

impl Hub {
    /// Calls a child with an encoded message.
    pub(crate) async fn call_bytes(&self, to: Target, payload: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        let declared = if cfg!(feature = "metrics") {
            self.0.view.declared(to.id())
        } else {
            None
        };
        let kind = declared.as_ref().map_or("", |(spec, _)| spec.kind.as_str());

        let now = self.runtime().now();
        let id = to.id().clone();
        let result = self.send(to, payload, from_here(SendOptions::call(timeout), None), None).await;
        self.0.timing.record_call(self.runtime(), now, kind, &id, result.as_ref().err());
        result
    }

    /// Casts to a child, or to its instance `pid` only.
    pub(crate) async fn cast_child<C: Child>(
        &self,
        id: &ChildId,
        pid: Option<&Pid>,
        message: C::Message,
        terms: CastTerms<'_>,
    ) -> Result<(), CallError> {
        if let Some(pid) = pid {
            return Box::pin(self.cast_encoded::<C>(Target::Pid(id.clone(), pid.clone()), message, None, terms)).await;
        }

        // Once the mailbox is half full, casts go through the driver, where they wait for their turn.
        let sent = self
            .0
            .routes
            .send::<C, _>(id, self.runtime().now(), message, |mailbox, _, message| {
                mailbox.push_cast(Box::new(Cast::<C>(message)), current_trace(), self.0.node.mailbox_capacity)
            });

        let (message, ticket) = match sent {
            Ok(PushedCast::Queued { should_yield }) => {
                if should_yield {
                    yield_now().await;
                }
                return Ok(());
            }
            Ok(PushedCast::HalfFull(cast)) => (cast.0, None),
            Err(Unrouted { message, ticket }) => (message, Some(ticket)),
        };

        Box::pin(self.cast_encoded::<C>(Target::Child(id.clone()), message, ticket, terms)).await
    }

    async fn cast_encoded<C: Child>(
        &self,
        to: Target,
        message: C::Message,
        ticket: Option<Ticket>,
        terms: CastTerms<'_>,
    ) -> Result<(), CallError> {
        let payload = codec::encode_message::<C>(&message)?;
        let options = from_here(terms.options(), Some(C::KIND));
        let credit = CreditTerms::of::<C>(terms.spec);
        let order = if terms.takes_credit {
            Order::OnCredit(&credit)
        } else {
            Order::BehindOwed
        };

        let sending = PendingSend { to, payload, options, order };
        sending.run_restarting::<C>(self, ticket, terms.spec).await.map(drop)
    }

    /// Fails if this node knows the child as another kind. An encoded message names only its method, which another
    /// kind may have too.
    fn expect_kind(&self, id: &ChildId, kind: &str) -> Result<(), CallError> {
        match self.0.view.other_kind(id, kind) {
            Some(found) => Err(CallError::OtherKind { id: id.clone(), found }),
            None => Ok(()),
        }
    }

    /// Casts an encoded message, through the driver.
    pub(crate) async fn cast_bytes(&self, to: Target, payload: Bytes, terms: CastTerms<'_>) -> Result<(), CallError> {
        let sending = PendingSend { to, payload, options: from_here(terms.options(), None), order: Order::BehindOwed };
        sending.run(self, None).await.map(drop)
    }

    /// Calls a child, or its instance `pid` only.
    ///
    /// The whole direct call is one future, because each nested future would copy the message and the reply once more.
    pub(crate) async fn call_child<C: Child>(
        &self,
        id: &ChildId,
        pid: Option<&Pid>,
        message: C::Message,
        timeout: Duration,
        resend: Option<&ResendPolicy>,
    ) -> Result<C::Reply, CallError> {
        let now = self.runtime().now();
        let deadline = now + timeout;
        if let Some(pid) = pid {
            let to = Target::Pid(id.clone(), pid.clone());
            let result = Box::pin(self.call_encoded::<C>(to, message, deadline, None, resend)).await;
            self.0
                .timing
                .record_call(self.runtime(), now, C::KIND, id, result.as_ref().err());
            return result;
        }

        let sent = self.0.routes.send::<C, _>(id, now, message, |mailbox, kind, message| {
            self.push_direct_call::<C>(mailbox, kind, message, CallWindow { since: now, deadline })
        });

        let next = match sent {
            Ok(DirectAttempt::Queued { call, kind, unwatched }) => {
                if let Some(mailbox) = unwatched {
                    self.0.watchdog.watch(mailbox, self.runtime(), now);
                }

                let mut timer = None;
                let awaited = Awaited(&call);
                match poll_fn(|cx| self.poll_answer(&call, deadline, &mut timer, cx)).await {
                    Some(Answer::Reply(reply)) => {
                        awaited.answered();
                        self.0.timing.record_direct_call(self.runtime(), now, kind, id);
                        return Ok(reply);
                    }
                    Some(Answer::Returned(message)) => NextStep::SendEncoded { message, ticket: None },
                    Some(Answer::Refused(message)) if resend.is_some_and(|resend| resend.waits_for_room) => {
                        NextStep::SendEncoded { message, ticket: None }
                    }
                    Some(Answer::Refused(_)) => NextStep::Fail(Refusal::Overloaded(id.clone()).into()),
                    Some(Answer::Failed(text)) => NextStep::Fail(Refusal::Failed(id.clone(), text).into()),
                    Some(Answer::Gone) if self.is_alive() => NextStep::Fail(Refusal::Gone(id.clone()).into()),
                    Some(Answer::Gone) => NextStep::Fail(Closed.into()),
                    None => NextStep::Fail(Refusal::Timeout(id.clone()).into()),
                }
            }
            Ok(DirectAttempt::ToItself) => NextStep::Fail(CallError::SelfCall(id.clone())),
            Ok(DirectAttempt::Full(call)) => {
                match call.take().filter(|_| resend.is_some_and(|resend| resend.waits_for_room)) {
                    Some(message) => NextStep::SendEncoded { message, ticket: None },
                    None => {
                        self.0.node.stats.mailbox_full.increment();
                        // Yield, so that a caller that retries at once does not starve the child.
                        yield_now().await;
                        NextStep::Fail(Refusal::Overloaded(id.clone()).into())
                    }
                }
            }
            Err(Unrouted { message, ticket }) => NextStep::SendEncoded { message, ticket: Some(ticket) },
        };

        let result = match next {
            // Boxed, to keep the future of a direct call small.
            NextStep::SendEncoded { message, ticket } => {
                Box::pin(self.call_encoded::<C>(Target::Child(id.clone()), message, deadline, ticket, resend)).await
            }
            NextStep::Fail(error) => Err(error),
        };

        self.0
            .timing
            .record_call(self.runtime(), now, C::KIND, id, result.as_ref().err());
        result
    }

    /// Puts a call into the mailbox of an open route. Runs under the route's lock.
    #[inline]
    fn push_direct_call<C: Child>(
        &self,
        mailbox: &Arc<Mailbox>,
        kind: u32,
        message: C::Message,
        window: CallWindow,
    ) -> DirectAttempt<C> {
        if CurrentInstance::get() == Some(CurrentInstance::of(mailbox)) {
            return DirectAttempt::ToItself;
        }

        // The watchdog would find a call with so short a timeout too late, so its caller sets a timer at once.
        let is_slow = window.deadline <= window.since + watchdog::PERIOD;
        let call = Arc::new(Call::<C>::new(message, window, is_slow));
        match mailbox.push_call(call.clone(), current_trace(), self.0.node.mailbox_capacity) {
            PushedCall::Queued { is_unwatched } => {
                DirectAttempt::Queued { call, kind, unwatched: is_unwatched.then(|| mailbox.clone()) }
            }
            PushedCall::Full => DirectAttempt::Full(call),
        }
    }

    /// The answer to a direct call; `None` after the deadline.
    fn poll_answer<C: Child>(
        &self,
        call: &Call<C>,
        deadline: Time,
        timer: &mut Option<BoxFuture<()>>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Answer<C>>> {
        match call.poll(cx) {
            Poll::Ready(None) if timer.is_none() => *timer = Some(self.runtime().sleep_until(deadline)),
            answer @ Poll::Ready(Some(_)) => return answer,
            _ => {}
        }

        timer
            .as_mut()
            .map_or(Poll::Pending, |timer| timer.as_mut().poll(cx).map(|()| None))
    }

    async fn call_encoded<C: Child>(
        &self,
        to: Target,
        message: C::Message,
        deadline: Time,
        ticket: Option<Ticket>,
        resend: Option<&ResendPolicy>,
    ) -> Result<C::Reply, CallError> {
        let payload = codec::encode_message::<C>(&message)?;
        let timeout = deadline.since(self.runtime().now());
        let mut options = from_here(SendOptions::call(timeout), Some(C::KIND));
        let reply = match resend {
            None => self.send(to, payload, options, ticket).await,
            Some(resend) => {
                options.waits_for_room = resend.waits_for_room;
                let sending = PendingSend { to, payload, options, order: Order::BehindOwed };
                Box::pin(sending.run_restarting::<C>(self, ticket, resend.spec.as_ref())).await
            }
        };

        Ok(codec::decode_shared(&reply?)?)
    }

    /// Sends an encoded message once.
    pub(crate) fn send(
        &self,
        to: Target,
        payload: Bytes,
        options: SendOptions,
        ticket: Option<Ticket>,
    ) -> impl Future<Output = Result<Bytes, CallError>> {
        self.attempt(to, payload, options, ticket, Order::BehindOwed)
            .map(|outcome| Ok(outcome??))
    }

    /// Like [`Hub::send`], but only the inner error allows another attempt. The ways through a witness and through the
    /// driver are boxed, because each remote call allocates and copies this future.
    pub(super) async fn attempt(
        &self,
        to: Target,
        payload: Bytes,
        options: SendOptions,
        ticket: Option<Ticket>,
        order: Order<'_>,
    ) -> Result<Result<Bytes, Refusal>, CallError> {
        let kind = options.kind.clone();
        let is_by_name = matches!(to, Target::Child(_));
        // A witness has carried an owed cast when its sender sent it.
        let reply = match self.witness().filter(|_| !matches!(order, Order::Owed)) {
            Some(witness) => Box::pin(self.transmit_witnessed(&**witness, to, payload, options, ticket, order)).await?,
            None => self.transmit(to, payload, options, ticket, order).await?,
        };

        let result = match reply {
            Reply::Call(reply) => reply,
            Reply::Cast(sent) => sent.map(|()| Bytes::new()),
            _ => return Err(Closed.into()),
        };

        // For the core, a child of another kind is not found.
        if let Err(Refusal::NotFound(id)) = &result
            && let Some(kind) = kind
        {
            self.expect_kind(id, kind.as_str())?;

            // Otherwise a message by name waits for a declared child.
            if is_by_name && *self.0.phase.borrow() == Some(Phase::Leaving) && self.0.view.declared(id).is_some() {
                return Err(CallError::NoSuccessor(id.clone()));
            }
        }

        Ok(result)
    }

    /// Lets the witness of a simulation carry a message.
    async fn transmit_witnessed(
        &self,
        witness: &dyn Witness,
        to: Target,
        payload: Bytes,
        options: SendOptions,
        ticket: Option<Ticket>,
        order: Order<'_>,
    ) -> Result<Reply, CallError> {
        let message = Outgoing {
            hub: self,
            to: to.id().clone(),
            payload: payload.clone(),
            options: options.clone(),
        };
        witness
            .carry(message, Box::pin(self.transmit(to, payload, options, ticket, order)))
            .await
    }

    /// A message goes straight to the link to its child's node if a route is open.
    async fn transmit(
        &self,
        to: Target,
        payload: Bytes,
        mut options: SendOptions,
        ticket: Option<Ticket>,
        order: Order<'_>,
    ) -> Result<Reply, CallError> {
        if let Order::OnCredit(terms) = order
            && self.cast_on_credit(to.id(), &payload, &options, terms)
        {
            return Ok(Reply::Cast(Ok(())));
        }

        if !matches!(order, Order::Owed)
            && let Some(earlier) = self.0.owed.casts_to(to.id())
            && !Box::pin(self.await_owed(earlier, &mut options)).await
        {
            return Err(Refusal::Overloaded(to.id().clone()).into());
        }

        match self.0.call_remote(&to, &payload, &options) {
            Some(reply) => {
                // The call is in the link's queue already. Kept until the reply, the ticket would prevent every local
                // route of its shard from opening.
                drop(ticket);
                reply.await.map_err(|_| Closed)?
            }
            None => Box::pin(self.ask_driver(to, payload, options, ticket)).await,
        }
    }

    async fn ask_driver(
        &self,
        to: Target,
        payload: Bytes,
        options: SendOptions,
        ticket: Option<Ticket>,
    ) -> Result<Reply, CallError> {
        let sent_at = self.runtime().now();
        let hold = self.0.remote.hold_calls(to.id());
        let (answer, reply) = oneshot::channel();
        let permit = self.commands().reserve().await.map_err(|_| Closed)?;

        let request = Request::Send { hub: self.id().clone(), to, payload, options };
        let sender = CurrentInstance::get();
        permit.send(Command::Message { request, sent_at, ticket, hold, sender, answer });

        await_answer(self.commands(), reply).await?
    }

    /// Calls a service of a node.
    pub(crate) async fn call_service(&self, to: Target, payload: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        self.send(to, payload, from_here(SendOptions::call(timeout), None), None).await
    }
}
