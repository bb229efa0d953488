//! The work that runs only while an instance serves. The core decides when that is: from a start or `Effect::BeginServing`
//! until `Effect::TakeState` or `Effect::Stop`.

use std::future::ready;
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use tokio::sync::oneshot;

use crate::child::context::Context;
use crate::child::{Child, ServeCause, has_begin_serving};
use crate::instance::background::{Event, cancellable};
use crate::instance::mailbox::Mailbox;
use crate::instance::progress::OpenTask;
use crate::instance::sources::{Source, Sources, Task, TaskKey};
use crate::instance::{Interruption, Outcome, catch_panic, handle_message, outcome};
use crate::observe::witness::{Narrator, Topic};

/// How a move treats a task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TaskRole {
    /// A handover waits for the task, and a move that cuts it off is reported.
    Work,
    /// The task is dropped before the snapshot.
    Attached,
    /// The task ends with its instance, as a watch does.
    Helper,
}

/// # Connections
impl<C: Child> Context<C> {
    /// Reads `stream` while this instance serves, and runs `then` on the child with each item, and with `None` if the
    /// stream ends by itself. Call this in [`Child::begin_serving`].
    ///
    /// The stream is polled only between callbacks, and each item is handled before the next is taken. The stream is
    /// dropped before [`Child::prepare_handover`] and [`Child::stop`]. A panic in the stream fails the instance.
    pub fn attach_stream<T: Send + 'static>(
        &mut self,
        stream: impl Stream<Item = T> + Send + 'static,
        then: impl Fn(&mut C, Option<T>, &mut Self) + Clone + Send + 'static,
    ) -> TaskKey {
        let events = stream
            .map(Some)
            .chain(stream::once(ready(None)))
            .map(move |item| run(item, then.clone()));
        self.sources().insert(Source::Stream(Box::pin(events)))
    }

    /// [`Context::attach_stream`] for items whose handling must `await`: each is a message for [`Child::handle`]. To
    /// learn of the stream's end, chain a last message to the stream.
    pub fn attach_messages(&mut self, stream: impl Stream<Item = C::Message> + Send + 'static) -> TaskKey {
        self.sources().insert(Source::Stream(Box::pin(stream.map(Event::Message))))
    }

    /// Like [`Context::spawn`], but `work` runs only while this instance serves, and begins after the current callback.
    /// Call this in [`Child::begin_serving`].
    ///
    /// The task is dropped before [`Child::prepare_handover`] and [`Child::stop`]. A handover first runs the closures
    /// that the task has queued, and `then` if the task has finished.
    pub fn attach_task<T: Send + 'static>(
        &mut self,
        work: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(&mut C, T, &mut Self) + Send + 'static,
    ) -> TaskKey {
        self.keyed_task(async { run(work.await, then) }, TaskRole::Attached)
    }

    /// Like [`Context::spawn`], and returns a key for [`Context::cancel_task`]. Results arrive in no certain order.
    pub fn spawn_cancellable<T: Send + 'static>(
        &mut self,
        work: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(&mut C, T, &mut Self) + Send + 'static,
    ) -> TaskKey {
        self.keyed_task(async { run(work.await, then) }, TaskRole::Work)
    }

    /// Like [`Context::spawn_cancellable`], for a task that is meant to end with its instance. A move neither waits for
    /// the task nor reports it.
    pub(crate) fn spawn_helper<T: Send + 'static>(
        &mut self,
        work: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(&mut C, T, &mut Self) + Send + 'static,
    ) -> TaskKey {
        self.keyed_task(async { run(work.await, then) }, TaskRole::Helper)
    }

    /// Drops a stream at once, or a task at its current `await`. Its `then` runs no more, even if the task has finished.
    /// Does nothing if the stream or the task is gone.
    pub fn cancel_task(&mut self, key: TaskKey) {
        if let Some(sources) = self.used_sources() {
            sources.cancel(key);
        }
    }

    pub(super) fn keyed_task(
        &mut self,
        work: impl Future<Output = Event<C>> + Send + 'static,
        role: TaskRole,
    ) -> TaskKey {
        let is_attached = role == TaskRole::Attached;
        let (keep, cancelled) = oneshot::channel();
        let (finish, result) = oneshot::channel();
        let counted = (self.tasks().running.enter(), is_attached.then(|| self.sources().attached_tasks.enter()));
        let body = Box::pin(async move {
            if let Some(event) = cancellable(cancelled, work).await {
                let _ = catch_panic(|| drop(finish.send(event)));
            }
            drop(counted);
        });

        let open = (role == TaskRole::Work).then(|| OpenTask::new(&self.mailbox));
        let mut task = Task { unspawned: None, cancel_guard: Some(keep), result, is_attached, open };
        if is_attached {
            task.unspawned = Some(body);
        } else {
            self.hub().runtime().spawn(body);
        }

        self.sources().insert(Source::Task(task))
    }

    pub(crate) fn sources(&mut self) -> &mut Sources<Event<C>> {
        self.background
            .get_or_insert_default()
            .sources
            .get_or_insert_default()
            .get_mut()
    }

    fn used_sources(&mut self) -> Option<&mut Sources<Event<C>>> {
        Some(self.background.as_mut()?.sources.as_mut()?.get_mut())
    }

    fn queued_results(&self) -> usize {
        self.background
            .as_ref()
            .and_then(|it| it.tasks.as_ref())
            .map_or(0, |tasks| tasks.events.len())
    }
}

