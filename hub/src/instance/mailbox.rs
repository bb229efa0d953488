//! The mailbox of one instance: bounded, in order, and no larger than what is in it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use process_hub_core::id::Token;
use process_hub_core::spec::Role;
use process_hub_core::{CallKey, Queued, StateUse, StopReason, Time};

use crate::direct::message::{AnyCall, AnyCast};
use crate::instance::caught;

/// Direct casts to one mailbox after which their sender yields, so that the child gets a turn on the same thread.
const CASTS_IN_A_ROW: u8 = 32;

/// An entry of the queue: a message from the driver, or one that came the [direct](crate::direct) way.
#[derive(Debug)]
pub(crate) enum Letter {
    Encoded(Envelope),
    Call(Arc<dyn AnyCall>),
    Cast(Box<dyn AnyCast>),
}

/// One message on its way to a child.
#[derive(Debug)]
pub(crate) struct Envelope {
    pub(crate) payload: Bytes,
    pub(crate) call: Option<CallKey>,
}

/// What an instance's task is to do next.
#[derive(Debug)]
pub(crate) enum Next {
    /// End: before anything that still waits.
    Stop(StopReason),
    /// Handle messages from here on, and hold this token.
    Serve(Token),
    /// Tell the child its part, and hold this token from here on.
    Role(Role, Token),
    /// Prepare its state for a successor, and handle no more messages.
    Freeze(Freeze),
    /// Take the state of another copy.
    Take(Take),
    /// Handle a message.
    Message(Letter),
    /// Drop everything.
    Killed,
}

/// To prepare its state.
#[derive(Debug)]
pub(crate) struct Freeze {
    pub(crate) attempt: u32,
    pub(crate) until: Time,
}

/// To take a state.
#[derive(Debug)]
pub(crate) struct Take {
    pub(crate) state: Bytes,
    pub(crate) why: StateUse,
    pub(crate) until: Time,
}

/// Written by the driver and by local callers, read by the instance's task. A queue of the runtime's own would reserve room for messages
/// that most children never get; with a hundred thousand children that room is what counts.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    state: Mutex<State>,
    // Looked at before each step of a callback, so not under the lock.
    killed: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<Letter>,
    stop: Option<StopReason>,
    // Most children are never told any of it, so they pay a pointer for it.
    commands: Option<Box<PendingCommands>>,
    // Set only while the task waits for what comes next, or (for the kill) for a callback.
    waker: Option<Waker>,
    waits_for: WaitsFor,
    /// The direct call that the task is handling.
    in_hand: Option<Arc<dyn AnyCall>>,
    /// Whether the watchdog has this mailbox on its list.
    watched: bool,
    casts: u8,
}

/// What wakes the task; each of these does what those behind it do, too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum WaitsFor {
    /// A message.
    #[default]
    Message,
    /// Something that it is told: it handles no messages at present.
    Order,
    /// Only the kill: a callback is under way.
    Kill,
}

/// What the driver has told and the task has not heard. Of two of a sort the last counts: what was told before it is over.
#[derive(Debug, Default)]
struct PendingCommands {
    serve: Option<Token>,
    role: Option<(Role, Token)>,
    freeze: Option<Freeze>,
    take: Option<Take>,
}

impl Mailbox {
    /// Puts a message at the end; hands it back when `capacity` messages wait already.
    pub(crate) fn push(&self, envelope: Envelope, capacity: usize) -> Result<(), Envelope> {
        let mut state = self.state();
        if state.queue.len() >= capacity {
            return Err(envelope);
        }
        state.queue.push_back(Letter::Encoded(envelope));
        wake(state, WaitsFor::Message);
        Ok(())
    }

    /// Appends a direct call, and says whether the watchdog has yet to be given this mailbox. `None` when it is full.
    pub(crate) fn push_call(&self, call: Arc<dyn AnyCall>, capacity: usize) -> Option<bool> {
        let mut state = self.state();
        if state.queue.len() >= capacity {
            return None;
        }
        state.queue.push_back(Letter::Call(call));
        let watched = std::mem::replace(&mut state.watched, true);
        wake(state, WaitsFor::Message);
        Some(!watched)
    }

    /// Appends a direct cast, and says whether its sender should yield. Hands it back when `capacity` messages wait.
    pub(crate) fn push_cast<T: AnyCast>(&self, cast: Box<T>, capacity: usize) -> Result<bool, Box<T>> {
        let mut state = self.state();
        if state.queue.len() >= capacity {
            return Err(cast);
        }
        state.queue.push_back(Letter::Cast(cast));
        state.casts = (state.casts + 1) % CASTS_IN_A_ROW;
        let yields = state.casts == 0;
        wake(state, WaitsFor::Message);
        Ok(yields)
    }

    /// Has the callers of all unanswered direct calls watch their deadlines.
    pub(crate) fn mark_calls_slow(&self) {
        let mut state = self.state();
        state.watched = false;
        state.in_hand.iter().for_each(|call| call.mark_slow());
        for letter in &state.queue {
            if let Letter::Call(call) = letter {
                call.mark_slow();
            }
        }
    }

