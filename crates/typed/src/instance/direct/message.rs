//! Calls and casts that reach a local mailbox as typed values, without being encoded.

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::{fmt, mem};

use bytes::Bytes;
use smol_str::SmolStr;

use crate::child::Child;
use crate::child::codec::{self, CodecError};
use crate::instance::overload::CallWindow;
use crate::instance::presence::Presence;

/// A type-erased [`Cast`].
pub(crate) trait AnyCast: Any + Send {
    /// Encodes the message, so that it can follow its child to another node.
    fn encode(self: Box<Self>) -> Result<Bytes, CodecError>;
}

pub(crate) struct Cast<C: Child>(pub(crate) C::Message);

impl<C: Child> AnyCast for Cast<C> {
    fn encode(self: Box<Self>) -> Result<Bytes, CodecError> {
        codec::encode_message::<C>(&self.0)
    }
}

/// A type-erased [`Call`].
pub(crate) trait AnyCall: Any + Send + Sync {
    /// Ends the call without a reply. The caller gets its message back unless the instance has taken it.
    fn abort(&self);
    /// Marks the call as slow, so that its caller starts a timer for the deadline.
    fn set_slow(&self);
}

/// A message and its reply, in one allocation. Either the instance takes the message or the caller gets it back, so it
/// is handled at most once.
pub(crate) struct Call<C: Child> {
    pub(crate) window: CallWindow,
    /// Whether the call may have waited for long. The instance reads the clock only for such a call.
    was_slow: AtomicBool,
    state: Mutex<State<C>>,
}

struct State<C: Child> {
    stage: Stage<C>,
    is_slow: bool,
    caller: Option<Waker>,
    /// Set if a responder has the call.
    presence: Option<Arc<Presence>>,
}

enum Stage<C: Child> {
    Queued(C::Message),
    Taken,
    Answered(Answer<C>),
    Finished,
}

/// How a call has ended.
pub(crate) enum Answer<C: Child> {
    Reply(C::Reply),
    Failed(SmolStr),
    /// The instance took the message, but ended without replying.
    Gone,
    /// The instance has not seen the message and never will.
    Returned(C::Message),
    /// The instance has not handled the message, because it is overloaded.
    Refused(C::Message),
}

impl<C: Child> Call<C> {
    pub(crate) fn new(message: C::Message, window: CallWindow, is_slow: bool) -> Self {
        let state = State { stage: Stage::Queued(message), is_slow, caller: None, presence: None };
        Self { window, was_slow: AtomicBool::new(is_slow), state: Mutex::new(state) }
    }

    #[inline]
    pub(crate) fn was_slow(&self) -> bool {
        self.was_slow.load(Ordering::Relaxed)
    }

    /// Takes the message, unless the call was aborted or its caller has gone.
    pub(crate) fn take(&self) -> Option<C::Message> {
        let mut state = self.state();
        match mem::replace(&mut state.stage, Stage::Taken) {
            Stage::Queued(message) => Some(message),
            other => {
                state.stage = other;
                None
            }
        }
    }

    pub(crate) fn reply(&self, reply: Result<C::Reply, SmolStr>) {
        let mut state = self.state();
        if matches!(state.stage, Stage::Taken) {
            state.stage = Stage::Answered(reply.map_or_else(Answer::Failed, Answer::Reply));
            wake(state);
        }
    }

    /// Whether the caller still waits for the reply to the message that was taken.
    pub(crate) fn is_awaited(&self) -> bool {
        matches!(self.state().stage, Stage::Taken)
    }

    /// Gives the message that was taken back to the caller.
    pub(crate) fn refuse(&self, message: C::Message) {
        let mut state = self.state();
        if matches!(state.stage, Stage::Taken) {
            state.stage = Stage::Answered(Answer::Refused(message));
            wake(state);
        }
    }

    /// Ends the call without an answer, because its caller waits no longer.
    #[cold]
    pub(crate) fn abandon(&self) {
        let mut state = self.state();
        let stage = mem::replace(&mut state.stage, Stage::Finished);
        let presence = state.presence.take();
        drop(state);

        presence.inspect(|presence| presence.close());
        // Outside the lock, because dropping a message or a reply runs user code.
        drop(stage);
    }

    /// Lets a responder learn when the caller goes.
    pub(crate) fn share_presence(&self, presence: &Arc<Presence>) {
        let mut state = self.state();
        if matches!(state.stage, Stage::Finished) {
            drop(state);
            presence.close();
        } else {
            state.presence = Some(presence.clone());
        }
    }

    /// The answer, or `None` when the call has been marked as slow since the last poll.
    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<Option<Answer<C>>> {
        let mut state = self.state();
        if matches!(state.stage, Stage::Answered(_))
            && let Stage::Answered(answer) = mem::replace(&mut state.stage, Stage::Finished)
        {
            return Poll::Ready(Some(answer));
        }

        state.caller = Some(cx.waker().clone());
        if mem::take(&mut state.is_slow) {
            Poll::Ready(None)
        } else {
            Poll::Pending
        }
    }

    fn state(&self) -> MutexGuard<'_, State<C>> {
        // Ignoring lock poisoning is safe, because no code that can panic runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<C: Child> AnyCall for Call<C> {
    fn abort(&self) {
        let mut state = self.state();
        state.stage = match mem::replace(&mut state.stage, Stage::Finished) {
            Stage::Queued(message) => Stage::Answered(Answer::Returned(message)),
            Stage::Taken => Stage::Answered(Answer::Gone),
            other => other,
        };
        wake(state);
    }

    fn set_slow(&self) {
        self.was_slow.store(true, Ordering::Relaxed);
        let mut state = self.state();
        state.is_slow = true;
        wake(state);
    }
}

/// The caller's hold on a call. Dropping it before the answer abandons the call.
pub(crate) struct Awaited<'a, C: Child>(pub(crate) &'a Call<C>);

impl<C: Child> Awaited<'_, C> {
    #[inline]
    pub(crate) fn answered(self) {
        mem::forget(self);
    }
}

impl<C: Child> Drop for Awaited<'_, C> {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

fn wake<C: Child>(mut state: MutexGuard<'_, State<C>>) {
    let caller = state.caller.take();
    drop(state);
    if let Some(caller) = caller {
        caller.wake();
    }
}

impl fmt::Debug for dyn AnyCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Call")
    }
}

impl fmt::Debug for dyn AnyCast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cast")
    }
}
