//! Calls and casts: sent [directly](crate::direct) if a route is open, otherwise through the driver.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{ChildId, Pid};
use process_hub_core::request::{CallError as Refusal, Target};
use tokio::sync::oneshot;

use crate::child::Child;
use crate::codec;
use crate::direct::message::{Answer, Call, Cast};
use crate::direct::{Ticket, watchdog};
use crate::error::{CallError, Closed};
use crate::instance::yield_now;
use crate::runtime::BoxFuture;
use crate::shared::{Command, Hub, answered};
use crate::spans::current_trace;

/// The default timeout of a call.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

impl Hub {
    /// Calls a child with an encoded message.
    pub(crate) async fn call_bytes(&self, to: Target, payload: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        let declared = cfg!(feature = "metrics").then(|| self.0.view.declared(to.id())).flatten();
        self.call_kind(declared.as_ref().map_or("", |(spec, _)| spec.kind.as_str()), to, payload, timeout).await
    }

    /// Like [`Hub::call_bytes`], but takes the `kind` under which the metrics count the call.
    async fn call_kind(&self, kind: &str, to: Target, payload: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        let (now, id) = (self.runtime().now(), to.id().clone());
        let result = self.call_target(to, payload, timeout, None).await;
        self.0.timing.called(self.runtime(), now, kind, &id, result.as_ref().err());
        result
    }

    /// Casts to a child, or to its instance `pid` only.
    pub(crate) async fn cast_child<C: Child>(
        &self,
        id: &ChildId,
        pid: Option<&Pid>,
        message: C::Message,
    ) -> Result<(), CallError> {
        if let Some(pid) = pid {
            let payload = codec::encode(&message, C::ENCODING)?;
            return Box::pin(self.cast_by_driver(Target::Pid(id.clone(), pid.clone()), payload, None)).await;
        }
        // A full mailbox drops casts. Once it is half full, casts go through the driver, which slows their sender down.
        let room = self.0.node.mailbox_capacity / 2;
        let sent = self.0.routes.send::<C, _>(id, self.runtime().now(), message, |mailbox, _, message| {
            mailbox.push_cast(Box::new(Cast::<C>(message)), current_trace(), room)
        });
        let (message, ticket) = match sent {
            Ok(Ok(yields)) => {
                if yields {
                    yield_now().await;
                }
                return Ok(());
            }
            Ok(Err(cast)) => (cast.0, None),
            Err((message, ticket)) => (message, Some(ticket)),
        };
        let payload = codec::encode(&message, C::ENCODING)?;
        Box::pin(self.cast_by_driver(Target::Child(id.clone()), payload, ticket)).await
    }

    /// Casts an encoded message, through the driver.
    pub(crate) async fn cast_bytes(&self, to: Target, payload: Bytes) -> Result<(), CallError> {
        self.cast_by_driver(to, payload, None).await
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
    ) -> Result<C::Reply, CallError> {
        if let Some(pid) = pid {
            let payload = codec::encode(&message, C::ENCODING)?;
            let to = Target::Pid(id.clone(), pid.clone());
            let reply = Box::pin(self.call_kind(C::KIND, to, payload, timeout)).await?;
            return Ok(codec::decode(&reply)?);
        }
        let now = self.runtime().now();
        let deadline = now + timeout;
        let sent = self.0.routes.send::<C, _>(id, now, message, |mailbox, kind, message| {
            let call = Arc::new(Call::<C>::new(message, timeout <= watchdog::PERIOD));
            let unwatched = mailbox.push_call(call.clone(), current_trace(), self.0.node.mailbox_capacity)?;
            Some((call, kind, unwatched.then(|| mailbox.clone())))
        });
        let outcome = match sent {
            Ok(Some((call, kind, unwatched))) => {
                if let Some(mailbox) = unwatched {
                    self.0.watchdog.watch(mailbox, self.runtime(), now);
                }
                let mut timer = None;
                match poll_fn(|cx| self.poll_answer(&call, deadline, &mut timer, cx)).await {
                    Some(Answer::Reply(reply)) => {
                        self.0.timing.replied(self.runtime(), now, kind, id);
                        return Ok(reply);
                    }
                    Some(Answer::Returned(message)) => Ok((message, None)),
                    Some(Answer::Failed(text)) => Err(Refusal::Failed(id.clone(), text).into()),
                    Some(Answer::Gone) if self.is_alive() => Err(Refusal::Gone(id.clone()).into()),
                    Some(Answer::Gone) => Err(Closed.into()),
                    None => Err(Refusal::Timeout(id.clone()).into()),
                }
            }
            Ok(None) => {
                self.0.node.stats.mailbox_full.one();
                // Yield, so that a caller that retries at once does not starve the child.
                yield_now().await;
                Err(Refusal::Overloaded(id.clone()).into())
            }
            Err((message, ticket)) => Ok((message, Some(ticket))),
        };
        let result = match outcome {
            // Boxed, to keep the future of a direct call small.
            Ok((message, ticket)) => Box::pin(self.call_encoded::<C>(id, message, deadline, ticket)).await,
            Err(error) => Err(error),
        };
        self.0.timing.called(self.runtime(), now, C::KIND, id, result.as_ref().err());
        result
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
        timer.as_mut().map_or(Poll::Pending, |timer| timer.as_mut().poll(cx).map(|()| None))
    }

