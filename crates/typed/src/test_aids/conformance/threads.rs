//! The duty of a [`Runtime`] towards callers on other threads.

use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{self, Poll, Wake};
use std::time::Duration;

use process_hub_core::id::Addr;
use tokio::sync::oneshot;

use super::{DUTY_TIMEOUT, DutyResult, DutyRunner, NODES, Timer, ensure};
use crate::prelude::*;
use crate::{Cookie, NodeHandle, NodeId, NodeOptions, Runtime, Transport};

/// A call's timeout. It is long enough that the hub's one timer watches the call, and not a timer of the caller.
const TIMEOUT: Duration = crate::instance::direct::watchdog::PERIOD.saturating_mul(2);

/// Runs a closure on a new thread. The driver itself starts no threads.
pub(super) type SpawnThread<'a> = &'a (dyn Fn(Box<dyn FnOnce() + Send>) + Sync);

/// Answers after the time that its message names.
struct Sleeper;

impl Child for Sleeper {
    const KIND: &'static str = "sleeper";
    type Args = ();
    type Message = Duration;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, span: Duration, ctx: &mut Context<Self>) {
        ctx.sleep(span).await;
    }
}

pub(super) async fn check<T: Transport>(
    suite: &mut DutyRunner,
    runtime: &impl Runtime,
    end: (T, Addr),
    spawn: SpawnThread<'_>,
) {
    let timer = suite.timer.clone();
    let mut node = None;
    let test = async {
        on_thread(spawn, use_runtime(runtime.clone(), timer)).await?;
        let node = node.insert(start_node(runtime, end).await?);
        use_handles(node, spawn).await
    };
    suite
        .check_duty("threads", "the runtime and a node's handles must work on any thread", test)
        .await;

    if let Some(node) = node {
        let _ = crate::runtime::wait::unless(suite.timer.sleep(DUTY_TIMEOUT), node.shutdown()).await;
    }
}

async fn use_runtime(runtime: impl Runtime, timer: Timer) -> DutyResult {
    let (done, has_run) = oneshot::channel();
    runtime.spawn(async { _ = done.send(()) });
    ensure(has_run.await.is_ok(), "a task from another thread was dropped")?;

    let at = runtime.now() + Duration::from_millis(10);
    runtime.sleep_until(at).await;
    ensure(runtime.now() >= at, "a sleep on another thread ended early")?;

    // A store creates the executor's own timers in this way.
    let mut sleep = None;
    runtime.enter(&mut || sleep = Some(timer.sleep(Duration::ZERO)));
    ensure(sleep.is_some(), "`enter` has not run its work")
}

async fn start_node<T: Transport>(runtime: &impl Runtime, (transport, addr): (T, Addr)) -> DutyResult<NodeHandle> {
    let mut secret = [0; 32];
    runtime.fill(&mut secret);

    let mut options = NodeOptions::new(NodeId::new(NODES[0])?, addr);
    options.cookies.push(Cookie::new(secret)?);
    Ok(crate::start(options, runtime.clone(), transport).await?)
}

async fn use_handles(node: &NodeHandle, spawn: SpawnThread<'_>) -> DutyResult {
    let builder = node.hub(HubConfig::new(HubId::new("conformance")?)).child::<Sleeper>();
    let hub = on_thread(spawn, async {
        let hub = builder.start().await?;
        time_out(&hub, "first").await?;
        Ok(hub)
    });
    let hub = hub.await?;

    // That thread has ended, and must not have taken a timer of the hub with it.
    time_out(&hub, "second").await
}

async fn time_out(hub: &Hub, id: &str) -> DutyResult {
    let child = hub.get_or_start::<Sleeper>(id, ()).await?.with_timeout(DUTY_TIMEOUT / 2);
    // The first call opens the direct route.
    child.call(Duration::ZERO).await?;

    let outcome = child.with_timeout(TIMEOUT).call(DUTY_TIMEOUT / 2).await;
    let has_timed_out = matches!(outcome, Err(CallError::Refused(CallRefusal::Timeout(_))));
    ensure(has_timed_out, format_args!("a call with a timeout of {TIMEOUT:?} ended with {outcome:?}"))
}

/// Runs `work` on a new thread that has no executor.
async fn on_thread<T: Send + 'static>(
    spawn: SpawnThread<'_>,
    work: impl Future<Output = DutyResult<T>> + Send + 'static,
) -> DutyResult<T> {
    let (done, outcome) = oneshot::channel();
    spawn(Box::new(move || _ = done.send(block_on(work))));
    outcome.await.map_err(|_| "a thread without an executor has panicked")?
}

fn block_on<F: Future>(work: F) -> F::Output {
    struct Notify(mpsc::SyncSender<()>);

    impl Wake for Notify {
        fn wake(self: Arc<Self>) {
            let _ = self.0.try_send(());
        }
    }

    let (wake, woken) = mpsc::sync_channel(1);
    let waker = Arc::new(Notify(wake)).into();
    let mut work = pin!(work);
    loop {
        match work.as_mut().poll(&mut task::Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => _ = woken.recv(),
        }
    }
}
