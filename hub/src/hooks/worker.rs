//! The task that runs a hub's hook handlers. It is separate from the driver (the node's event loop).

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::config::limits;
use process_hub_core::driver::ChildEvent;
use process_hub_core::hook::{HookEvent, HookKind};
use process_hub_core::spec::ChildSpec;
use smol_str::SmolStr;
use tokio::sync::mpsc;

use crate::events::HubEvent;
use crate::hooks::table::discard;
use crate::hooks::{Act, HookHandler};
use crate::instance::{caught, yield_now};
use crate::runtime::BoxFuture;
use crate::shared::Hub;

/// The most events queued for slow handlers. Further ones are dropped and counted.
const ROOM: usize = 65_536;
/// The time limit for running all alter handlers on one spec, queueing included. After that, the core stops waiting for
/// the altered spec.
const ALTER_LIMIT: Duration = Duration::from_secs(5);

/// An event or a spec to run handlers for.
#[derive(Debug)]
enum Job {
    Tell(HookEvent),
    Alter { sequence: u64, spec: Arc<ChildSpec>, until: Time },
}

/// The driver's end of the job queue. When it is dropped, the worker finishes the queued jobs and ends.
#[derive(Debug)]
pub(crate) struct Queue {
    jobs: mpsc::Sender<Job>,
    /// Whether a job was dropped since the queue was last half empty.
    is_full: bool,
}

impl Queue {
    /// Spawns the task that runs a hub's handlers.
    pub(crate) fn open(hub: Hub) -> Self {
        let (jobs, waiting) = mpsc::channel(ROOM);
        let runtime = hub.runtime().clone();
        runtime.spawn(Box::pin(work(hub, waiting)));
        Self { jobs, is_full: false }
    }

    /// Queues an event for its handlers, if it has any.
    pub(crate) fn emit(&mut self, hub: &Hub, event: &HookEvent) {
        if !hub.shared().hooks.wants(event.kind()) {
            return;
        }
        let is_sent = self.jobs.try_send(Job::Tell(event.clone())).is_ok();
        self.note(hub, is_sent);
    }

    /// Counts the job as dropped unless `is_sent`, and logs once per overflow of the queue. An overflow lasts until the
    /// queue is half empty, because even an overloaded queue accepts a job now and then.
    fn note(&mut self, hub: &Hub, is_sent: bool) {
        if is_sent {
            self.is_full &= self.jobs.capacity() <= ROOM / 2;
            return;
        }
        hub.shared().node.stats.hook_events_dropped.one();
        if !std::mem::replace(&mut self.is_full, true) {
            tracing::error!(
                hub = %hub.id(),
                "handlers are too slow: {ROOM} events wait; further ones are dropped, and children start unaltered"
            );
        }
    }

    /// Queues a spec for the alter handlers. Returns false if the queue is full.
    pub(crate) fn alter(&mut self, hub: &Hub, sequence: u64, spec: Arc<ChildSpec>, now: Time) -> bool {
        let is_sent = self.jobs.try_send(Job::Alter { sequence, spec, until: now + ALTER_LIMIT }).is_ok();
        self.note(hub, is_sent);
        is_sent
    }
}

/// Releases the hub's handlers when the worker task is dropped, whether it finishes or its runtime shuts down.
struct Working(Hub);

impl Drop for Working {
    fn drop(&mut self) {
        self.0.shared().hooks.release_handlers();
    }
}

async fn work(hub: Hub, mut jobs: mpsc::Receiver<Job>) {
    let working = Working(hub);
    let hub = &working.0;
    let mut is_late = false;
    while let Some(job) = jobs.recv().await {
        match job {
            Job::Tell(event) => emit(hub, event).await,
            Job::Alter { sequence, spec, until } => {
                let spec = alter(hub, spec, until, &mut is_late).await;
                hub.shared().report(sequence, ChildEvent::Altered { spec });
                yield_now().await;
            }
        }
    }
}

