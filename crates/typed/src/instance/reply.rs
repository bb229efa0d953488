//! Replies to calls: when `handle` returns, or later.

use std::collections::BTreeMap;
use std::fmt;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use process_hub_core::Time;
use process_hub_core::driver::{CallKey, ChildEvent};
use process_hub_core::spec::ChildSpec;
use smol_str::SmolStr;

use crate::child::codec::{self, Encoding};
use crate::child::{Child, Reason, truncated};
use crate::instance::direct::message::{AnyCall, Call};
use crate::instance::direct::remote::SharedShortcut;
use crate::instance::presence::{NO_DEADLINE, Presence};
use crate::shared::Hub;

/// A reply, or why there is none.
type Outcome<R> = Result<R, SmolStr>;

/// The failure of a call whose responder was dropped.
const DROPPED: &str = "it was handled, but the child dropped its responder without a reply";

/// Returns whether the caller still waited.
type SendReply<R> = Box<dyn FnOnce(Outcome<R>) -> bool + Send + Sync>;

/// Answers one call, from any task: see [`Context::reply_later`](crate::Context::reply_later).
///
/// If it is dropped unused, the call fails with `Failed`. If the instance ends first, the call fails with `Gone`.
///
/// The responder is *closed* once no caller waits for it: the call has timed out, the caller's node is lost, or the
/// instance has ended. A caller on the child's node usually closes it sooner, by dropping the call. A closed responder
/// sends nothing, keeps no child from being idle, and delays no move. The node logs an error that such a responder gets.
#[cfg_attr(not(doctest), doc = include_str!("../examples/responder.md"))]
#[must_use = "the call fails if its responder is dropped"]
pub struct Responder<R> {
    send: Option<SendReply<R>>,
    /// `None` if the responder never closes.
    presence: Option<Arc<Presence>>,
}

impl<R> Responder<R> {
    pub(crate) fn new(send: impl FnOnce(Outcome<R>) + Send + Sync + 'static) -> Self {
        let send = |reply| {
            send(reply);
            true
        };
        Self { send: Some(Box::new(send)), presence: None }
    }

    /// Sends the reply. Returns false if the responder is closed, so that the caller certainly does not get it. A caller
    /// may still give up while the reply is on its way.
    pub fn send(mut self, reply: R) -> bool {
        self.finish(Ok(reply))
    }

    /// Fails the call with `Failed` and this text or error. The child keeps running.
    pub fn fail<Sort>(mut self, error: impl Reason<Sort>) {
        self.finish(Err(error.into_error().into_text()));
    }

    /// Whether nobody waits for the reply any more.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.presence.as_ref().is_some_and(|presence| presence.is_closed())
    }

    /// Completes once the responder is closed. The future does not borrow the responder, so a task can await it beside
    /// the work for the reply, and drop that work.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + 'static + use<R>
    where
        R: 'static,
    {
        let presence = self.presence.clone();
        async move {
            match presence {
                Some(presence) => presence.closed().await,
                None => pending().await,
            }
        }
    }

    /// Converts this responder into one that takes a `T` and turns it into the reply with `wrap`. For example, `T` can
    /// be the content of one variant of a reply enum.
    pub fn map<T>(mut self, wrap: impl FnOnce(T) -> R + Send + Sync + 'static) -> Responder<T>
    where
        R: 'static,
    {
        let presence = self.presence.take();
        Responder { send: Some(Box::new(move |reply| self.finish(reply.map(wrap)))), presence }
    }

    fn finish(&mut self, reply: Outcome<R>) -> bool {
        self.send.take().is_some_and(|send| send(reply))
    }
}

impl<R> Drop for Responder<R> {
    fn drop(&mut self) {
        self.finish(Err(SmolStr::new_static(DROPPED)));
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
        if outcome.as_ref().is_ok_and(C::__is_error) {
            hub.shared().node.stats.error_replies.increment();
        }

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

    /// Whether this node knows that a reply would reach no one. A caller off the direct path may have gone sooner.
    pub(super) fn has_gone(&self, hub: &Hub, deadline: Time) -> bool {
        match self {
            Caller::Direct(call) => !call.is_awaited(),
            Caller::Encoded(call, ..) => {
                let peer = hub.shared().node.watch_peer(&call.caller);
                hub.runtime().now() >= deadline || peer.is_some_and(|peer| peer.is_lost())
            }
        }
    }

    /// Ends a call whose caller has gone. The core must learn of that, since an open call keeps its child awake.
    fn forget(self, hub: &Hub, sequence: u64) {
        match self {
            // The watchdog may have missed the call, and then the caller has no timer yet.
            Caller::Direct(call) => call.set_slow(),
            Caller::Encoded(call, ..) => hub.shared().report(sequence, ChildEvent::Expired { call }),
        }
    }
}

/// The instance that has made a responder. The responder may outlive it.
struct Origin {
    hub: Hub,
    spec: Arc<ChildSpec>,
    sequence: u64,
}

/// Whether the child has answered with an error. Dropping a responder is the usual way to ignore a cast.
fn is_error<C: Child>(outcome: &Outcome<C::Reply>) -> bool {
    match outcome {
        Ok(reply) => C::__is_error(reply),
        Err(text) => text != DROPPED,
    }
}

impl Origin {
    /// Reports an outcome that reaches no caller, if it is an error.
    fn report_unreceived<C: Child>(&self, outcome: &Outcome<C::Reply>) {
        if !is_error::<C>(outcome) {
            return;
        }

        match outcome {
            Ok(reply) => self.hub.report_unreceived_reply::<C>(&self.spec.id, reply),
            Err(error) => self.hub.report_unreceived(C::KIND, &self.spec.id, None, error),
        }
    }
}

/// The calls that an instance has handled and not answered.
pub(crate) struct DeferredReplies<C: Child> {
    origin: Arc<Origin>,
    state: Mutex<State<C>>,
}

struct State<C: Child> {
    /// The number of the newest responder.
    last_responder: u64,
    /// The newest responder, until `handle` returns and it is bound to its caller.
    unbound: Option<Unbound<C>>,
    callers: BTreeMap<u64, (Caller<C>, Arc<Presence>)>,
    /// The waker to wake when all callers have been answered.
    waker: Option<Waker>,
}

struct Unbound<C: Child> {
    presence: Arc<Presence>,
    /// The reply, if the responder has already sent one.
    early: Option<Outcome<C::Reply>>,
}

impl<C: Child> DeferredReplies<C> {
    pub(crate) fn new(hub: Hub, spec: Arc<ChildSpec>, sequence: u64) -> Self {
        let state = State { last_responder: 0, unbound: None, callers: BTreeMap::new(), waker: None };
        Self { origin: Arc::new(Origin { hub, spec, sequence }), state: Mutex::new(state) }
    }

