//! An instance's background work: timers, spawned tasks and deferred replies.

use std::fmt;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{self, Poll};

use smol_str::SmolStr;
use sync_wrapper::SyncWrapper;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use crate::child::Child;
use crate::child::context::Context;
use crate::instance::awake::Awake;
use crate::instance::catch_panic;
use crate::instance::current::CurrentInstance;
use crate::instance::deferral::MoveDeferral;
use crate::instance::grace::Grace;
use crate::instance::progress::OpenTask;
use crate::instance::reply::DeferredReplies;
use crate::instance::sources::Sources;
use crate::instance::timers::Timers;
use crate::instance::watches::{WatchReport, Watches};
use crate::runtime::wait::unless;
use crate::runtime::{AnyRuntime, BoxFuture};
#[cfg(feature = "streams")]
use crate::streams::{Inbox, PublishGuard, presence::Roster};

type Closure<C> = Box<dyn FnOnce(&mut C, &mut Context<C>) + Send>;
pub(crate) type AsyncClosure<C> =
    Box<dyn for<'a> FnOnce(&'a mut C, &'a mut Context<C>) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> + Send>;

/// An event that an instance sends to itself. Only the message of a named timer follows the child to another instance.
pub(crate) enum Event<C: Child> {
    Message(C::Message),
    Run(Closure<C>),
    #[cfg_attr(not(feature = "streams"), expect(dead_code, reason = "only subscribers have such callbacks"))]
    Await(AsyncClosure<C>),
    /// A spawned task has panicked.
    Panicked(SmolStr),
    WatchEnded(WatchReport),
}

/// A callback may hold `&Context` across an `await`, so all of this must be `Sync`. Futures, closures and messages are
/// only `Send`, and therefore lie in a [`SyncWrapper`].
pub(crate) struct Background<C: Child> {
    /// How many streamed replies are under way.
    pub(crate) streamed_replies: u32,
    /// Whether the core's latest report says that the instance has running work.
    pub(crate) has_reported_work: bool,
    pub(crate) timers: Timers<Event<C>>,
    pub(crate) tasks: Option<Tasks<C>>,
    pub(crate) sources: Option<Box<SyncWrapper<Sources<Event<C>>>>>,
    pub(crate) watches: Option<Box<Watches>>,
    pub(crate) deferred: Option<Arc<DeferredReplies<C>>>,
    pub(crate) grace: Option<Box<Grace>>,
    pub(crate) deferral: Option<Box<MoveDeferral>>,
    #[cfg(feature = "streams")]
    pub(crate) publishing: Option<PublishGuard>,
    #[cfg(feature = "streams")]
    pub(crate) inbox: Option<Box<Inbox<C>>>,
    #[cfg(feature = "streams")]
    pub(crate) roster: Option<Box<Roster>>,
    is_timers_turn: bool,
    is_sources_turn: bool,
}

impl<C: Child> Default for Background<C> {
    fn default() -> Self {
        Self {
            streamed_replies: 0,
            has_reported_work: false,
            timers: Timers::default(),
            tasks: None,
            sources: None,
            watches: None,
            deferred: None,
            grace: None,
            deferral: None,
            #[cfg(feature = "streams")]
            publishing: None,
            #[cfg(feature = "streams")]
            inbox: None,
            #[cfg(feature = "streams")]
            roster: None,
            is_timers_turn: false,
            is_sources_turn: false,
        }
    }
}

