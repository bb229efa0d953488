//! The task that runs a hub's hook handlers. It is separate from the driver (the node's event loop).
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::config::limits;
use process_hub_core::driver::ChildEvent;
use process_hub_core::hook::{HookEvent, HookKind};
use process_hub_core::id::NodeId;
use process_hub_core::spec::ChildSpec;
use smol_str::SmolStr;
use tokio::sync::mpsc;

use crate::instance::catch_panic;
use crate::layer::Symptom;
use crate::runtime::BoxFuture;
use crate::runtime::wait::yield_now;
use crate::shared::Hub;
use crate::shared::hooks::table::discard;
use crate::shared::hooks::{AnyEvent, Callback, HookHandler};
use crate::shared::hub_event::HubEvent;

/// The most events queued for slow handlers. Further ones are dropped and counted.
pub(super) const MAX_QUEUED: usize = 65_536;
/// The time limit for running all alter handlers on one spec, queueing included. After that, the core stops waiting for
/// the altered spec.
const ALTER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a skipped handler stays a finding.
const SKIP_FINDING_TTL: Duration = Duration::from_secs(600);

/// An instance that starts once the handlers have run.
#[derive(Debug)]
pub(crate) struct NewInstance {
    pub(crate) sequence: u64,
    pub(crate) spec: Arc<ChildSpec>,
    /// The child's owners.
    pub(crate) nodes: Vec<NodeId>,
    /// Whether the child comes from another node.
    pub(crate) is_moving_in: bool,
}

/// An event or a spec to run handlers for.
#[derive(Debug)]
enum Job {
    Notify(HookEvent),
    Alter { instance: NewInstance, until: Time },
}

/// The sending end of the job queue. When its last clone is dropped, the worker finishes the queued jobs and ends.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    pub(super) hub: Hub,
    jobs: mpsc::Sender<Job>,
    /// Whether a job was dropped since the queue was last half empty.
    is_full: Arc<AtomicBool>,
}

impl Queue {
    /// Spawns the task that runs a hub's handlers.
    pub(super) fn open(hub: Hub) -> Self {
        let (jobs, waiting) = mpsc::channel(MAX_QUEUED);
        hub.runtime().spawn(Box::pin(run_worker(hub.clone(), waiting)));
        Self { hub, jobs, is_full: Arc::default() }
    }

    /// Queues an event for its handlers, if it has any.
    pub(super) fn emit(&self, event: &HookEvent) {
        if self.hub.shared().hooks.has_handlers(event.kind()) {
            self.send(Job::Notify(event.clone()));
        }
    }

    /// Queues an instance for the alter handlers. If there are none, or the queue is full, lets it start at once.
    pub(super) fn alter(&self, instance: NewInstance) {
        let sequence = instance.sequence;
        let spec = instance.spec.clone();
        let shared = self.hub.shared();
        let until = self.hub.runtime().now() + ALTER_TIMEOUT;
        if !(shared.hooks.has_handlers(HookKind::ChildDataAlter) && self.send(Job::Alter { instance, until })) {
            shared.report(sequence, ChildEvent::Altered { spec });
        }
    }

    /// Returns false if the queue is full. An overflow lasts until the queue is half empty, because even an overloaded
    /// queue accepts a job now and then.
    fn send(&self, job: Job) -> bool {
        let is_sent = self.jobs.try_send(job).is_ok();
        if !is_sent {
            self.note_dropped();
        } else if self.jobs.capacity() > MAX_QUEUED / 2 {
            self.is_full.store(false, Ordering::Relaxed);
        }

        is_sent
    }

    /// Counts a dropped job, and logs once per overflow.
    pub(super) fn note_dropped(&self) {
        self.hub.shared().node.stats.hook_events_dropped.increment();
        report_skip(&self.hub, "the queue is full", "hook events are dropped, and children start unaltered");
        if !self.is_full.swap(true, Ordering::Relaxed) {
            crate::log::error!(
                hub = %self.hub.id(),
                "handlers are too slow: {MAX_QUEUED} events wait; further ones are dropped, and children start unaltered"
            );
        }
    }
}

/// Releases the hub's handlers when the worker task is dropped, whether it finishes or its runtime shuts down.
struct WorkerGuard(Hub);

impl Drop for WorkerGuard {
    fn drop(&mut self) {
        self.0.shared().hooks.release_handlers();
    }
}

async fn run_worker(hub: Hub, mut jobs: mpsc::Receiver<Job>) {
    let working = WorkerGuard(hub);
    let hub = &working.0;
    let mut is_late = false;
    while let Some(job) = jobs.recv().await {
        match job {
            Job::Notify(event) => run_handlers(hub, event.kind(), &event, |handler| !handler.is_before).await,
            Job::Alter { instance, until } => {
                let spec = alter(hub, &instance, until, &mut is_late).await;
                hub.shared().report(instance.sequence, ChildEvent::Altered { spec });
                yield_now().await;
            }
        }
    }
}

