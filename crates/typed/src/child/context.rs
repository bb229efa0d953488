//! The context that a child's callbacks receive: its identity, timers, tasks and deferred replies.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use process_hub_core::Time;
use process_hub_core::driver::{ChildEvent, ExitReason};
use process_hub_core::id::{ChildId, Pid, Token};
use process_hub_core::spec::{ChildSpec, Metadata, Restart, Role};
use smol_str::SmolStr;

use crate::child::clock::Clock;
use crate::child::moment::Moment;
use crate::child::resources::MissingResource;
use crate::child::{Child, Reason, ServeCause, StartCause, StopCause};
use crate::instance::background::{Background, Event, SelfSender, Tasks};
use crate::instance::beginning::Duty;
use crate::instance::current::CurrentInstance;
use crate::instance::mailbox::Mailbox;
use crate::instance::presence::NO_DEADLINE;
use crate::instance::progress::OpenTask;
use crate::instance::reply::{DeferredReplies, Responder};
use crate::instance::timers::{MIN_PERIOD, TimerKey, Timers};
use crate::observe::witness::Narrator;
use crate::shared::{Hub, Report};

/// A child's view of itself and its hub. A call or a callback gets it by taking `ctx: &mut Context<Self>` as its last
/// parameter.
///
/// | to | usually call | or call |
/// |---|---|---|
/// | [know itself](#the-child-and-its-hub) | [`id`](Self::id), [`hub`](Self::hub), [`resource`](Self::resource) | [`start_cause`](Self::start_cause) to tell a first start from a move, and [`token`](Self::token) to fence writes |
/// | [read a clock](#clocks) | [`now`](Self::now) | [`wall_clock`](Self::wall_clock) for a date, and [`clock`](Self::clock) inside a task |
/// | [set a deadline](#named-timers) | [`set_timer`](Self::set_timer), which follows a move | [`run_after`](Self::run_after), if the timer should end with the instance |
/// | [repeat work](#named-timers) | [`set_interval`](Self::set_interval), which follows a move | [`run_every`](Self::run_every), if each instance has its own period |
/// | [do slow work](#tasks) | [`spawn`](Self::spawn) | [`spawn_message`](Self::spawn_message) if handling the result must `await`, [`spawn_cancellable`](Self::spawn_cancellable) to cancel the task, and [`self_sender`](Self::self_sender) for many results |
/// | [read a connection](#connections) | [`attach_stream`](Self::attach_stream) | [`attach_messages`](Self::attach_messages) if handling an item must `await`, and [`attach_task`](Self::attach_task) for a loop of your own |
/// | [answer later](#replies) | nothing: take a [`Responder`] as an argument | [`reply_later`](Self::reply_later) without the macro, [`caller_time_left`](Self::caller_time_left) for the caller's timeout, and [`stream`](#method.stream) for a reply of many items |
/// | [learn of another child's end](#watches) | [`watch`](Self::watch), which passes over moves | [`monitor`](Self::monitor) for one instance |
/// | [share events](#publishing) | [`publish`](#method.publish), [`subscribe`](#method.subscribe) | [`subscribers`](#method.subscribers) and [`send_to`](#method.send_to), if the child [knows its subscribers](crate::Presence) |
/// | [end](#ending) | [`stop`](Self::stop) | [`fail`](Self::fail) after an error |
#[cfg_attr(not(doctest), doc = include_str!("../examples/context.md"))]
pub struct Context<C: Child> {
    spec: Arc<ChildSpec>,
    hub: Hub,
    pub(crate) mailbox: Arc<Mailbox>,
    sequence: u64,
    token: Token,
    role: Role,
    cause: StartCause,
    /// The cause for the next [`Child::begin_serving`]; `None` while the instance serves.
    pub(crate) next_serve_cause: Option<ServeCause>,
    pub(crate) duty: Duty,
    /// The deadline of the call that is being handled, and otherwise zero.
    pub(crate) call_deadline: Time,
    end: Option<Box<StopCause>>,
    // Boxed, because most children have no timers, tasks or deferred replies.
    pub(crate) background: Option<Box<Background<C>>>,
}

impl<C: Child> Context<C> {
    pub(crate) fn new(
        hub: Hub,
        mailbox: Arc<Mailbox>,
        spec: Arc<ChildSpec>,
        sequence: u64,
        token: Token,
        role: Role,
        cause: StartCause,
    ) -> Self {
        Self {
            spec,
            hub,
            mailbox,
            sequence,
            token,
            role,
            cause,
            next_serve_cause: Some(ServeCause::Started),
            duty: Duty::Serving,
            call_deadline: Time::ZERO,
            end: None,
            background: None,
        }
    }
}

