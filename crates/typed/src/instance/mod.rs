//! One running child: its mailbox, and the task that runs its callbacks.
//!
//! # Who owns what
//!
//! | party | owns | reaches the others through |
//! |---|---|---|
//! | the core | the decision that an instance starts, serves, freezes or stops | effects, which the loop applies |
//! | the loop (`event_loop/children`) | the instance's table entry, stop deadline and direct route | the mailbox |
//! | the task ([`run`]) | the child's value and its [`Context`], with timers and deferred replies | [`Report`]s |
//! | handles and links | no part of the instance | the loop, or the mailbox while a [route](crate::instance::direct) is open |
//!
//! They share only the [`Mailbox`], which holds the messages and the loop's commands. Only the task runs the child's
//! callbacks, one at a time, and it reads a command only between two of them. A kill does not wait for that.
//!
//! # States
//!
//! The task's side of the state is its place in [`run`], and its [`Duty`]. The loop keeps its own side in `Instance`,
//! which is ahead of the task for a command, and behind the task for a report.
//!
//! | state | the task | leaves on | for |
//! |---|---|---|---|
//! | delayed | is not spawned yet, because a lost node may return | the end of the delay | starting |
//! | | | a stop | ended |
//! | starting | runs `start`, and `begin_serving` unless it is a standby | success: `Started` | serving, standby |
//! | | | an error | ended |
//! | standby | handles no messages, and awaits its predecessor's state | `Begin` | beginning |
//! | beginning | runs `begin_serving`, reports `ServingBegun`, and handles nothing | `Serve` | serving |
//! | | | `Freeze` | frozen |
//! | serving | handles messages, timers and the results of tasks | `Freeze` | frozen |
//! | | | the child's own wish to end | stopping |
//! | frozen | awaits running work and deferred replies, runs `prepare_handover`, and reports `State` | `Begin` | beginning |
//! | stopping | runs `stop` | the callback's return | ended |
//! | ended | drops the child, awaits its spawned tasks, and reports `Exited` or `StartFailed` | | |
//!
//! `Begin`, `Serve`, `Freeze` and `Stop` are commands ([`NextAction`]). `Stop` leads from every state after starting to
//! stopping, in a move after the same [`grace`]. A panic or a kill ends the instance without `stop`.
//!
//! The loop kills an instance shortly before its stop deadline. A callback that blocks its thread survives the kill, so
//! at the deadline the loop reports the end itself, unless the hub has chosen [`OnBlocked::Wait`](crate::OnBlocked).
//!
//! # Messages that are left
//!
//! The task never forwards its mailbox. The loop takes the messages out, and returns them to the core:
//!
//! | the task reports | the loop, in `Children::apply_event` | the core receives |
//! |---|---|---|
//! | `State` with an empty `queued` | replaces the event with one that has the messages | `State` with the messages |
//! | its end | removes the instance | `Unhandled`, and then the end |

mod admission;
pub(crate) mod awake;
pub(crate) mod background;
pub(crate) mod beginning;
pub(crate) mod belongings;
pub(crate) mod current;
mod debts;
pub(crate) mod deferral;
pub(crate) mod direct;
mod grace;
mod handover;
mod idle;
pub(crate) mod mailbox;
pub(crate) mod overload;
pub(crate) mod own_casts;
pub(crate) mod presence;
pub(crate) mod progress;
pub(crate) mod reply;
mod serving;
pub(crate) mod sources;
mod spans;
#[cfg(test)]
mod tests;
pub(crate) mod timers;
mod watches;

use std::any::Any;
use std::future::{Future, poll_fn, ready};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{self, Poll};

use process_hub_core::Time;
use process_hub_core::driver::{ChildEvent, ExitReason, StopReason};
use process_hub_core::id::{ChildId, Token};
use process_hub_core::spec::{ChildSpec, Role};
use smol_str::SmolStr;

use crate::child::codec;
use crate::child::context::Context;
use crate::child::unread;
use crate::child::{Child, ChildError, StartCause, StopCause, truncated};
use crate::instance::background::{AsyncClosure, Event};
use crate::instance::beginning::Duty;
use crate::instance::grace::AfterGrace;
use crate::instance::mailbox::{Freeze, Mailbox, NextAction};
use crate::instance::overload::Overload;
use crate::instance::reply::Caller;
use crate::observe::spans::Callback;
use crate::runtime::wait::yield_now;
use crate::shared::{Hub, Report};

