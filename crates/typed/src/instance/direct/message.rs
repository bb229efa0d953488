//! Calls and casts that reach a local mailbox as typed values, without being encoded.

use std::any::Any;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::{fmt, mem};

use bytes::Bytes;
use smol_str::SmolStr;

use crate::child::Child;
use crate::child::codec::{self, CodecError};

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
pub(crate) struct Call<C: Child>(Mutex<State<C>>);

struct State<C: Child> {
    stage: Stage<C>,
    is_slow: bool,
    caller: Option<Waker>,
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
}

impl<C: Child> Call<C> {
    pub(crate) fn new(message: C::Message, slow: bool) -> Self {
        Self(Mutex::new(State { stage: Stage::Queued(message), is_slow: slow, caller: None }))
    }

    /// Takes the message, unless the call was aborted.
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
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
        let mut state = self.state();
        state.is_slow = true;
        wake(state);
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