impl<C: Child> Background<C> {
    /// Polls for the next event. The subscriptions alternate with all other events.
    pub(crate) fn poll_event(
        &mut self,
        runtime: &AnyRuntime,
        awake: &Awake,
        cx: &mut task::Context<'_>,
    ) -> Poll<Event<C>> {
        #[cfg(feature = "streams")]
        if let Some(has_turn) = self.inbox.as_ref().map(|inbox| inbox.has_turn) {
            for is_for_inbox in [has_turn, !has_turn] {
                let polled = match &mut self.inbox {
                    Some(inbox) if is_for_inbox => inbox.poll_event(cx),
                    _ => self.poll_own_event(runtime, awake, cx),
                };
                if let (Poll::Ready(_), Some(inbox)) = (&polled, &mut self.inbox) {
                    inbox.has_turn = !is_for_inbox;
                    return polled;
                }
            }
            return Poll::Pending;
        }

        self.poll_own_event(runtime, awake, cx)
    }

    /// The sources alternate with the timers and the spawned tasks.
    fn poll_own_event(&mut self, runtime: &AnyRuntime, awake: &Awake, cx: &mut task::Context<'_>) -> Poll<Event<C>> {
        for is_for_sources in [self.is_sources_turn, !self.is_sources_turn] {
            let polled = match &mut self.sources {
                None => return self.poll_timers_and_tasks(runtime, awake, cx),
                Some(sources) if is_for_sources => sources.get_mut().poll_event(runtime, cx),
                Some(_) => self.poll_timers_and_tasks(runtime, awake, cx),
            };
            if polled.is_ready() {
                self.is_sources_turn = !is_for_sources;
                return polled;
            }
        }

        Poll::Pending
    }

    /// Polls for the next event from a timer or a spawned task. When both have events ready, they alternate.
    fn poll_timers_and_tasks(
        &mut self,
        runtime: &AnyRuntime,
        awake: &Awake,
        cx: &mut task::Context<'_>,
    ) -> Poll<Event<C>> {
        let Some(tasks) = &mut self.tasks else { return self.timers.poll_due(runtime, awake, cx) };
        for timers in [self.is_timers_turn, !self.is_timers_turn] {
            let polled = if timers {
                self.timers.poll_due(runtime, awake, cx).map(Some)
            } else {
                tasks.events.poll_recv(cx).map(|queued| queued.map(|(event, _)| event))
            };
            if let Poll::Ready(Some(event)) = polled {
                self.is_timers_turn = !timers;
                return Poll::Ready(event);
            }
        }

        Poll::Pending
    }

    /// Polls only for the results and closures of spawned tasks.
    pub(crate) fn poll_task_result(&mut self, cx: &mut task::Context<'_>) -> Poll<Event<C>> {
        if let Some(tasks) = &mut self.tasks
            && let Poll::Ready(Some((event, _))) = tasks.events.poll_recv(cx)
        {
            return Poll::Ready(event);
        }

        self.sources
            .as_mut()
            .map_or(Poll::Pending, |sources| sources.get_mut().poll_open_task(cx))
    }
}

type Queued<C> = (Event<C>, Hold);

/// The resource that a queued event holds.
pub(super) enum Hold {
    /// A closure from a [`SelfSender`] takes room, unless the instance's own callback has sent it.
    Room { _permit: Option<OwnedSemaphorePermit> },
    /// A task's result takes none: each task has only one, and a handover would miss a result that waited for room.
    Task { _open: OpenTask },
}

/// The tasks that an instance has spawned. Dropping this cancels them.
pub(crate) struct Tasks<C: Child> {
    sender: mpsc::UnboundedSender<Queued<C>>,
    room: Arc<Semaphore>,
    pub(super) events: mpsc::UnboundedReceiver<Queued<C>>,
    pub(crate) running: TaskCounter,
}