async fn emit(hub: &Hub, event: HookEvent) {
    let handlers = hub.shared().hooks.of(event.kind());
    for handler in handlers.iter() {
        let Act::Tell(act) = &handler.act else { continue };
        let (hub_again, event_again) = (hub.clone(), event.clone());
        let ran = run(hub, handler.timeout, || act(hub_again, event_again)).await;
        if let Err(why) = ran {
            report(hub, event.kind(), handler, why);
        }
    }
    discard(handlers);
}

/// Passes a spec through the alter handlers in order, and skips those that fail. `is_late` ensures that a missed
/// deadline is logged only once, until a handler runs in time again.
async fn alter(hub: &Hub, declared: Arc<ChildSpec>, until: Time, is_late: &mut bool) -> Arc<ChildSpec> {
    let mut spec = declared;
    let handlers = hub.shared().hooks.of(HookKind::ChildDataAlter);
    for handler in handlers.iter() {
        let Act::Alter(act) = &handler.act else { continue };
        let now = hub.runtime().now();
        if now >= until {
            hub.shared().node.stats.hook_events_dropped.one();
            if !std::mem::replace(is_late, true) {
                tracing::error!(hub = %hub.id(), "handlers are too slow: children start unaltered");
            }
            break;
        }
        *is_late = false;
        let (hub_again, given) = (hub.clone(), ChildSpec::clone(&spec));
        let why = match run(hub, handler.timeout.min(until.since(now)), || act(hub_again, given)).await {
            Ok(altered) if altered.id != spec.id => SmolStr::new_static("it returned the spec of another child"),
            Ok(altered) if altered.metadata.size() > limits::METADATA || altered.size() > limits::SPEC => {
                SmolStr::new_static("it returned a spec that is too large")
            }
            Ok(altered) => {
                spec = Arc::new(altered);
                continue;
            }
            Err(why) => why,
        };
        report(hub, HookKind::ChildDataAlter, handler, why);
    }
    discard(handlers);
    spec
}

/// Runs a handler. Returns the reason if it panics or exceeds `limit`.
async fn run<T>(hub: &Hub, limit: Duration, begin: impl FnOnce() -> BoxFuture<T>) -> Result<T, SmolStr> {
    // Count panics separately from timeouts.
    let noted = |text: SmolStr| {
        hub.shared().node.stats.hook_handlers_panicked.one();
        text
    };
    let mut future = Some(caught(begin).map_err(noted)?);
    let mut sleep: Option<BoxFuture<()>> = None;
    let ended = poll_fn(|cx| {
        let Some(running) = &mut future else { return Poll::Ready(Err(SmolStr::default())) };
        match caught(|| running.as_mut().poll(cx)) {
            Ok(Poll::Ready(value)) => return Poll::Ready(Ok(value)),
            Err(text) => return Poll::Ready(Err(noted(text))),
            Ok(Poll::Pending) => {}
        }
        // Most handlers finish at once, so create the timer only for one that waits.
        let runtime = hub.runtime();
        let sleep = sleep.get_or_insert_with(|| runtime.sleep_until(runtime.now() + limit));
        sleep.as_mut().poll(cx).map(|()| Err(smol_str::format_smolstr!("it took longer than {limit:?}")))
    })
    .await;
    // Dropping an aborted handler also runs user code, which may panic.
    let dropped = caught(|| drop(future.take())).map_err(noted);
    ended.and_then(|value| dropped.map(|()| value))
}

fn report(hub: &Hub, kind: HookKind, handler: &HookHandler, why: SmolStr) {
    let shared = hub.shared();
    shared.node.stats.hook_handlers_failed.one();
    tracing::error!(hub = %hub.id(), %kind, handler = handler.id.as_str(), why = why.to_string(), "a hook handler failed; the hub continues");
    shared.emit(|| HubEvent::HandlerFailed { kind, id: handler.id.clone(), why });
}