/// # The child and its hub
impl<C: Child> Context<C> {
    /// The child's name.
    #[must_use]
    pub fn id(&self) -> &ChildId {
        &self.spec.id
    }

    /// The spec that this instance was started from.
    #[must_use]
    pub fn spec(&self) -> &ChildSpec {
        &self.spec
    }

    /// The metadata when this instance started. [`ChildEntry::metadata`](crate::ChildEntry::metadata) is current.
    #[must_use]
    pub fn metadata(&self) -> &Metadata {
        &self.spec.metadata
    }

    /// The id of this instance.
    #[must_use]
    pub fn pid(&self) -> Pid {
        let member = self.hub.member();
        Pid { node: member.node.clone(), boot: member.boot, sequence: self.sequence }
    }

    /// This instance's fencing token: a value that lets an external resource reject requests from an instance that has
    /// been replaced. It is unique. [`Token`] documents when it is also greater than the tokens of all earlier owners.
    #[must_use]
    pub fn token(&self) -> &Token {
        &self.token
    }

    /// This instance's role among the child's copies.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    /// Why this instance was started.
    #[must_use]
    pub fn start_cause(&self) -> StartCause {
        self.cause
    }

    /// The child's hub on this node, to look up and call other children. A callback that awaits a call to its own
    /// instance gets [`CallError::SelfCall`](crate::CallError::SelfCall).
    #[must_use]
    pub fn hub(&self) -> &Hub {
        &self.hub
    }

    /// The value of type `T` that was passed to [`HubBuilder::resource`](crate::HubBuilder::resource) on this node.
    ///
    /// # Errors
    /// When no value of the type `T` was passed. That cannot happen for a type that [`Child::needs`] lists.
    pub fn resource<T: Any + Send + Sync>(&self) -> Result<Arc<T>, MissingResource> {
        self.hub.shared().resources.get(C::KIND)
    }
}

/// # Clocks
impl<C: Child> Context<C> {
    /// The monotonic clock; virtual in a simulation. A reading in the child's state stays right after a move.
    #[must_use]
    pub fn now(&self) -> Moment {
        Moment::of(self.node_time())
    }

    /// The same clock, as the core and the runtime count it.
    pub(crate) fn node_time(&self) -> Time {
        self.hub.runtime().now()
    }

    /// This node's wall clock, in whole milliseconds; virtual in a simulation. It may jump, and differs between nodes:
    /// measure spans with [`Context::now`].
    #[must_use]
    pub fn wall_clock(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.hub.runtime().wall_clock_ms())
    }

    /// The same clocks as a value that a task or a stream can own, for its timeouts and back-offs.
    #[must_use]
    pub fn clock(&self) -> Clock {
        Clock(self.hub.runtime().clone())
    }

    /// Waits for `span`. No message is handled meanwhile: to be called back instead, use [`Context::set_timer`].
    pub fn sleep(&self, span: Duration) -> impl Future<Output = ()> + Send + 'static + use<C> {
        let runtime = self.hub.runtime();
        runtime.sleep_until(runtime.now() + span)
    }
}

/// # Timers of one instance
impl<C: Child> Context<C> {
    /// Runs a closure on the child after `span`, between two messages. The timer ends with the instance, so use it for
    /// work that does too, such as the timeout of a [`Responder`]. For a deadline, use [`Context::set_timer`].
    ///
    /// A move waits for a timer that is pending when the move begins, if it is due within the time of a
    /// [task](Context::spawn). The node counts any other pending timer as dropped. Neither applies to a timer of `start`:
    /// the successor's `start` sets that one again, even if it has already fired.
    pub fn run_after(&mut self, span: Duration, run: impl FnOnce(&mut C, &mut Self) + Send + 'static) -> TimerKey {
        let now = self.node_time();
        self.timers().once(now, span, Event::Run(Box::new(run)))
    }

    /// Runs a closure on the child every `period`, first after one period. Periods missed because the child was busy
    /// are skipped. A period below 1 ms counts as 1 ms. The timer ends with the instance: for a period that continues
    /// through a move, use [`Context::set_interval`].
    pub fn run_every(
        &mut self,
        period: Duration,
        run: impl Fn(&mut C, &mut Self) + Clone + Send + 'static,
    ) -> TimerKey {
        let make = move || Event::Run(Box::new(run.clone()));
        let now = self.node_time();
        self.timers().every(now, period.max(MIN_PERIOD), Box::new(make))
    }

    pub(crate) fn timers(&mut self) -> &mut Timers<Event<C>> {
        let narrator = Narrator::of(self);
        let timers = &mut self.background.get_or_insert_default().timers;
        timers.narrator = narrator;
        timers
    }