impl<C: Child> Tasks<C> {
    pub(crate) fn new(capacity: usize) -> Self {
        let (sender, events) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(capacity.min(Semaphore::MAX_PERMITS)));
        Self { sender, room, events, running: TaskCounter::default() }
    }

    pub(crate) fn sender(&self, instance: CurrentInstance) -> SelfSender<C> {
        SelfSender(self.sender.clone(), AssertUnwindSafe(self.room.clone()), instance)
    }

    /// A task that runs `work` and sends its result to the instance.
    pub(crate) fn task(&self, open: OpenTask, work: impl Future<Output = Event<C>> + Send + 'static) -> BoxFuture<()> {
        let sender = self.sender.clone();
        let running = self.running.enter();
        Box::pin(async move {
            let mut work = pin!(Some(work));
            let polled = poll_fn(|cx| poll_caught(work.as_mut(), cx));
            let unsent = match unless(sender.closed(), polled).await {
                Ok(event) => sender.send((event, Hold::Task { _open: open })).err(),
                Err(()) => None,
            };

            // Ignore panics while dropping `work` and its unsent result: either one is left over only if the instance
            // has already ended.
            let _ = catch_panic(|| work.set(None));
            let _ = catch_panic(|| drop(unsent));
            drop(running);
        })
    }
}

/// Runs `work` until `cancelled` completes, and drops `work` before it returns. A panic becomes an event.
pub(super) async fn cancellable<C: Child>(
    cancelled: impl Future,
    work: impl Future<Output = Event<C>>,
) -> Option<Event<C>> {
    let mut work = pin!(Some(work));
    let event = unless(cancelled, poll_fn(|cx| poll_caught(work.as_mut(), cx))).await.ok();
    catch_panic(|| work.set(None)).err().map(Event::Panicked).or(event)
}

fn poll_caught<C: Child>(
    work: Pin<&mut Option<impl Future<Output = Event<C>>>>,
    cx: &mut task::Context<'_>,
) -> Poll<Event<C>> {
    let step = catch_panic(|| work.as_pin_mut().map_or(Poll::Pending, |work| work.poll(cx)));
    step.unwrap_or_else(|text| Poll::Ready(Event::Panicked(text)))
}

/// Counts running tasks.
#[derive(Default)]
pub(crate) struct TaskCounter(watch::Sender<()>);

impl TaskCounter {
    /// A task holds this value until it has dropped its future.
    pub(super) fn enter(&self) -> watch::Receiver<()> {
        self.0.subscribe()
    }

    /// A future that completes when all tasks have ended; `None` if no task is running.
    pub(crate) fn ended(&self) -> Option<impl Future<Output = ()> + Send + use<>> {
        let running = self.0.clone();
        (!running.is_closed()).then_some(async move { running.closed().await })
    }
}

/// Runs closures on one instance from other tasks: see [`Context::self_sender`]. Cheap to clone.
pub struct SelfSender<C: Child>(mpsc::UnboundedSender<Queued<C>>, AssertUnwindSafe<Arc<Semaphore>>, CurrentInstance);

/// The instance has ended. The closure was not run.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the instance has ended: stop sending to it")]
pub struct InstanceEnded;

process_hub_core::debug_as_sentence!(InstanceEnded);

impl<C: Child> SelfSender<C> {
    /// Queues a closure, which the instance runs between two messages. Waits while `mailbox_capacity` closures are
    /// queued, except in the instance's own callbacks.
    ///
    /// # Errors
    /// When the instance has ended. Closures that are still queued when it ends are dropped.
    pub async fn send(&self, run: impl FnOnce(&mut C, &mut Context<C>) + Send + 'static) -> Result<(), InstanceEnded> {
        // Only the instance makes room, so its own callback would wait for ever.
        let permit = if CurrentInstance::get() == Some(self.2) {
            None
        } else {
            let acquired = unless(self.0.closed(), self.1.clone().acquire_owned()).await;
            Some(acquired.ok().and_then(Result::ok).ok_or(InstanceEnded)?)
        };

        self.0
            .send((Event::Run(Box::new(run)), Hold::Room { _permit: permit }))
            .map_err(|_| InstanceEnded)
    }
}

impl<C: Child> Clone for SelfSender<C> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), AssertUnwindSafe(self.1.clone()), self.2)
    }
}

impl<C: Child> fmt::Debug for SelfSender<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SelfSender").finish_non_exhaustive()
    }
}