/// Everything needed to run an instance.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) hub: Hub,
    pub(crate) spec: Arc<ChildSpec>,
    pub(crate) sequence: u64,
    pub(crate) token: Token,
    pub(crate) role: Role,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) standby: bool,
    pub(crate) cause: StartCause,
}

/// How many callbacks an instance runs without waiting before it yields to other tasks.
const CALLBACKS_BEFORE_YIELD: u8 = 64;

/// Why a callback did not return.
enum Interruption {
    Panicked(SmolStr),
    Killed {
        /// Whether the callback's future panicked when it was dropped.
        panicked: bool,
    },
}

/// The failure reason of an instance that was killed during its start.
pub(crate) const KILLED_EARLY: SmolStr = SmolStr::new_static("was stopped while it started");

/// The task of one instance. Reports its start, its replies and its end.
///
/// The future is little larger than the child's own value: each callback's future is boxed, and freed when it
/// completes. With a hundred thousand children, the size of an idle child dominates memory use.
pub(crate) fn run<C: Child>(job: Job) -> impl Future<Output = ()> + Send {
    let scope = spans::root_scope::<C>(&job.hub, &job.spec.id, Callback::Start);
    run_after_start(spans::in_scope(scope, Box::pin(begin::<C>(job))))
}

/// Like [`run`], and shows a unit test the context of the started instance.
pub(crate) fn run_observed<C: Child>(
    job: Job,
    observe: impl FnOnce(&mut Context<C>) + Send + 'static,
) -> impl Future<Output = ()> + Send {
    run_after_start(Box::pin(async {
        let mut alive = begin::<C>(job).await?;
        observe(&mut alive.ctx);
        Some(alive)
    }))
}

#[expect(clippy::manual_async_fn, reason = "an `async fn` would store its argument twice")]
fn run_after_start<C: Child>(
    beginning: spans::Boxed<'static, Option<LiveInstance<C>>>,
) -> impl Future<Output = ()> + Send {
    async move {
        let mut alive = beginning.await;
        let Some(here) = &mut alive else { return };

        report(&here.ctx, ChildEvent::Started);
        here.should_park = here.ctx.waits_only_for_messages();
        if !here.should_park {
            yield_now().await;
        }

        let reason = {
            // Catch panics around the whole loop, because user code also runs between callbacks: it decodes messages
            // and creates timer messages.
            let mut serving = pin!(here.serve());
            poll_fn(|cx| match catch_panic(|| serving.as_mut().poll(cx)) {
                Ok(polled) => polled.map(Ok),
                Err(text) => Poll::Ready(Err(text)),
            })
            .await
        };

        let reason = reason.unwrap_or_else(|text| {
            note_panic(&here.ctx);
            ExitReason::Error(text)
        });
        end(alive, reason);
    }
}

/// An instance that has started.
struct LiveInstance<C: Child> {
    child: C,
    ctx: Context<C>,
    mailbox: Arc<Mailbox>,
    // Whether the last action was a message. If so, a due timer or a task's result goes next.
    last_was_message: bool,
    // Callbacks since the task last waited or yielded.
    callbacks_since_yield: u8,
    // Whether the task returns to the runtime before its next action: see `Outcome::Reported`.
    should_park: bool,
    running: Option<Callback>,
    // The hub's change round in which the instance has last reported a change.
    reported_round: u16,
    overload: Overload,
}

