//! `NodeBuilder::run` under real signals. A signal reaches the whole process, so this program has one test.

#![cfg(all(unix, feature = "leave-on-signal"))]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::error::Error;
use std::future::pending;
use std::time::Duration;

use process_hub_tcp::{Node, Signals};
use process_hub_typed::{HubConfig, NodeHandle};
use rustix::process::{Signal, getpid, kill_process};
use tokio::time::{sleep, timeout};

const MOMENT: Duration = Duration::from_millis(100);
const HOUR: Duration = Duration::from_secs(3_600);

/// Sends SIGTERM to this process, and waits until it has arrived.
async fn terminate() {
    let mut signals = Signals::new();
    kill_process(getpid(), Signal::TERM).unwrap();
    signals.next().await;
}

/// Runs a service that gets a signal, and then does `rest`. Returns the error of `run`, if any.
async fn after_a_signal(grace: Duration, rest: impl AsyncFnOnce(NodeHandle) -> &'static str) -> Option<String> {
    let run = Node::builder("n1").service_grace(grace).run(async |node| {
        node.hub(HubConfig::new("games".parse()?)).start().await?.ready().await?;
        terminate().await;
        sleep(MOMENT).await;
        Err::<(), Box<dyn Error>>(rest(node).await.into())
    });

    let outcome = timeout(Duration::from_secs(60), run).await.unwrap();
    outcome.err().map(|error| error.to_string())
}

#[tokio::test]
async fn a_service_goes_on_after_a_signal_only_for_its_grace() {
    assert_eq!(after_a_signal(Duration::ZERO, async |_| "went on").await, None);
    assert_eq!(after_a_signal(2 * MOMENT, async |_| pending().await).await, None);

    let finish = async |node: NodeHandle| if node.readiness().is_ok() { "finished" } else { "left too early" };
    assert_eq!(after_a_signal(HOUR, finish).await.as_deref(), Some("finished"));

    let second_signal = async |_| {
        // Signals within a second count as one.
        loop {
            sleep(MOMENT).await;
            terminate().await;
        }
    };
    assert_eq!(after_a_signal(HOUR, second_signal).await, None);

    // The duplicate arrives at once, but is read only after the second in which it counts as one.
    let blocked_after_a_duplicate = async |_| {
        terminate().await;
        std::thread::sleep(12 * MOMENT);
        sleep(MOMENT).await;
        "went on"
    };
    assert_eq!(after_a_signal(HOUR, blocked_after_a_duplicate).await.as_deref(), Some("went on"));

    let await_stop_signal = async |node: NodeHandle| {
        node.stop_signal().await;
        if node.is_stopping() { "was asked to stop" } else { "was not asked" }
    };
    assert_eq!(after_a_signal(HOUR, await_stop_signal).await.as_deref(), Some("was asked to stop"));

    let without_a_grace = Node::builder("n1").run(async |node| {
        let stop = node.stop_signal();
        terminate().await;
        stop.await;
        sleep(MOMENT).await;
        Err::<(), Box<dyn Error>>("finished".into())
    });
    assert_eq!(without_a_grace.await.unwrap_err().to_string(), "finished");
}
