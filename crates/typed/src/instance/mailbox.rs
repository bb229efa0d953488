//! The mailbox of one instance: a bounded, ordered queue that allocates only for the messages it holds.
//!
//! The mailbox also carries the loop's commands, which overtake the messages. [The parent module](super) explains the
//! states that those commands lead to.
//!
//! | party | does | with |
//! |---|---|---|
//! | the loop, and a link on a direct route | appends encoded messages | `push`, `push_within` |
//! | a local handle on a direct route | appends typed messages | `push_call`, `push_cast` |
//! | the loop | commands the task | `begin`, `serve`, `set_role`, `accept_state`, `freeze`, `stop`, `kill` |
//! | the task | takes its next action: a kill first, then a stop, another command, or a message | `poll_next` |
//! | the loop | takes back the unhandled messages, after a snapshot or the instance's end | `drain`, `close` |
//!
//! The mailbox itself refuses a message only when it is full, even if the instance is frozen or has ended. So the loop
//! closes the direct route before it drains the queue, or a late message would be left behind.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::__private::host::idle;
use process_hub_core::__private::host::room::{RoomWait, Usage, cast_capacity};
use process_hub_core::Time;
use process_hub_core::driver::{Belongings, CallKey, Queued, StateUse, StopReason, Trace};
use process_hub_core::id::Token;
use process_hub_core::spec::Role;

use crate::instance::catch_panic;
use crate::instance::current::CurrentInstance;
use crate::instance::direct::message::{AnyCall, AnyCast};
use crate::instance::direct::remote::SharedShortcut;
use crate::instance::overload::CallWindow;
use crate::instance::own_casts::OwnCasts;
use crate::instance::progress::{Blocking, CallbackProgress, OpenTasks, SnapshotProgress};
use crate::instance::timers::awaited::MoveBeginning;

/// After this many direct casts to one mailbox, the sender yields, so that the child gets a chance to run even if both
/// share a thread.
const CASTS_BEFORE_YIELD: u8 = 32;

/// The least capacity that a kind can choose, as [`Child::MAILBOX_CAPACITY`](crate::Child::MAILBOX_CAPACITY) promises.
const MIN_CAPACITY: u32 = 2;

/// An empty queue keeps a buffer of up to this many slots. That is the first allocation of a `VecDeque`, so a child
/// that receives one message at a time does not allocate for each.
const MAX_IDLE_SLOTS: usize = 4;

/// An entry of the queue: an encoded message from the driver or a link, or a [direct](crate::instance::direct) call or cast.
#[derive(Debug)]
pub(crate) enum MailboxEntry {
    Encoded(Envelope),
    Call(Arc<dyn AnyCall>, Option<Trace>),
    Cast(Box<dyn AnyCast>, Option<Trace>),
}

/// One message on its way to a child.
#[derive(Debug)]
pub(crate) struct Envelope {
    pub(crate) payload: Bytes,
    pub(crate) call: Option<CallKey>,
    /// `None` for a cast, and for a call that has come without a deadline.
    pub(crate) window: Option<CallWindow>,
    pub(crate) trace: Option<Trace>,
    /// The shortcut that has delivered the call, and may take its reply.
    pub(crate) shortcut: Option<Arc<SharedShortcut>>,
}

/// The next action for an instance's task.
#[derive(Debug)]
pub(crate) enum NextAction {
    /// Stop, without handling queued messages.
    Stop(StopReason),
    /// Run `begin_serving` with this fencing token, and handle nothing yet.
    Begin(Token),
    /// Start or resume handling messages.
    Serve,
    /// Look for messages and events again, after a hold.
    Release,
    /// Notify the child of its new role, and use this fencing token from now on.
    Role(Role, Token),
    /// Prepare the child's state for a successor, and handle no more messages.
    Freeze(Freeze),
    /// A move waits for the instance's running work.
    MoveBegins(MoveBeginning),
    /// The snapshot is needed now, so wait no longer for running work.
    CutWork,
    /// Adopt or merge the state of another copy of the child.
    AcceptState(AcceptState),
    /// Handle a message.
    Message(MailboxEntry),
    /// The instance was killed: end without any further callback.
    Killed,
}