    async fn call_encoded<C: Child>(
        &self,
        id: &ChildId,
        message: C::Message,
        deadline: Time,
        ticket: Option<Ticket>,
    ) -> Result<C::Reply, CallError> {
        let (payload, timeout) = (codec::encode(&message, C::ENCODING)?, deadline.since(self.runtime().now()));
        Ok(codec::decode(&self.call_target(Target::Child(id.clone()), payload, timeout, ticket).await?)?)
    }

    /// Sends an encoded call straight to the link to its child's node if a route is open, and otherwise to the driver.
    async fn call_target(
        &self,
        to: Target,
        payload: Bytes,
        timeout: Duration,
        ticket: Option<Ticket>,
    ) -> Result<Bytes, CallError> {
        let Some(reply) = self.0.call_remote(&to, &payload, timeout) else {
            return self.call_by_driver(to, payload, timeout, ticket).await;
        };
        drop(ticket);
        match reply.await {
            Ok(Reply::Call(reply)) => Ok(reply?),
            _ => Err(Closed.into()),
        }
    }

    pub(crate) async fn call_by_driver(
        &self,
        to: Target,
        payload: Bytes,
        timeout: Duration,
        ticket: Option<Ticket>,
    ) -> Result<Bytes, CallError> {
        let (hub, hold) = (self.id().clone(), self.0.remote.hold_calls(to.id()));
        let request = match current_trace() {
            Some(trace) => Request::TracedCall { hub, to, payload, timeout, trace },
            None => Request::Call { hub, to, payload, timeout },
        };
        match self.ask_driver(request, ticket, hold).await? {
            Reply::Call(reply) => Ok(reply?),
            _ => Err(Closed.into()),
        }
    }

    async fn cast_by_driver(&self, to: Target, payload: Bytes, ticket: Option<Ticket>) -> Result<(), CallError> {
        let (hub, hold) = (self.id().clone(), self.0.remote.hold_calls(to.id()));
        let request = match current_trace() {
            Some(trace) => Request::TracedCast { hub, to, payload, trace },
            None => Request::Cast { hub, to, payload },
        };
        match self.ask_driver(request, ticket, hold).await? {
            Reply::Cast(sent) => Ok(sent?),
            _ => Err(Closed.into()),
        }
    }

    async fn ask_driver(&self, request: Request, ticket: Option<Ticket>, hold: Ticket) -> Result<Reply, Closed> {
        let (answer, reply) = oneshot::channel();
        let permit = self.commands().reserve().await.map_err(|_| Closed)?;
        permit.send(Command::Message { request, ticket, hold, answer });
        answered(self.commands(), reply).await
    }
}