/// Starts an instance. If the start fails, reports the failure to the driver and returns `None`.
async fn begin<C: Child>(job: Job) -> Option<LiveInstance<C>> {
    let Job { hub, spec, sequence, token, role, mailbox, standby, cause } = job;
    if let Some(witness) = hub.witness() {
        witness.instance_begins(hub.id(), &spec);
    }

    mailbox.progress.callback_begins();
    if let Some(capacity) = C::MAILBOX_CAPACITY {
        mailbox.set_capacity(capacity);
    }

    let args = catch_panic(|| codec::decode_args_with_ignored::<C>(&spec.args));
    let mut ctx = Context::<C>::new(hub, mailbox.clone(), spec, sequence, token, role, cause);
    if standby {
        ctx.duty = Duty::Standby;
    } else if cause == StartCause::Moved {
        ctx.duty = Duty::Beginning;
    }

    let started = match args {
        Ok(Ok(args)) => {
            let args = unread::take(&ctx, args, "its start");
            let start = async {
                let mut child = C::start(args, &mut ctx).await?;
                if !standby {
                    serving::begin(&mut child, &mut ctx).await;
                }
                ctx.report_move_deferral(&child);
                Ok(child)
            };

            guarded(&mailbox, start).await
        }
        Ok(Err(error)) => Ok(Err(ChildError::new(format!("its arguments do not fit: {error}")))),
        Err(text) => Err(Interruption::Panicked(text)),
    };

    mailbox.blocking.report(&ctx, Some(Callback::Start));
    let reason = match started {
        Ok(Ok(child))
            if ctx.duty == Duty::Beginning
                && let Some(reason) = ctx.failure() =>
        {
            Box::pin(beginning::abort_start(child, &mut ctx, &mailbox)).await;
            reason
        }
        Ok(Ok(child)) => {
            if ctx.duty == Duty::Beginning {
                ctx.serve();
            }
            if mailbox.work_deadline_of_stop().is_some() {
                // The move has found nothing to hand over, so the instance must not begin to change its state.
                ctx.duty = Duty::Frozen;
            }
            idle::set_timer(&mut ctx, &mailbox);
            return Some(LiveInstance::new(child, ctx, mailbox));
        }
        Ok(Err(error)) => error.into_text(),
        Err(Interruption::Panicked(text)) => {
            note_panic(&ctx);
            text
        }
        Err(Interruption::Killed { panicked }) => {
            if panicked {
                note_panic(&ctx);
            }
            KILLED_EARLY
        }
    };

    mailbox.progress.callback_ends();
    let hub = ctx.hub().clone();
    let sequence = ctx.sequence();
    let tasks = ctx.tasks_ended();
    drop_guarded(&hub, ctx);
    report_end(&hub, sequence, tasks, ChildEvent::StartFailed { reason });
    None
}

/// Drops an instance and its timers, and only then reports its end: a successor may need the resources that they hold.
fn end<C: Child>(alive: Option<LiveInstance<C>>, reason: ExitReason) {
    let Some(LiveInstance { child, mut ctx, mailbox, .. }) = alive else { return };
    mailbox.progress.callback_ends();
    mailbox.open_tasks.seal();
    mailbox.own_casts.warn_if_restarting(&ctx, &reason);
    serving::report_dropped_results(&mut ctx);

    let hub = ctx.hub().clone();
    let sequence = ctx.sequence();
    let tasks = ctx.tasks_ended();
    let id = ctx.id().clone();

    // Drop the deferred calls first, so that their callers get `Gone` rather than an error about a dropped responder.
    drop_guarded(&hub, ctx.background.as_mut().and_then(|background| background.deferred.take()));

    let child_panic = drop_guarded(&hub, child);
    let context_panic = drop_guarded(&hub, ctx);
    if let Some(text) = child_panic.or(context_panic) {
        log_late_panic(&hub, &id, &text);
    }
    report_end(&hub, sequence, tasks, ChildEvent::Exited { reason });
}

/// Logs a panic in `stop` or `drop`. The first reason for the end stands: a finished job must not run again, and a
/// stopped child may be continuing elsewhere.
fn log_late_panic(hub: &Hub, id: &ChildId, error: &str) {
    crate::log::error!(hub = %hub.id(), %id, error, "a child panicked as it ended");
}

/// Reports the end of an instance once its spawned tasks have ended, too.
fn report_end(hub: &Hub, sequence: u64, tasks: Option<impl Future<Output = ()> + Send + 'static>, end: ChildEvent) {
    let Some(tasks) = tasks else { return hub.shared().report(sequence, end) };
    let shared = hub.shared().clone();
    hub.runtime().spawn(Box::pin(async move {
        tasks.await;
        shared.report(sequence, end);
    }));
}