/// A command to prepare the child's state for a handover, by the deadline `until`.
#[derive(Debug, Default)]
pub(crate) struct Freeze {
    pub(crate) attempt: u32,
    pub(crate) until: Time,
    /// The snapshot's time, which begins again if the instance is [busy](SnapshotProgress).
    pub(crate) timeout: Duration,
    /// The deadline of the node's leave.
    pub(crate) leave_by: Option<Time>,
    /// The latest time until which the instance may wait for its running work.
    pub(crate) work_by: Time,
}

impl Freeze {
    /// How long other work may delay the snapshot: half of the time that remains, also of a leave. The other half is
    /// for the state.
    pub(super) fn spare_time(&self, now: Time) -> Duration {
        let end = self.leave_by.map_or(self.until, |leave_by| leave_by.min(self.until));
        end.since(now) / 2
    }
}

/// A command to adopt or merge another copy's state, by the deadline `until`.
#[derive(Debug)]
pub(crate) struct AcceptState {
    pub(crate) state: Bytes,
    pub(crate) belongings: Option<Box<Belongings>>,
    pub(crate) why: StateUse,
    pub(crate) until: Time,
}

/// An instance's queue, written by the driver, links and local callers, and read by the instance's task. A tokio channel
/// would preallocate room for messages that most children never get, which adds up with a hundred thousand children.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    state: Mutex<State>,
    // Checked before each poll of a callback, so it is kept outside the lock.
    killed: AtomicBool,
    /// Whether messages and events must wait, because another copy may be the one that survives a heal.
    is_held: AtomicBool,
    /// Whether the driver waits for the task to take a message.
    is_room_awaited: AtomicBool,
    /// Whether the instance has stopped for a move or a leave.
    has_moved: AtomicBool,
    /// How often the idle timer has fired since the last message.
    idle_ticks: AtomicU8,
    pub(crate) progress: CallbackProgress,
    pub(crate) blocking: Blocking,
    pub(crate) own_casts: OwnCasts,
    pub(crate) snapshot: SnapshotProgress,
    pub(crate) open_tasks: OpenTasks,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<MailboxEntry>,
    stop: Option<StopReason>,
    // Boxed, because most children never receive any of these commands.
    commands: Option<Box<PendingCommands>>,
    // Set only while the task waits for its next action, or waits in a callback that a kill must interrupt.
    waker: Option<Waker>,
    waits_for: WaitsFor,
    /// The direct call that the task is handling.
    current_call: Option<Arc<dyn AnyCall>>,
    /// Whether this mailbox is on the list of the watchdog, which periodically looks for unanswered direct calls.
    is_watched: bool,
    /// The direct casts since a sender last yielded.
    casts: u8,
    /// The capacity that the kind has chosen.
    capacity: Option<NonZeroU32>,
}

/// Selects the events that wake the task. Each variant includes the events of the variants below it: a task that waits
/// for a message is also woken by a command or a kill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum WaitsFor {
    /// A message.
    #[default]
    Message,
    /// A command. The instance handles no messages at present.
    Command,
    /// Only a kill, because a callback is running.
    Kill,
}

/// Commands from the driver that the task has not read yet. A newer command replaces an older one of the same type.
#[derive(Debug, Default)]
struct PendingCommands {
    begin: Option<Token>,
    serve: bool,
    release: bool,
    role: Option<(Role, Token)>,
    freeze: Option<Freeze>,
    accept_state: Option<AcceptState>,
    move_beginning: Option<MoveBeginning>,
    cut_work: bool,
    /// The latest time until which a stop for a move may wait for running work.
    work_by: Option<Time>,
}