fn run<C: Child, T: Send + 'static>(
    value: T,
    then: impl FnOnce(&mut C, T, &mut Context<C>) + Send + 'static,
) -> Event<C> {
    Event::Run(Box::new(|child, ctx| then(child, value, ctx)))
}

/// Runs [`Child::begin_serving`], unless the instance has never ceased to serve: a move can be aborted that early.
pub(super) async fn begin<C: Child>(child: &mut C, ctx: &mut Context<C>) {
    let Some(cause) = ctx.next_serve_cause.take() else { return };
    if !has_begin_serving::<C>() && ctx.used_sources().is_some_and(|it| std::mem::take(&mut it.has_detached)) {
        crate::log::warn!(
            hub = %ctx.hub().id(), id = %ctx.id(),
            "a child resumes after an aborted move without its attached streams and tasks: attach them in `begin_serving`"
        );
    }

    if let (ServeCause::Started, Some(background)) = (cause, &mut ctx.background) {
        background.timers.mark_started();
    }
    if !ctx.is_ending() {
        child.begin_serving(cause, ctx).await;
    }
}

/// Drops the attached streams and tasks, and waits until the tasks have released their resources.
pub(super) async fn detach<C: Child>(ctx: &mut Context<C>) {
    ctx.next_serve_cause.get_or_insert(ServeCause::Resumed);
    let Some(sources) = ctx.used_sources() else { return };
    sources.detach();
    if let Some(ended) = sources.attached_tasks.ended() {
        Box::pin(ended).await;
    }
}

/// Handles the closures and results that wait at this moment. Returns an outcome if one of them ends the instance.
///
/// Results without a key get only `spare_time`. A long queue would otherwise cost the whole state at the end of a
/// leave.
pub(super) async fn drain<C: Child>(
    child: &mut C,
    ctx: &mut Context<C>,
    mailbox: &Mailbox,
    spare_time: Duration,
) -> Option<Outcome> {
    let until = ctx.node_time() + spare_time;
    let finished: Vec<_> = ctx
        .used_sources()
        .map(|it| it.finished().map(Some).collect())
        .unwrap_or_default();
    let has_keyed_results = !finished.is_empty();

    // A task has sent its closures before it has finished.
    for task in std::iter::repeat_n(None, ctx.queued_results()).chain(finished) {
        if !has_keyed_results && ctx.node_time() >= until {
            let count = ctx.queued_results();
            crate::log::warn!(
                hub = %ctx.hub().id(), id = %ctx.id(), count,
                "the snapshot lacks results of tasks, because handling them takes too long: raise `state_query_timeout`"
            );
            break;
        }

        let event = match task {
            Some(key) => ctx.used_sources()?.take_result(key),
            None => ctx
                .background
                .as_mut()?
                .tasks
                .as_mut()?
                .events
                .try_recv()
                .ok()
                .map(|(event, _)| event),
        };

        let handled = match event {
            _ if mailbox.is_killed() => outcome(ctx, Some(Interruption::Killed { panicked: false })),
            Some(Event::Message(message)) => handle_message(child, ctx, mailbox, message, None).await,
            Some(Event::Run(run)) => {
                let cut = catch_panic(|| run(child, ctx)).err().map(Interruption::Panicked);
                outcome(ctx, cut)
            }
            Some(Event::Await(run)) => super::run_async(child, ctx, mailbox, run).await,
            Some(Event::Panicked(text)) => outcome(ctx, Some(Interruption::Panicked(text))),
            Some(Event::WatchEnded(end)) => super::watches::report(child, ctx, mailbox, end).await,
            None => Outcome::Done,
        };

        if ctx.is_ending() || matches!(handled, Outcome::Ended(_)) {
            return Some(handled);
        }
    }

    None
}

/// Reports the tasks, and the closures and results of tasks, that an ending instance has not handled.
pub(super) fn report_dropped_results<C: Child>(ctx: &mut Context<C>) {
    let narrator = Narrator::of(ctx);
    let count = ctx.queued_results() + ctx.used_sources().map_or(0, |sources| sources.finished().count());
    if count > 0 {
        crate::log::debug!(hub = %ctx.hub().id(), id = %ctx.id(), count, "results of tasks are dropped, because their instance ends");
        narrator.note_on(Topic::Loss, format_args!("ends, and results of its tasks are dropped unhandled: {count}"));
    }

    let running = (ctx.mailbox.open_tasks.count() as usize).saturating_sub(count);
    if running > 0 {
        narrator.note_on(Topic::Loss, format_args!("ends, and its tasks are dropped unfinished: {running}"));
    }
}