    /// Cancels a timer; does nothing if it has already ended.
    pub fn cancel(&mut self, timer: TimerKey) {
        if let Some(background) = &mut self.background {
            background.timers.cancel(timer);
        }
    }
}

/// # Tasks
impl<C: Child> Context<C> {
    /// Runs `work` as a task of the hub's runtime, then runs `then` on the child with its result, between two messages.
    /// Results arrive in the order in which their tasks finish.
    ///
    /// The task is dropped when the instance ends, before the hub learns that the instance has ended. A panic in the
    /// task fails the instance. The task also runs in a standby.
    ///
    /// The task keeps the child from being idle, and a move waits for it: about 30 s at most, and in a leave half of the
    /// timeout. The node reports a task that a move then cuts off, and a leave fails for it. So for a connection or an
    /// endless loop, use [`Context::attach_stream`] or [`Context::attach_task`].
    #[cfg_attr(not(doctest), doc = include_str!("../examples/spawn.md"))]
    pub fn spawn<T: Send + 'static>(
        &mut self,
        work: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(&mut C, T, &mut Self) + Send + 'static,
    ) {
        self.spawn_event(async {
            let result = work.await;
            Event::Run(Box::new(|child, ctx| then(child, result, ctx)))
        });
    }

    /// [`Context::spawn`] for a task whose result is a message for [`Child::handle`]. The message is not encoded.
    pub fn spawn_message(&mut self, work: impl Future<Output = C::Message> + Send + 'static) {
        self.spawn_event(async { Event::Message(work.await) });
    }

    /// How many tasks this instance has spawned, and has not had the result of. Attached and cancelled tasks do not
    /// count. Use this to limit the tasks: a count in a field would move with the state, but the tasks do not.
    #[must_use]
    pub fn task_count(&self) -> usize {
        self.mailbox.open_tasks.count() as usize
    }

    fn spawn_event(&mut self, work: impl Future<Output = Event<C>> + Send + 'static) {
        let open = OpenTask::new(&self.mailbox);
        let task = self.tasks().task(open, work);
        self.hub.runtime().spawn(task);
    }

    /// Returns a handle through which a task can send closures to run on this instance. Use it for a task with many
    /// results. The reader of a socket belongs in [`Context::attach_stream`], which loses no item in a handover.
    pub fn self_sender(&mut self) -> SelfSender<C> {
        let instance = CurrentInstance::of(&self.mailbox);
        self.tasks().sender(instance)
    }

    pub(crate) fn tasks(&mut self) -> &Tasks<C> {
        let capacity = self.hub.shared().node.mailbox_capacity;
        self.background
            .get_or_insert_default()
            .tasks
            .get_or_insert_with(|| Tasks::new(capacity))
    }
}

/// # Replies
impl<C: Child> Context<C> {
    /// Takes over the reply to the call that [`Child::handle`] is handling: the value that `handle` returns is dropped,
    /// and the caller waits for the responder while the child handles other messages. See also [`Child::REPLY_GRACE`].
    ///
    /// Outside a call the responder is closed. If this is called twice for one call, only the second responder
    /// replies.
    pub fn reply_later(&mut self) -> Responder<C::Reply> {
        let deferred = &mut self.background.get_or_insert_default().deferred;
        deferred
            .get_or_insert_with(|| Arc::new(DeferredReplies::new(self.hub.clone(), self.spec.clone(), self.sequence)))
            .responder(self.call_deadline)
    }

    /// How much longer the caller of the message that [`Child::handle`] is handling will wait. Use it as the timeout of
    /// the calls and queries that the reply needs. `None` for a cast, and in any other callback.
    #[must_use]
    pub fn caller_time_left(&self) -> Option<Duration> {
        let has_deadline = self.call_deadline != Time::ZERO && self.call_deadline != NO_DEADLINE;
        has_deadline.then(|| self.call_deadline.since(self.node_time()))
    }
}

/// # Ending
impl<C: Child> Context<C> {
    /// Ends this instance normally after the current callback. A permanent child is restarted; any other is removed
    /// from the hub. The messages in its mailbox go to the next instance, or fail with `NotFound` if there is none.
    pub fn stop(&mut self) {
        self.end_with(StopCause::Done, ExitReason::Normal);
    }

    /// Fails this instance after the current callback, with a text or an error. The child is restarted unless it is
    /// temporary.
    pub fn fail<Sort>(&mut self, error: impl Reason<Sort>) {
        let error = error.into_error();
        self.end_with(StopCause::Failed(error.clone()), ExitReason::Error(error.into_text()));
    }