/// The outcome of [`Mailbox::push_call`].
pub(crate) enum PushedCall {
    /// If `is_unwatched`, the caller must register the mailbox with the watchdog, which looks for unanswered calls.
    Queued { is_unwatched: bool },
    /// The mailbox has no room.
    Full,
}

/// The outcome of [`Mailbox::push_cast`].
pub(crate) enum PushedCast<T> {
    /// If `should_yield`, the sender should let other tasks run.
    Queued { should_yield: bool },
    /// The mailbox is half full, and returns the cast.
    HalfFull(Box<T>),
}

impl Mailbox {
    /// Appends a message, and returns the waker that the caller must wake. Returns the message as the error if the
    /// mailbox is full. `capacity` is the node's number, which the kind may have replaced.
    pub(crate) fn push(&self, envelope: Envelope, capacity: usize) -> Result<Option<Waker>, Envelope> {
        let mut state = self.state();
        if state.queue.len() >= state.capacity(capacity) {
            return Err(envelope);
        }
        state.queue.push_back(MailboxEntry::Encoded(envelope));
        Ok(state.take_waker(WaitsFor::Message))
    }

    /// Like [`Mailbox::push`], within the casts' share of the mailbox if `is_half`. Also returns the room that is left.
    pub(crate) fn push_within(
        &self,
        envelope: Envelope,
        capacity: usize,
        is_half: bool,
    ) -> Option<(Option<Waker>, usize)> {
        let mut state = self.state();
        let room = RoomWait::new(is_half).free(state.usage(capacity)).checked_sub(1)?;
        state.queue.push_back(MailboxEntry::Encoded(envelope));
        Some((state.take_waker(WaitsFor::Message), room))
    }

    /// Appends a direct call (a call from the same node that bypasses the driver).
    pub(crate) fn push_call(&self, call: Arc<dyn AnyCall>, trace: Option<Trace>, capacity: usize) -> PushedCall {
        let mut state = self.state();
        if state.queue.len() >= state.capacity(capacity) {
            return PushedCall::Full;
        }

        state.queue.push_back(MailboxEntry::Call(call, trace));
        let watched = std::mem::replace(&mut state.is_watched, true);
        wake(state, WaitsFor::Message);
        PushedCall::Queued { is_unwatched: !watched }
    }

    /// Appends a direct cast.
    pub(crate) fn push_cast<T: AnyCast>(&self, cast: Box<T>, trace: Option<Trace>, capacity: usize) -> PushedCast<T> {
        let mut state = self.state();
        if state.queue.len() >= cast_capacity(state.capacity(capacity)) {
            return PushedCast::HalfFull(cast);
        }

        if CurrentInstance::get() == Some(CurrentInstance::of(self)) {
            self.own_casts.note_sent(state.queue.len());
        }

        state.queue.push_back(MailboxEntry::Cast(cast, trace));
        state.casts = (state.casts + 1) % CASTS_BEFORE_YIELD;
        let should_yield = state.casts == 0;
        wake(state, WaitsFor::Message);
        PushedCast::Queued { should_yield }
    }

    /// Marks all unanswered direct calls as slow, so that their callers start timers for their deadlines.
    pub(crate) fn set_calls_slow(&self) {
        let mut state = self.state();
        state.is_watched = false;
        if let Some(call) = &state.current_call {
            call.set_slow();
        }

        for entry in &state.queue {
            if let MailboxEntry::Call(call, _) = entry {
                call.set_slow();
            }
        }
    }

    /// Aborts the direct calls and drops the other messages. Called once the instance has ended and local callers can
    /// no longer reach this mailbox.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        let current_call = state.current_call.take();
        let queue = std::mem::take(&mut state.queue);
        drop(state);

