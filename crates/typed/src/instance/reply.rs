//! Replies to calls: when `handle` returns, or later.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use process_hub_core::driver::{CallKey, ChildEvent};
use smol_str::SmolStr;

use crate::child::codec::{self, Encoding};
use crate::child::{Child, ChildError, truncated};
use crate::instance::direct::message::{AnyCall, Call};
use crate::instance::direct::remote::SharedShortcut;
use crate::shared::Hub;

/// A reply, or why there is none.
type Outcome<R> = Result<R, SmolStr>;

/// Answers one call, from any task: see [`Context::reply_later`](crate::Context::reply_later).
///
/// If it is dropped unused, the call fails with `Failed`. If the instance ends first, the call fails with `Gone` and
/// the responder does nothing.
#[cfg_attr(not(doctest), doc = include_str!("../examples/responder.md"))]
#[must_use = "the call fails if its responder is dropped"]
pub struct Responder<R>(Option<Box<dyn FnOnce(Outcome<R>) + Send + Sync>>);

impl<R> Responder<R> {
    pub(crate) fn new(send: impl FnOnce(Outcome<R>) + Send + Sync + 'static) -> Self {
        Self(Some(Box::new(send)))
    }

    /// Sends the reply. A caller that has timed out does not get it.
    pub fn send(mut self, reply: R) {
        self.finish(Ok(reply));
    }

    /// Fails the call with `Failed` and this text. The child keeps running.
    pub fn fail(mut self, error: impl Into<ChildError>) {
        self.finish(Err(error.into().into_text()));
    }

    /// Converts this responder into one that takes a `T` and turns it into the reply with `wrap`. For example, `T` can
    /// be the content of one variant of a reply enum.
    pub fn map<T>(mut self, wrap: impl FnOnce(T) -> R + Send + Sync + 'static) -> Responder<T>
    where
        R: 'static,
    {
        Responder(Some(Box::new(move |reply| self.finish(reply.map(wrap)))))
    }

    fn finish(&mut self, reply: Outcome<R>) {
        if let Some(send) = self.0.take() {
            send(reply);
        }
    }
}

impl<R> Drop for Responder<R> {
    fn drop(&mut self) {
        self.finish(Err(SmolStr::new_static("it was handled, but the child dropped its responder without a reply")));
    }
}

impl<R> fmt::Debug for Responder<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Responder").finish_non_exhaustive()
    }
}

/// The recipient of a reply.
pub(crate) enum Caller<C: Child> {
    /// A caller that is answered in the encoding that it used for its message: through the shortcut that has delivered
    /// the call, or else through the driver.
    Encoded(CallKey, Encoding, Option<Arc<SharedShortcut>>),
    Direct(Arc<Call<C>>),
}

impl<C: Child> Caller<C> {
    pub(crate) fn reply(self, hub: &Hub, sequence: u64, outcome: Outcome<C::Reply>) {
        match self {
            Caller::Direct(call) => call.reply(outcome),
            Caller::Encoded(call, asked_in, shortcut) => {
                let unsent = |error| truncated(&format!("it was handled, but its reply cannot be sent: {error}"));
                // Borrow the value, so that it is dropped after the report: a panic in its `drop` must not affect the
                // caller.
                let reply = match &outcome {
                    Ok(value) => codec::encode_reply::<C>(value, asked_in).map_err(unsent),
                    Err(text) => Err(text.clone()),
                };
                if let (Some(shortcut), Ok(reply)) = (&shortcut, &reply)
                    && hub.shared().reply_remote(shortcut, sequence, &call, reply)
                {
                    return;
                }

                hub.shared().report(sequence, ChildEvent::Replied { call, reply });
            }
        }
    }
}

/// The calls that an instance has handled and not answered.
pub(crate) struct DeferredReplies<C: Child> {
    hub: Hub,
    sequence: u64,
    state: Mutex<State<C>>,
}

struct State<C: Child> {
    /// The number of the newest responder.
    last_responder: u64,
    /// `Some` while the newest responder is not yet bound to its caller, which happens when `handle` returns. The inner
    /// value is the reply, if the responder has already sent one.
    unbound: Option<Option<Outcome<C::Reply>>>,
    callers: BTreeMap<u64, Caller<C>>,
    /// The waker to wake when all callers have been answered.
    waker: Option<Waker>,
}

impl<C: Child> DeferredReplies<C> {
    pub(crate) fn new(hub: Hub, sequence: u64) -> Self {
        let state = State { last_responder: 0, unbound: None, callers: BTreeMap::new(), waker: None };
        Self { hub, sequence, state: Mutex::new(state) }
    }

    pub(crate) fn responder(self: &Arc<Self>) -> Responder<C::Reply> {
        self.discard_unbound();
        let mut state = self.state();
        state.last_responder += 1;
        state.unbound = Some(None);

        let deferred = Arc::downgrade(self);
        let number = state.last_responder;
        Responder(Some(Box::new(move |outcome| {
            if let Some(deferred) = deferred.upgrade() {
                deferred.reply(number, outcome);
            }
        })))
    }

    /// Forgets a responder that is not bound to any caller, because it was created while no call was being handled.
    pub(crate) fn discard_unbound(&self) {
        let unbound = self.state().unbound.take();
        drop(unbound);
    }

    /// Binds the caller to the responder that `handle` has created. Returns the caller if `handle` created none.
    pub(crate) fn bind(&self, caller: Caller<C>) -> Option<Caller<C>> {
        let mut state = self.state();
        match state.unbound.take() {
            None => return Some(caller),
            Some(None) => {
                if let Caller::Direct(call) = &caller {
                    // Make the caller start its own deadline timer now. The watchdog, which normally does that, sees
                    // only calls that are in a mailbox or being handled.
                    call.set_slow();
                }

                let number = state.last_responder;
                state.callers.insert(number, caller);
            }
            Some(Some(outcome)) => {
                drop(state);
                caller.reply(&self.hub, self.sequence, outcome);
            }
        }

        None
    }

    /// Ready when every call is answered.
    pub(crate) fn poll_answered(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state();
        if state.callers.is_empty() {
            return Poll::Ready(());
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(crate) fn owes_replies(&self) -> bool {
        !self.state().callers.is_empty()
    }

    fn reply(&self, number: u64, outcome: Outcome<C::Reply>) {
        let mut state = self.state();
        if let Some(caller) = state.callers.remove(&number) {
            let waker = if state.callers.is_empty() { state.waker.take() } else { None };
            drop(state);
            caller.reply(&self.hub, self.sequence, outcome);
            waker.into_iter().for_each(Waker::wake);
        } else if number == state.last_responder
            && let Some(early) = &mut state.unbound
        {
            *early = Some(outcome);
        }
    }

    fn state(&self) -> MutexGuard<'_, State<C>> {
        // Poisoning can be ignored: no code that can panic runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<C: Child> Drop for DeferredReplies<C> {
    /// Aborts the direct calls. The core answers the other callers when it learns that the instance has ended.
    fn drop(&mut self) {
        for caller in self.state().callers.values() {
            if let Caller::Direct(call) = caller {
                call.abort();
            }
        }
    }
}