/// Drops a value that may run user code in its `drop`. Returns the panic's text if that panics.
fn drop_guarded<T>(hub: &Hub, value: T) -> Option<SmolStr> {
    let panicked = catch_panic(move || drop(value)).err();
    if panicked.is_some() {
        hub.shared().node.stats.children_panicked.increment();
    }
    panicked
}

fn note_panic<C: Child>(ctx: &Context<C>) {
    ctx.hub().shared().node.stats.children_panicked.increment();
}

/// How a callback ended.
enum Outcome {
    /// The instance continues with its next action.
    Done,
    /// The callback has sent an encoded reply, and so has woken the driver or a link's writer. The instance yields
    /// before it continues, because that task may need to run on this thread.
    Reported,
    /// The instance has ended for this reason.
    Ended(ExitReason),
}

impl<C: Child> LiveInstance<C> {
    fn new(child: C, ctx: Context<C>, mailbox: Arc<Mailbox>) -> Self {
        Self {
            child,
            ctx,
            mailbox,
            last_was_message: false,
            callbacks_since_yield: 0,
            should_park: false,
            running: None,
            reported_round: 0,
            overload: Overload::default(),
        }
    }

    /// Runs callbacks until the instance ends.
    async fn serve(&mut self) -> ExitReason {
        loop {
            self.ctx.report_move_deferral(&self.child);
            self.callbacks_since_yield += 1;
            if self.callbacks_since_yield == CALLBACKS_BEFORE_YIELD {
                self.callbacks_since_yield = 0;
                yield_now().await;
            }

            if self.ctx.duty == Duty::Serving
                && self.ctx.hub().witness().is_some_and(|witness| witness.fails_instance())
            {
                self.ctx.fail("a fault of the simulation");
            }

            let outcome = match self.ctx.take_end() {
                Some(cause) => {
                    self.running = Some(Callback::Stop);
                    let scope = spans::root_scope::<C>(self.ctx.hub(), self.ctx.id(), Callback::Stop);
                    spans::in_scope(scope, Box::pin(stop(&mut self.child, &mut self.ctx, &self.mailbox, cause)))
                }
                None => {
                    self.mailbox.progress.callback_ends();
                    let todo = poll_fn(|cx| self.poll_todo(cx)).await;
                    self.mailbox.progress.callback_begins();
                    self.last_was_message = matches!(todo, Todo::Inbox(NextAction::Message(_)));

                    if self.mailbox.take_room_watch() {
                        self.ctx.hub().shared().report(self.ctx.sequence(), Report::Room);
                    }
                    self.running = self.callback_of(&todo);

                    if crate::observe::spans::are_on() {
                        self.traced_callback(todo)
                    } else {
                        self.callback(todo)
                    }
                }
            };
            let outcome = outcome.await;
            self.mailbox.blocking.report(&self.ctx, self.running);

            match outcome {
                Outcome::Done => {}
                Outcome::Reported => self.should_park = true,
                Outcome::Ended(reason) => return reason,
            }
        }
    }

    /// Polls for the next action. Commands come first, so that nothing keeps a child from stopping. After that,
    /// messages alternate with the child's own events (timers and task results). Unless the instance serves, neither
    /// messages nor events are handled, except that events still run during the grace of a move.
    fn poll_todo(&mut self, cx: &mut task::Context<'_>) -> Poll<Todo<C>> {
        let Self { ctx, mailbox, last_was_message, callbacks_since_yield, should_park, .. } = self;
        let is_serving = ctx.duty == Duty::Serving && !mailbox.is_held();

        if std::mem::take(should_park) {
            *callbacks_since_yield = 0;
            mailbox.park(cx);
            return Poll::Pending;
        }

        if is_serving && *last_was_message && ctx.background.is_some() {
            // Poll as if the instance did not serve, so that only a command goes ahead of the event.
            if let Poll::Ready(command) = mailbox.poll_next(false, cx) {
                return Poll::Ready(Todo::Inbox(command));
            }
            if let Poll::Ready(event) = ctx.poll_event(cx) {
                return Poll::Ready(Todo::Background(event));
            }
        }

        if !is_serving && matches!(ctx.grace(), Some(AfterGrace::Stop(_))) {
            // The stop has overtaken any other command.
            if mailbox.poll_killed(cx).is_ready() {
                return Poll::Ready(Todo::Inbox(NextAction::Killed));
            }
        } else if let Poll::Ready(next) = mailbox.poll_next(is_serving, cx) {
            return Poll::Ready(Todo::Inbox(next));
        }

        if ctx.background.is_some() {
            let polled = if is_serving {
                ctx.poll_event(cx)
            } else if ctx.grace().is_some() {
                match ctx.take_ended_grace(cx) {
                    Some(AfterGrace::Snapshot(freeze)) => return Poll::Ready(Todo::Prepare(freeze)),
                    Some(AfterGrace::Stop(why)) => return Poll::Ready(Todo::Stop(why)),
                    None => ctx.poll_event_in_grace(cx),
                }
            } else {
                Poll::Pending
            };
            if let Poll::Ready(event) = polled {
                return Poll::Ready(Todo::Background(event));
            }
        }

        *callbacks_since_yield = 0;
        Poll::Pending
    }