        // Outside the lock, because dropping a message runs user code.
        let current_call = current_call.map(|call| MailboxEntry::Call(call, None));
        for entry in current_call.into_iter().chain(queue) {
            if let MailboxEntry::Call(call, _) = &entry {
                call.abort();
            }
            let _ = catch_panic(|| drop(entry));
        }
    }

    /// Stops the instance after the current callback. Returns the waker that the caller must wake.
    #[must_use]
    pub(crate) fn stop(&self, why: StopReason) -> Option<Waker> {
        let mut state = self.state();
        state.stop.get_or_insert(why);
        state.take_waker(WaitsFor::Command)
    }

    /// Like [`Mailbox::stop`], but lets the instance wait for its running work until `work_by`.
    #[must_use]
    pub(crate) fn stop_after_work(&self, why: StopReason, work_by: Time) -> Option<Waker> {
        let mut state = self.state();
        state.stop.get_or_insert(why);
        state.commands.get_or_insert_default().work_by = Some(work_by);
        state.take_waker(WaitsFor::Command)
    }

    /// The deadline of [`Mailbox::stop_after_work`], right after the task has read that stop.
    pub(super) fn work_deadline_of_stop(&self) -> Option<Time> {
        self.state().commands.as_ref()?.work_by
    }

    /// Lets the instance choose the timers that its move waits for.
    pub(crate) fn announce_move(&self, beginning: MoveBeginning) {
        self.command(|commands| commands.move_beginning = Some(beginning));
    }

    /// Ends a frozen instance's wait for its running work.
    pub(crate) fn cut_work(&self) {
        self.command(|commands| commands.cut_work = true);
    }

    pub(super) fn note_moved(&self) {
        self.has_moved.store(true, Ordering::Relaxed);
    }

    #[cfg_attr(
        not(feature = "streams"),
        expect(dead_code, reason = "only a streamed reply names the cause of its end")
    )]
    pub(crate) fn has_moved(&self) -> bool {
        self.has_moved.load(Ordering::Relaxed)
    }

    /// Notifies the instance of its role, ahead of any queued message.
    pub(crate) fn set_role(&self, role: Role, token: Token) {
        self.command(|commands| {
            // A passive copy has seen none of the child's messages, so its idle time begins again.
            self.idle_ticks.store(0, Ordering::Relaxed);
            commands.role = Some((role, token));
        });
    }

    /// Makes the instance prepare its state after the current callback, and handle no more messages.
    pub(crate) fn freeze(&self, freeze: Freeze) {
        self.snapshot.ask();
        self.command(|commands| commands.freeze = Some(freeze));
    }

    /// Makes the instance take the state of another copy after the current callback.
    pub(crate) fn accept_state(&self, take: AcceptState) {
        self.command(|commands| commands.accept_state = Some(take));
    }

    /// Makes a standby or a frozen instance begin to serve. Cancels a freeze command that the task has not read yet.
    pub(crate) fn begin(&self, token: Token) {
        self.command(|commands| {
            commands.freeze = None;
            commands.move_beginning = None;
            commands.cut_work = false;
            commands.begin = Some(token);
        });
    }

    /// Lets the instance handle messages, after it has begun.
    pub(crate) fn serve(&self) {
        self.command(|commands| commands.serve = true);
    }

    /// Lets messages and events wait after the current callback, or ends that wait.
    pub(crate) fn set_held(&self, is_held: bool) {
        if self.is_held.swap(is_held, Ordering::Relaxed) && !is_held {
            self.command(|commands| commands.release = true);
        }
    }

    #[inline]
    pub(super) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Relaxed)
    }

    fn command(&self, change: impl FnOnce(&mut PendingCommands)) {
        let mut state = self.state();
        change(state.commands.get_or_insert_default());
        wake(state, WaitsFor::Command);
    }

    /// Kills the instance: its task drops the running callback, if any, and ends.
    pub(crate) fn kill(&self) {
        let state = self.state();
        self.killed.store(true, Ordering::Release);
        wake(state, WaitsFor::Kill);
    }

    /// Whether the instance was killed.
    pub(crate) fn is_killed(&self) -> bool {
        self.killed.load(Ordering::Acquire)
    }

    /// How many messages are queued.
    pub(crate) fn len(&self) -> usize {
        self.state().queue.len()
    }

    /// Whether the next message is a call with a deadline.
    pub(super) fn is_call_next(&self) -> bool {
        matches!(
            self.state().queue.front(),
            Some(MailboxEntry::Call(..) | MailboxEntry::Encoded(Envelope { window: Some(_), .. }))
        )
    }

    /// How many messages are queued, and how many fit.
    pub(crate) fn usage(&self, capacity: usize) -> Usage {
        self.state().usage(capacity)
    }

    /// The room that `free` finds in the [usage](Self::usage). Without room, the task reports its next message.
    pub(crate) fn room_or_watch(&self, capacity: usize, free: impl FnOnce(Usage) -> usize) -> usize {
        let state = self.state();
        let free = free(state.usage(capacity));
        self.is_room_awaited.store(free == 0, Ordering::Relaxed);
        free
    }

    /// Whether the task must report that it has taken a message.
    #[inline]
    pub(super) fn take_room_watch(&self) -> bool {
        self.is_room_awaited.load(Ordering::Relaxed) && self.is_room_awaited.swap(false, Ordering::Relaxed)
    }

    pub(super) fn set_capacity(&self, capacity: u32) {
        self.state().capacity = NonZeroU32::new(capacity.max(MIN_CAPACITY));
    }

    /// Begins the idle time again, for activity that does not pass through the queue.
    #[cfg(feature = "streams")]
    pub(crate) fn note_activity(&self) {
        self.idle_ticks.store(0, Ordering::Relaxed);
    }

    /// Counts a period of the idle timer.
    pub(super) fn count_idle_tick(&self, is_busy: bool) {
        // Without the lock, this count could overwrite the reset of `set_role`.
        let _state = self.state();
        let ticks = idle::count_tick(self.idle_ticks.load(Ordering::Relaxed), is_busy);
        self.idle_ticks.store(ticks, Ordering::Relaxed);
    }

    /// Whether the kind's idle time has passed since the last message, and no message waits.
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.state();
        idle::is_over(self.idle_ticks.load(Ordering::Relaxed), state.queue.len())
    }

    /// Takes the queued messages, oldest first. Direct calls go back to their callers, which send them again.
    /// Calls `lose` for each cast that cannot be encoded.
    pub(crate) fn drain(&self, mut lose: impl FnMut()) -> Vec<Queued> {
        let queue = std::mem::take(&mut self.state().queue);
        // Catch panics: forwarding a message runs the user's `Serialize` and `Drop` code, which must not crash the
        // driver.
        let forwarded = queue.into_iter().filter_map(|entry| match entry {
            MailboxEntry::Encoded(Envelope { payload, call, trace, .. }) => Some(Queued::new(call, payload, trace)),
            MailboxEntry::Call(call, _) => {
                let _ = catch_panic(move || call.abort());
                None
            }
            MailboxEntry::Cast(cast, trace) => {
                let Ok(Ok(payload)) = catch_panic(|| cast.encode()) else {
                    lose();
                    return None;
                };
                Some(Queued::new(None, payload, trace))
            }
        });

        forwarded.collect()
    }

    /// Polls for the task's next action. Messages stay queued unless `serving` is set.
    pub(crate) fn poll_next(&self, serving: bool, cx: &mut Context<'_>) -> Poll<NextAction> {
        // Declared before the lock guard so that it is dropped after the lock is released: the finished call may hold a
        // reply, whose `drop` is user code.
        let _handled;
        let mut state = self.state();
        _handled = state.current_call.take();
        if self.is_killed() {
            return Poll::Ready(NextAction::Killed);
        }

        // If the task runs late, a lock's stop may have caught up with its request for the last snapshot.
        let is_asked = state.must_freeze();
        if let Some(why) = state.stop.take_if(|why| !(is_asked && *why == StopReason::Locked)) {
            return Poll::Ready(NextAction::Stop(why));
        }
        if let Some(next) = state.commands.as_mut().and_then(|commands| commands.next()) {
            return Poll::Ready(next);
        }

        // All commands are read, so free their box.
        state.commands = None;

        if serving && let Some(entry) = state.queue.pop_front() {
            self.idle_ticks.store(0, Ordering::Relaxed);
            self.own_casts.note_taken();
            if let MailboxEntry::Call(call, _) = &entry {
                state.current_call = Some(call.clone());
            }

            // Free the buffer, so that an idle child uses little memory.
            if state.queue.is_empty() && state.queue.capacity() > MAX_IDLE_SLOTS {
                state.queue = VecDeque::new();
            }
            return Poll::Ready(NextAction::Message(entry));
        }

        state.waits_for = if serving { WaitsFor::Message } else { WaitsFor::Command };
        register(&mut state, cx);
        Poll::Pending
    }

    /// Registers the task's waker, and wakes it only if there is work. A plain yield would always wake the task, and
    /// would also wake an idle thread.
    pub(crate) fn park(&self, cx: &Context<'_>) {
        let mut state = self.state();
        state.waits_for = WaitsFor::Message;
        register(&mut state, cx);
        if self.is_killed() || state.stop.is_some() || state.commands.is_some() || !state.queue.is_empty() {
            wake(state, WaitsFor::Message);
        }
    }

    /// Ready once the instance was killed. Messages and commands that arrive meanwhile do not wake the task.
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
        // Poisoning can be ignored: no code that can panic runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn must_freeze(&self) -> bool {
        self.commands.as_ref().is_some_and(|commands| commands.freeze.is_some())
    }

    fn capacity(&self, of_node: usize) -> usize {
        self.capacity.map_or(of_node, |capacity| capacity.get() as usize)
    }

    fn usage(&self, of_node: usize) -> Usage {
        Usage { queued: self.queue.len(), capacity: self.capacity(of_node) }
    }

    /// The task's waker, if it waits for this kind of event.
    fn take_waker(&mut self, event: WaitsFor) -> Option<Waker> {
        self.waker.take_if(|_| event >= self.waits_for)
    }
}

