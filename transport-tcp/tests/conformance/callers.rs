//! A node's handles on other runtimes than the node's, and a node under paused time.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};
use std::time::Duration;

use process_hub::prelude::*;
use process_hub_tcp::{Node, Tokio};
use process_hub_typed::Runtime as _;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, advance, sleep};

const HOUR: Duration = Duration::from_secs(3_600);
const TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
struct Kitchen {
    has_rung: bool,
}

#[process_hub::child(kind = "kitchen", handover = false)]
impl Kitchen {
    #[call]
    async fn cook(&mut self, span: Duration, ctx: &mut Context<Self>) {
        ctx.sleep(span).await;
    }

    #[call]
    fn wind(&mut self, span: Duration, ctx: &mut Context<Self>) {
        ctx.set_timer("egg", span, KitchenMessage::Ring);
    }

    #[call]
    fn ring(&mut self) {
        self.has_rung = true;
    }

    #[call]
    fn has_rung(&mut self) -> bool {
        self.has_rung
    }
}

async fn open() -> Hub {
    let node = Node::builder("n1").start().await.unwrap();
    node.hub(HubConfig::new("home".parse().unwrap()))
        .child::<Kitchen>()
        .start()
        .await
        .unwrap()
}

/// A child whose direct route is open.
async fn kitchen(hub: &Hub, id: &str) -> ChildRef<Kitchen> {
    let kitchen = hub.get_or_start::<Kitchen>(id, ()).await.unwrap();
    kitchen.cook(Duration::ZERO).await.unwrap();
    kitchen
}

fn small_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn is_timeout(outcome: &Result<(), CallError>) -> bool {
    matches!(outcome, Err(CallError::Refused(CallRefusal::Timeout(_))))
}

#[test]
fn calls_keep_their_timeouts_after_a_callers_runtime_has_ended() {
    let runtime = Runtime::new().unwrap();
    let hub = runtime.block_on(open());
    small_runtime().block_on(async { kitchen(&hub, "first").await.cook(Duration::ZERO).await.unwrap() });

    let late = async { kitchen(&hub, "second").await.with_timeout(TIMEOUT).cook(60 * TIMEOUT).await };
    assert!(is_timeout(&runtime.block_on(late)));
}

#[test]
fn a_caller_outlives_the_nodes_runtime() {
    let runtime = Runtime::new().unwrap();
    let tokio = runtime.block_on(async { Tokio::current() });
    let kitchen = runtime.block_on(async { kitchen(&open().await, "first").await });
    let sleep = tokio.sleep_until(tokio.now() + HOUR);
    drop(runtime);

    smol::block_on(async {
        sleep.await;
        tokio.sleep_until(tokio.now() + HOUR).await;
        assert!(matches!(kitchen.cook(Duration::ZERO).await, Err(CallError::Closed(_))));
    });
}

#[test]
fn a_batch_does_not_wait_for_the_callers_runtime() {
    struct Batch(AtomicBool);

    impl Wake for Batch {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let runtime = Runtime::new().unwrap();
    let tokio = runtime.block_on(async { Tokio::current() });
    let batch = Arc::new(Batch(AtomicBool::new(false)));
    small_runtime().block_on(async { tokio.wake_together(batch.clone().into()) });
    assert!(batch.0.load(Ordering::Relaxed));
}

#[tokio::test(start_paused = true)]
async fn a_timer_of_an_hour_fires_under_paused_time() {
    let kitchen = kitchen(&open().await, "first").await;
    kitchen.wind(HOUR).await.unwrap();

    sleep(HOUR - TIMEOUT).await;
    assert!(!kitchen.has_rung().await.unwrap());
    sleep(2 * TIMEOUT).await;
    assert!(kitchen.has_rung().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn other_threads_read_the_paused_clock() {
    let tokio = Tokio::current();
    advance(HOUR).await;

    let here = tokio.now();
    let there = std::thread::spawn(move || tokio.now()).join().unwrap();
    assert_eq!(here, there);
    assert_eq!(Duration::from_micros(here.0), HOUR);
}

#[tokio::test(start_paused = true)]
async fn a_calls_timeout_includes_the_wait_for_the_driver() {
    let hub = open().await;
    let kitchen = hub.get_or_start::<Kitchen>("first", ()).await.unwrap();
    // A call to one instance always passes the driver.
    let kitchen = kitchen.clone().with_pid(kitchen.pid().unwrap()).with_timeout(TIMEOUT);

    let began = Instant::now();
    let mut call = pin!(kitchen.cook(HOUR));
    assert!(
        call.as_mut()
            .poll(&mut std::task::Context::from_waker(Waker::noop()))
            .is_pending()
    );
    // The clock moves before the driver gets its turn.
    advance(TIMEOUT * 4 / 5).await;

    assert!(is_timeout(&call.await));
    assert_eq!(began.elapsed(), TIMEOUT);
}