    /// Returns the future that carries out `todo`.
    fn callback(&mut self, todo: Todo<C>) -> Pin<Box<dyn Future<Output = Outcome> + Send + '_>> {
        let Self { child, ctx, mailbox, reported_round, overload, .. } = self;
        match todo {
            Todo::Background(Event::Message(message)) => Box::pin(handle_message(child, ctx, mailbox, message, None)),
            Todo::Background(Event::Run(run)) => {
                let result = mailbox.blocking.timed(|| catch_panic(|| run(child, ctx)));
                let interruption = result.err().map(Interruption::Panicked);
                Box::pin(ready(outcome(ctx, interruption)))
            }
            Todo::Background(Event::Await(run)) => Box::pin(run_async(child, ctx, mailbox, run)),
            Todo::Background(Event::WatchEnded(end)) => Box::pin(watches::report(child, ctx, mailbox, end)),
            Todo::Background(Event::Panicked(text)) => {
                Box::pin(ready(outcome(ctx, Some(Interruption::Panicked(text)))))
            }
            Todo::Inbox(NextAction::Message(entry)) => match admission::admit(ctx, overload, entry) {
                Some((message, caller)) => {
                    let is_own = mailbox.own_casts.is_own(caller.is_none());
                    let round = ctx.hub().shared().change_round.load(Ordering::Relaxed);
                    if round != *reported_round && round != 0 && !is_own && !C::only_reads(&message) {
                        *reported_round = round;
                        report(ctx, ChildEvent::Changed);
                    }
                    Box::pin(handle_message(child, ctx, mailbox, message, caller))
                }
                None => Box::pin(async {
                    yield_now().await;
                    Outcome::Done
                }),
            },
            Todo::Inbox(NextAction::Role(role, token)) => {
                ctx.set_role(role, token);
                Box::pin(async move {
                    let interruption = guarded(mailbox, async { child.role_changed(role, ctx).await }).await.err();
                    outcome(ctx, interruption)
                })
            }
            Todo::Inbox(NextAction::Freeze(freeze)) => {
                ctx.duty = Duty::Frozen;
                // A child that has failed to resume gets another try, since only its value has the state.
                ctx.take_failure();
                match ctx.begin_grace_of_snapshot(freeze) {
                    Some(freeze) => Box::pin(handover::prepare(child, ctx, mailbox, freeze)),
                    None => Box::pin(ready(Outcome::Done)),
                }
            }
            Todo::Prepare(freeze) => Box::pin(handover::prepare(child, ctx, mailbox, freeze)),
            Todo::Inbox(NextAction::AcceptState(take)) => Box::pin(handover::accept_state(child, ctx, mailbox, take)),
            Todo::Inbox(NextAction::Begin(token)) => {
                ctx.duty = Duty::Beginning;
                ctx.set_token(token);
                if let Some(background) = &mut ctx.background {
                    background.grace = None;
                    background.timers.forget_move();
                }
                Box::pin(beginning::begin_serving(child, ctx, mailbox))
            }
            Todo::Inbox(NextAction::Serve) => {
                ctx.serve();
                Box::pin(ready(Outcome::Done))
            }
            Todo::Inbox(NextAction::Release) => Box::pin(ready(Outcome::Done)),
            Todo::Inbox(NextAction::MoveBegins(beginning)) => {
                ctx.note_move(beginning);
                Box::pin(ready(Outcome::Done))
            }
            Todo::Inbox(NextAction::CutWork) => {
                ctx.cut_wait_for_work();
                Box::pin(ready(Outcome::Done))
            }
            Todo::Inbox(NextAction::Stop(why)) if ctx.begin_grace_of_stop(why) => Box::pin(ready(Outcome::Done)),
            Todo::Inbox(NextAction::Stop(why)) | Todo::Stop(why) => {
                let cause = ctx.take_failure().unwrap_or(StopCause::Told(why));
                Box::pin(stop(child, ctx, mailbox, cause))
            }
            Todo::Inbox(NextAction::Killed) => Box::pin(ready(Outcome::Ended(ExitReason::Killed))),
        }
    }
}