    pub(crate) fn responder(self: &Arc<Self>, deadline: Time) -> Responder<C::Reply> {
        self.discard_unbound();
        let presence = Arc::new(Presence::new(self.origin.hub.runtime().clone(), deadline));
        let mut state = self.state();
        state.last_responder += 1;
        state.unbound = Some(Unbound { presence: presence.clone(), early: None });

        let deferred = Arc::downgrade(self);
        let origin = self.origin.clone();
        let number = state.last_responder;
        let send = move |outcome| match deferred.upgrade() {
            Some(deferred) => deferred.reply(number, outcome),
            None => {
                origin.report_unreceived::<C>(&outcome);
                false
            }
        };
        Responder { send: Some(Box::new(send)), presence: Some(presence) }
    }

    /// Closes a responder that is not bound to any caller, because it was created while no call was being handled.
    pub(crate) fn discard_unbound(&self) {
        self.bind(&mut None);
    }

    /// Gives the caller, if there is one, to the responder that `handle` has created. Returns false if `handle` has created
    /// none.
    pub(crate) fn bind(&self, caller: &mut Option<Caller<C>>) -> bool {
        let mut state = self.state();
        let Some(Unbound { presence, early }) = state.unbound.take() else { return false };
        let Some(caller) = caller.take() else {
            drop(state);
            presence.close();
            if let Some(outcome) = early {
                self.origin.report_unreceived::<C>(&outcome);
            }
            return true;
        };

        if let Some(outcome) = early {
            drop(state);
            self.answer(caller, &presence, outcome);
            return true;
        }

        match &caller {
            Caller::Direct(call) => {
                // Make the caller start its own deadline timer now. The watchdog, which normally does that, sees only
                // calls that are in a mailbox or being handled.
                call.set_slow();
                call.share_presence(&presence);
            }
            Caller::Encoded(call, ..) => {
                if let Some(peer) = self.origin.hub.shared().node.watch_peer(&call.caller) {
                    presence.set_peer(peer);
                }
            }
        }

        let number = state.last_responder;
        state.callers.insert(number, (caller, presence));
        true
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

    /// Drops the calls whose callers have gone, so that they are no longer owed.
    pub(crate) fn forget_closed(&self) {
        let closed = Vec::from_iter(self.state().callers.extract_if(.., |_, (_, presence)| presence.is_closed()));
        for (_, (caller, _)) in closed {
            caller.forget(&self.origin.hub, self.origin.sequence);
        }
    }

    /// Returns whether the caller still waited.
    fn reply(&self, number: u64, outcome: Outcome<C::Reply>) -> bool {
        let mut state = self.state();
        if let Some((caller, presence)) = state.callers.remove(&number) {
            let waker = if state.callers.is_empty() { state.waker.take() } else { None };
            drop(state);
            let is_sent = self.answer(caller, &presence, outcome);
            waker.into_iter().for_each(Waker::wake);
            return is_sent;
        }

        if number == state.last_responder
            && let Some(unbound) = &mut state.unbound
        {
            unbound.early = Some(outcome);
            return !unbound.presence.is_closed();
        }

        drop(state);
        self.origin.report_unreceived::<C>(&outcome);
        false
    }

    /// Returns whether the caller still waited. Either way, it waits no longer.
    fn answer(&self, caller: Caller<C>, presence: &Presence, outcome: Outcome<C::Reply>) -> bool {
        let is_awaited = !presence.is_closed();
        presence.close();

        // The presence knows the deadline, but nothing else of a caller that was never bound.
        let Origin { hub, sequence, .. } = &*self.origin;
        if is_error::<C>(&outcome) && (!is_awaited || caller.has_gone(hub, NO_DEADLINE)) {
            self.origin.report_unreceived::<C>(&outcome);
        }

        if is_awaited {
            caller.reply(hub, *sequence, outcome);
        } else {
            caller.forget(hub, *sequence);
        }
        is_awaited
    }

    fn state(&self) -> MutexGuard<'_, State<C>> {
        // Poisoning can be ignored: no code that can panic runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<C: Child> Drop for DeferredReplies<C> {
    /// Aborts the direct calls. The core answers the other callers when it learns that the instance has ended.
    fn drop(&mut self) {
        self.discard_unbound();
        for (caller, presence) in self.state().callers.values() {
            presence.close();
            if let Caller::Direct(call) = caller {
                call.abort();
            }
        }
    }
}