impl MailboxEntry {
    /// Takes the trace in which the message was sent.
    pub(crate) fn take_trace(&mut self) -> Option<Trace> {
        let (MailboxEntry::Encoded(Envelope { trace, .. })
        | MailboxEntry::Call(_, trace)
        | MailboxEntry::Cast(_, trace)) = self;
        trace.take()
    }
}

impl PendingCommands {
    fn next(&mut self) -> Option<NextAction> {
        if let Some(token) = self.begin.take() {
            return Some(NextAction::Begin(token));
        }
        if std::mem::take(&mut self.serve) {
            return Some(NextAction::Serve);
        }
        if std::mem::take(&mut self.release) {
            return Some(NextAction::Release);
        }
        if let Some((role, token)) = self.role.take() {
            return Some(NextAction::Role(role, token));
        }

        // Run a pending `AcceptState` before a pending `Freeze`, so that the state handed to a successor includes the
        // state just received from another copy.
        if let Some(take) = self.accept_state.take() {
            return Some(NextAction::AcceptState(take));
        }

        if let Some(beginning) = self.move_beginning.take() {
            return Some(NextAction::MoveBegins(beginning));
        }
        if let Some(freeze) = self.freeze.take() {
            return Some(NextAction::Freeze(freeze));
        }

        std::mem::take(&mut self.cut_work).then_some(NextAction::CutWork)
    }
}

fn register(state: &mut State, cx: &Context<'_>) {
    match &mut state.waker {
        Some(waker) => waker.clone_from(cx.waker()),
        empty => *empty = Some(cx.waker().clone()),
    }
}

fn wake(mut state: MutexGuard<'_, State>, event: WaitsFor) {
    let waker = state.take_waker(event);
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}