async fn run_async<C: Child>(child: &mut C, ctx: &mut Context<C>, mailbox: &Mailbox, run: AsyncClosure<C>) -> Outcome {
    let interruption = guarded(mailbox, async { run(child, ctx).await }).await.err();
    outcome(ctx, interruption)
}

/// Runs [`Child::stop`], the last callback.
async fn stop<C: Child>(child: &mut C, ctx: &mut Context<C>, mailbox: &Mailbox, cause: StopCause) -> Outcome {
    belongings::report_left_behind(ctx, mailbox, &cause);
    let has_moved = matches!(cause, StopCause::Told(StopReason::Moved | StopReason::Leaving));
    if has_moved {
        mailbox.note_moved();
    }

    let reason = match &cause {
        StopCause::Told(_) => ExitReason::Shutdown,
        StopCause::Done => ExitReason::Normal,
        StopCause::Failed(error) => ExitReason::Error(error.clone().into_text()),
    };

    let last = async {
        serving::detach(ctx).await;
        child.stop(cause, ctx).await;
    };
    let interruption = guarded(mailbox, last).await.err();
    if has_moved {
        debts::settle(ctx, mailbox, debts::WAIT_AFTER_STOP).await;
    }

    match outcome(ctx, interruption) {
        Outcome::Done => Outcome::Ended(reason),
        Outcome::Ended(ExitReason::Error(error)) => {
            log_late_panic(ctx.hub(), ctx.id(), &error);
            Outcome::Ended(reason)
        }
        ended => ended,
    }
}

fn outcome<C: Child>(ctx: &Context<C>, interruption: Option<Interruption>) -> Outcome {
    match interruption {
        None => Outcome::Done,
        Some(Interruption::Killed { panicked }) => {
            if panicked {
                note_panic(ctx);
            }
            Outcome::Ended(ExitReason::Killed)
        }
        Some(Interruption::Panicked(text)) => {
            note_panic(ctx);
            Outcome::Ended(ExitReason::Error(text))
        }
    }
}

/// The task's next action.
enum Todo<C: Child> {
    Inbox(NextAction),
    Background(Event<C>),
    /// The grace before this snapshot is over.
    Prepare(Freeze),
    /// The grace before this stop is over.
    Stop(StopReason),
}

/// Handles a message, and answers its caller unless the child replies later.
async fn handle_message<C: Child>(
    child: &mut C,
    ctx: &mut Context<C>,
    mailbox: &Mailbox,
    message: C::Message,
    mut caller: Option<Caller<C>>,
) -> Outcome {
    if let Some(deferred) = ctx.deferred_replies() {
        deferred.discard_unbound();
    }

    let is_encoded = matches!(caller, Some(Caller::Encoded(..)));
    let deadline = ctx.call_deadline;
    // Pass the reply through a variable: as the future's output it would be moved through the layers of `guarded`,
    // which measurably slows a local call.
    let mut reply = None;
    let handle = async {
        reply = Some(child.handle(message, ctx).await);
        ctx.call_deadline = Time::ZERO;
        // Report the result of `Child::defer_move` to the driver before replying. A caller that receives a reply such
        // as "the job has begun" can then be sure that the child's move to another node is already deferred.
        ctx.report_move_deferral(child);
    };

    let outcome = match guarded(mailbox, handle).await {
        Ok(()) => {
            let is_deferred = ctx.deferred_replies().is_some_and(|deferred| deferred.bind(&mut caller));
            if !is_deferred && let Some(reply) = reply {
                if C::__is_error(&reply) && caller.as_ref().is_none_or(|it| it.has_gone(ctx.hub(), deadline)) {
                    ctx.hub().report_unreceived_reply::<C>(ctx.id(), &reply);
                }
                if let Some(caller) = caller {
                    caller.reply(ctx.hub(), ctx.sequence(), Ok(reply));
                }
            }

            Outcome::Done
        }
        Err(Interruption::Panicked(text)) => {
            // Count the panic in the node's statistics before the caller learns of it.
            let outcome = outcome(ctx, Some(Interruption::Panicked(text.clone())));
            ctx.report_ending(ExitReason::Error(text.clone()));
            if let Some(caller) = caller {
                caller.reply(ctx.hub(), ctx.sequence(), Err(text.clone()));
            }
            outcome
        }
        Err(killed) => return outcome(ctx, Some(killed)),
    };

    if is_encoded {
        if matches!(outcome, Outcome::Done) && ctx.waits_only_for_messages() {
            return Outcome::Reported;
        }
        yield_now().await;
    }

    outcome
}