/// Runs the handlers of `kind` that `is_meant` selects, in order.
pub(crate) async fn run_handlers(hub: &Hub, kind: HookKind, event: &AnyEvent, is_meant: fn(&HookHandler) -> bool) {
    let handlers = hub.shared().hooks.of(kind);
    for handler in handlers.iter() {
        if let Callback::Notify(_, act) = &handler.callback
            && is_meant(handler)
        {
            let result = run(hub, handler.timeout, || act(hub.clone(), event)).await;
            if let Err(why) = result {
                report(hub, kind, handler, why);
            }
        }
    }
    discard(handlers);
}

/// Passes a spec through the alter handlers in order, and skips those that fail. `is_late` ensures that a missed
/// deadline is logged only once, until a handler runs in time again.
async fn alter(hub: &Hub, instance: &NewInstance, until: Time, is_late: &mut bool) -> Arc<ChildSpec> {
    let mut spec = instance.spec.clone();
    let handlers = hub.shared().hooks.of(HookKind::ChildDataAlter);
    for handler in handlers.iter() {
        let Callback::Alter(act) = &handler.callback else { continue };
        let now = hub.runtime().now();
        if now >= until {
            hub.shared().node.stats.hook_events_dropped.increment();
            report_unaltered(hub, &spec, handler, "earlier handlers were too slow");
            if !std::mem::replace(is_late, true) {
                crate::log::error!(hub = %hub.id(), "handlers are too slow: children start unaltered");
            }
            break;
        }

        *is_late = false;
        let given = ChildSpec::clone(&spec);
        let nodes = instance.nodes.clone();
        let why = match run(hub, handler.timeout.min(until.since(now)), || act(hub.clone(), given, nodes)).await {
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

        report_unaltered(hub, &spec, handler, &why);
        report(hub, HookKind::ChildDataAlter, handler, why);
    }

    discard(handlers);
    spec
}

/// Runs a handler. Returns the reason if it panics or exceeds `limit`.
async fn run<T>(hub: &Hub, limit: Duration, begin: impl FnOnce() -> BoxFuture<T>) -> Result<T, SmolStr> {
    // Count panics separately from timeouts.
    let noted = |text: SmolStr| {
        hub.shared().node.stats.hook_handlers_panicked.increment();
        text
    };
    let mut future = Some(catch_panic(begin).map_err(noted)?);
    let mut sleep: Option<BoxFuture<()>> = None;
    let ended = poll_fn(|cx| {
        let Some(running) = &mut future else { return Poll::Ready(Err(SmolStr::default())) };
        match catch_panic(|| running.as_mut().poll(cx)) {
            Ok(Poll::Ready(value)) => return Poll::Ready(Ok(value)),
            Err(text) => return Poll::Ready(Err(noted(text))),
            Ok(Poll::Pending) => {}
        }

        // Most handlers finish at once, so create the timer only for one that waits.
        let runtime = hub.runtime();
        let sleep = sleep.get_or_insert_with(|| runtime.sleep_until(runtime.now() + limit));
        sleep
            .as_mut()
            .poll(cx)
            .map(|()| Err(smol_str::format_smolstr!("it took longer than {limit:?}")))
    })
    .await;

    // Dropping an aborted handler also runs user code, which may panic.
    let dropped = catch_panic(|| drop(future.take())).map_err(noted);
    ended.and_then(|value| dropped.map(|()| value))
}

fn report_unaltered(hub: &Hub, spec: &ChildSpec, handler: &HookHandler, why: &str) {
    let message = format!("{} starts without the changes of the handler `{}`: {why}", spec.id, handler.id);
    report_skip(hub, "a spec is not altered", &message);
}

fn report_skip(hub: &Hub, cause: &str, message: &str) {
    let remedy = "mend the slow or failing handler, then stop and start the children that need its changes";
    // Finding `handler_skipped` (warning): for ten minutes after a child started without the changes of an
    //   [alter handler](../children/hooks.md#altering-a-spec), or a hook event was dropped
    let symptom = Symptom::new("handler_skipped", cause, message, remedy);
    hub.shared()
        .timing
        .vitals
        .report(hub.runtime().now(), SKIP_FINDING_TTL, symptom);
}

fn report(hub: &Hub, kind: HookKind, handler: &HookHandler, why: SmolStr) {
    let shared = hub.shared();
    shared.node.stats.hook_handlers_failed.increment();
    crate::log::error!(hub = %hub.id(), %kind, handler = handler.id.as_str(), why = why.to_string(), "a hook handler failed; the hub continues");
    shared.emit(|| HubEvent::HandlerFailed { kind, id: handler.id.clone(), why });
}