    fn end_with(&mut self, cause: StopCause, reason: ExitReason) {
        if self.end.is_none() {
            self.end = Some(Box::new(cause));
            self.report_ending(reason);
        }
    }

    /// Reports that this instance will exit by itself. Call this before the instance's last reply, so that the caller's
    /// next `get_or_start` does not return the exiting instance. A permanent child needs no report: its messages wait
    /// for the next instance.
    pub(crate) fn report_ending(&self, reason: ExitReason) {
        // The end of an instance that does not serve yet only aborts a move.
        if self.spec.restart != Restart::Permanent && matches!(self.duty, Duty::Serving | Duty::Frozen) {
            let hub = self.hub.shared();
            hub.report(self.sequence, Report::Ending(reason, hub.unapplied_endings.clone()));
        }
    }
}

impl<C: Child> Context<C> {
    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Whether the instance has yet to serve. The belongings that it makes until then count as those of its `start`.
    pub(crate) fn is_starting(&self) -> bool {
        self.next_serve_cause == Some(ServeCause::Started)
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.end.is_some()
    }

    pub(crate) fn take_end(&mut self) -> Option<StopCause> {
        self.end.take_if(|cause| !self.duty.delays_end(cause)).map(|cause| *cause)
    }

    /// The error that the child has passed to [`Context::fail`].
    pub(crate) fn failure(&self) -> Option<SmolStr> {
        match self.end.as_deref()? {
            StopCause::Failed(error) => Some(error.clone().into_text()),
            _ => None,
        }
    }

    pub(crate) fn take_failure(&mut self) -> Option<StopCause> {
        self.end
            .take_if(|cause| matches!(**cause, StopCause::Failed(_)))
            .map(|cause| *cause)
    }

    /// Lets the instance handle messages, or end if it has wished to meanwhile.
    pub(crate) fn serve(&mut self) {
        let was_delayed = matches!(self.duty, Duty::Standby | Duty::Beginning);
        self.duty = Duty::Serving;
        if was_delayed && self.is_ending() {
            self.report_ending(self.failure().map_or(ExitReason::Normal, ExitReason::Error));
        }

        #[cfg(feature = "streams")]
        self.announce_events();
    }

    pub(crate) fn set_role(&mut self, role: Role, token: Token) {
        self.role = role;
        self.token = token;
    }

    pub(crate) fn set_token(&mut self, token: Token) {
        self.token = token;
    }

    /// Reports the result of [`Child::defer_move`] to the driver, if it has changed. Likewise reports whether the instance
    /// has running work.
    pub(crate) fn report_move_deferral(&mut self, child: &C) {
        let has_work = self.has_work() || self.timers_may_delay_move();
        if let Some(background) = &mut self.background
            && std::mem::replace(&mut background.has_reported_work, has_work) != has_work
        {
            self.hub.shared().report(self.sequence, ChildEvent::Working { has_work });
        }

        let limit = child.defer_move();
        let deferral = match limit {
            Some(_) => Some(self.background.get_or_insert_default().deferral.get_or_insert_default()),
            None => self.background.as_mut().and_then(|background| background.deferral.as_mut()),
        };
        if let Some(unread) = deferral.and_then(|deferral| deferral.set(limit.unwrap_or_default())) {
            let hub = self.hub.shared();
            hub.report(self.sequence, Report::Deferral(unread, hub.remote.hold_replies()));
        }
    }

    pub(crate) fn waits_only_for_messages(&self) -> bool {
        self.end.is_none() && self.background.is_none()
    }

    pub(crate) fn deferred_replies(&self) -> Option<&DeferredReplies<C>> {
        self.background.as_ref()?.deferred.as_deref()
    }

    pub(crate) fn tasks_ended(&self) -> Option<impl Future<Output = ()> + Send + use<C>> {
        self.background.as_ref()?.tasks.as_ref()?.running.ended()
    }

    pub(crate) fn poll_timers(&mut self, cx: &mut task::Context<'_>) -> Poll<Event<C>> {
        match &mut self.background {
            Some(background) => background.timers.poll_due(self.hub.runtime(), &self.hub.shared().awake, cx),
            None => Poll::Pending,
        }
    }

    /// Polls for a timer that is due, or the result of a spawned task.
    pub(crate) fn poll_event(&mut self, cx: &mut task::Context<'_>) -> Poll<Event<C>> {
        match &mut self.background {
            Some(background) => background.poll_event(self.hub.runtime(), &self.hub.shared().awake, cx),
            None => Poll::Pending,
        }
    }
}

impl<C: Child> fmt::Debug for Context<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("id", self.id())
            .field("sequence", &self.sequence)
            .finish_non_exhaustive()
    }
}
