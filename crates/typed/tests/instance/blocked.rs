//! A child that blocks its thread beyond its stop timeout.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use process_hub_typed::core::Time;
use process_hub_typed::prelude::*;
use process_hub_typed::{OnBlocked, Runtime};

use crate::support::{Network, TestRuntime, config, id, log, options, until};

/// A runtime that runs the next task on a separate thread when its flag is set, so that the task can block while the
/// node's time is virtual.
#[derive(Clone)]
struct OneThreadMore(TestRuntime, Arc<AtomicBool>);

impl Runtime for OneThreadMore {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
        if self.1.swap(false, Ordering::Relaxed) {
            std::thread::spawn(|| tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future));
        } else {
            self.0.spawn(future);
        }
    }
    fn now(&self) -> Time {
        self.0.now()
    }
    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        self.0.sleep_until(at)
    }
    fn wall_clock_ms(&self) -> u64 {
        self.0.wall_clock_ms()
    }
    fn fill(&self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }
}

struct Blocker;

impl Child for Blocker {
    const KIND: &'static str = "blocker";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Blocker)
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) {
        let barrier = ctx.resource::<Arc<Barrier>>().unwrap();
        barrier.wait();
        barrier.wait();
    }
}

/// Waits in real time until the other thread has made `done` true. Virtual time stands still meanwhile.
async fn spin_until(mut done: impl AsyncFnMut() -> bool) {
    let began = std::time::Instant::now();
    while !done().await {
        assert!(began.elapsed() < Duration::from_secs(120), "the other thread does not get there");
        tokio::task::yield_now().await;
    }
}

async fn successor_runs_beside_it(on_blocked: OnBlocked) -> bool {
    log::listen();
    let runtime = OneThreadMore(TestRuntime::current(), Arc::default());
    let barrier = Arc::new(Barrier::new(2));
    let node = process_hub_typed::start(options("n1", &[]), runtime.clone(), Network::default())
        .await
        .unwrap();
    let builder = node.hub(config()).child::<Blocker>().resource(barrier.clone());
    let hub = builder.on_blocked(on_blocked).start().await.unwrap();
    let start = || hub.start_children([ChildSpec::of::<Blocker>("b", ()).unwrap()]).initiate();
    let is_explained = async || format!("{:?}", hub.operator().explain(&id("b")).await).contains("blocks its thread");
    hub.ready().await.unwrap();
    runtime.1.store(true, Ordering::Relaxed);
    start().await.unwrap();
    spin_until(async || hub.child(&id("b")).pid().is_some()).await;
    hub.child(&id("b")).typed::<Blocker>().cast(()).await.unwrap();
    barrier.wait();

    let stopped = hub.stop_child(id("b")).await.unwrap();
    assert_eq!(stopped.is_ok(), on_blocked == OnBlocked::Abandon);
    assert!(
        matches!(&log::about("blocks its thread")[..], [line] if line.starts_with("ERROR") && line.contains("id=b"))
    );
    assert_eq!(node.stats().children_blocked, 1);
    assert!(is_explained().await);
    start().await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let beside = node.stats().children_started == 2;

    barrier.wait();
    spin_until(async || !is_explained().await).await;
    until("the successor runs", || node.stats().children_started == 2).await;
    beside
}

#[tokio::test(start_paused = true)]
async fn blocked_children_are_reported_and_abandoned() {
    assert!(successor_runs_beside_it(OnBlocked::Abandon).await);
}

#[tokio::test(start_paused = true)]
async fn blocked_children_are_reported_and_awaited() {
    assert!(!successor_runs_beside_it(OnBlocked::Wait).await);
}