/// Runs a callback. Ends early if it panics, and stops polling it once the instance is killed. Call the callback inside
/// the future passed here: a callback that is not an `async fn` may panic before it returns its future.
async fn guarded<T>(mailbox: &Mailbox, callback: impl Future<Output = T>) -> Result<T, Interruption> {
    let mut callback = pin!(Some(callback));
    let result = poll_fn(|cx| {
        if mailbox.is_killed() {
            return Poll::Ready(Err(Interruption::Killed { panicked: false }));
        }

        let step = || {
            callback
                .as_mut()
                .as_pin_mut()
                .map_or(Poll::Pending, |callback| callback.poll(cx))
        };

        let timed_step = || mailbox.blocking.timed(|| catch_panic(step));
        match current::CurrentInstance::of(mailbox).during(timed_step) {
            Ok(Poll::Ready(value)) => Poll::Ready(Ok(value)),
            Ok(Poll::Pending) => mailbox.poll_killed(cx).map(|()| Err(Interruption::Killed { panicked: false })),
            Err(text) => Poll::Ready(Err(Interruption::Panicked(text))),
        }
    })
    .await;

    // Dropping the callback's future runs user code, which may panic too.
    match (result, catch_panic(|| callback.set(None))) {
        (Err(Interruption::Killed { .. }), Err(_)) => Err(Interruption::Killed { panicked: true }),
        (Ok(_), Err(text)) => Err(Interruption::Panicked(text)),
        (result, _) => result,
    }
}

/// Like [`guarded`], but drops the callback and returns `None` if `end` completes first.
async fn guarded_until<T>(
    mailbox: &Mailbox,
    end: impl Future<Output = ()>,
    callback: impl Future<Output = T>,
) -> Result<Option<T>, Interruption> {
    let mut callback = pin!(Some(guarded(mailbox, callback)));
    let mut end = pin!(end);
    let result = poll_fn(|cx| {
        let polled = callback
            .as_mut()
            .as_pin_mut()
            .map_or(Poll::Pending, |callback| callback.poll(cx));
        match polled {
            Poll::Ready(called) => Poll::Ready(called.map(Some)),
            Poll::Pending => end.as_mut().poll(cx).map(|()| Ok(None)),
        }
    })
    .await;

    match catch_panic(|| callback.set(None)) {
        Err(text) if result.is_ok() => Err(Interruption::Panicked(text)),
        _ => result,
    }
}

fn report<C: Child>(ctx: &Context<C>, event: ChildEvent) {
    ctx.hub().shared().report(ctx.sequence(), event);
}

/// Runs `body`, and returns the panic's text if it panics. After a panic, the values that `body` used must only be
/// dropped.
pub(crate) fn catch_panic<T>(body: impl FnOnce() -> T) -> Result<T, SmolStr> {
    catch_unwind(AssertUnwindSafe(body)).map_err(|panic| panic_text(panic.as_ref()))
}

fn panic_text(panic: &(dyn Any + Send)) -> SmolStr {
    let text = panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    truncated(&format!("panicked: {}", text.unwrap_or("(no text)")))
}