    /// The instance has ended and has no route: aborts its direct calls and drops the other messages.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        let (in_hand, queue) = (state.in_hand.take(), std::mem::take(&mut state.queue));
        drop(state);
        for letter in in_hand.map(Letter::Call).into_iter().chain(queue) {
            if let Letter::Call(call) = &letter {
                call.abort();
            }
            let _ = caught(|| drop(letter));
        }
    }

    /// Has the instance end after the present callback.
    pub(crate) fn stop(&self, why: StopReason) {
        let mut state = self.state();
        state.stop.get_or_insert(why);
        wake(state, WaitsFor::Order);
    }

    /// Has the instance told its part, before any message that still waits.
    pub(crate) fn set_role(&self, role: Role, token: Token) {
        self.command(|commands| commands.role = Some((role, token)));
    }

    /// Has the instance prepare its state after the present callback, and handle no more messages.
    pub(crate) fn freeze(&self, freeze: Freeze) {
        self.command(|commands| commands.freeze = Some(freeze));
    }

    /// Has the instance take the state of another copy after the present callback.
    pub(crate) fn take(&self, take: Take) {
        self.command(|commands| commands.take = Some(take));
    }

    /// Has the instance handle messages, whatever kept it from that.
    pub(crate) fn serve(&self, token: Token) {
        self.command(|commands| {
            commands.freeze = None;
            commands.serve = Some(token);
        });
    }

    fn command(&self, change: impl FnOnce(&mut PendingCommands)) {
        let mut state = self.state();
        change(state.commands.get_or_insert_default());
        wake(state, WaitsFor::Order);
    }

    /// Has the instance's task drop whatever it is doing.
    pub(crate) fn kill(&self) {
        let state = self.state();
        self.killed.store(true, Ordering::Release);
        wake(state, WaitsFor::Kill);
    }

    /// Whether the instance was killed.
    pub(crate) fn is_killed(&self) -> bool {
        self.killed.load(Ordering::Acquire)
    }

    /// Takes the messages that wait, oldest first. Direct calls go back to their callers, who send them again.
    pub(crate) fn drain(&self) -> Vec<Queued> {
        let queue = std::mem::take(&mut self.state().queue);
        // This runs in the driver, which must survive a user's `Serialize` and `Drop`.
        queue.into_iter().filter_map(|letter| caught(|| letter.forward()).ok()?).collect()
    }

    /// What comes next; pending until something does. Messages are kept back unless `serving`.
    pub(crate) fn poll_next(&self, serving: bool, cx: &mut Context<'_>) -> Poll<Next> {
        // Dropped after the lock: it may hold a user's reply.
        let _handled;
        let mut state = self.state();
        _handled = state.in_hand.take();
        if self.is_killed() {
            return Poll::Ready(Next::Killed);
        }
        if let Some(why) = state.stop.take() {
            return Poll::Ready(Next::Stop(why));
        }
        if let Some(next) = state.commands.as_mut().and_then(|commands| commands.next()) {
            return Poll::Ready(next);
        }
        state.commands = None;
        if serving && let Some(letter) = state.queue.pop_front() {
            if let Letter::Call(call) = &letter {
                state.in_hand = Some(call.clone());
            }
            // An idle child keeps no room.
            if state.queue.is_empty() && state.queue.capacity() > 4 {
                state.queue = VecDeque::new();
            }
            return Poll::Ready(Next::Message(letter));
        }
        state.waits_for = if serving { WaitsFor::Message } else { WaitsFor::Order };
        register(&mut state, cx);
        Poll::Pending
    }

    /// Wakes the task as soon as there is something to do. A plain yield would wake it in any case, and an idle thread with it.
    pub(crate) fn park(&self, cx: &Context<'_>) {
        let mut state = self.state();
        state.waits_for = WaitsFor::Message;
        register(&mut state, cx);
        if self.is_killed() || state.stop.is_some() || state.commands.is_some() || !state.queue.is_empty() {
            wake(state, WaitsFor::Message);
        }
    }

    /// Ready once the instance was killed. Whatever else arrives meanwhile does not wake the task.
    pub(crate) fn poll_killed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state();
        if self.is_killed() {
            return Poll::Ready(());
        }
        state.waits_for = WaitsFor::Kill;
        register(&mut state, cx);
        Poll::Pending
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No code that can panic runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Letter {
    fn forward(self) -> Option<Queued> {
        match self {
            Letter::Encoded(Envelope { payload, call }) => return Some(Queued { call, payload }),
            Letter::Call(call) => call.abort(),
            Letter::Cast(cast) => match cast.encode() {
                Ok(payload) => return Some(Queued { call: None, payload }),
                Err(error) => tracing::warn!(%error, "a cast is dropped: it cannot follow its child to another node"),
            },
        }
        None
    }
}

impl PendingCommands {
    fn next(&mut self) -> Option<Next> {
        if let Some(token) = self.serve.take() {
            return Some(Next::Serve(token));
        }
        if let Some((role, token)) = self.role.take() {
            return Some(Next::Role(role, token));
        }
        // A state that is to be taken is part of what is handed on.
        if let Some(take) = self.take.take() {
            return Some(Next::Take(take));
        }
        self.freeze.take().map(Next::Freeze)
    }
}

fn register(state: &mut State, cx: &Context<'_>) {
    match &mut state.waker {
        Some(waker) => waker.clone_from(cx.waker()),
        empty => *empty = Some(cx.waker().clone()),
    }
}

fn wake(mut state: MutexGuard<'_, State>, news: WaitsFor) {
    if news < state.waits_for {
        return;
    }
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}
