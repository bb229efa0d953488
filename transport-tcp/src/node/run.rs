//! A node with all that a deployment needs, from its start to its leave.

use std::io::Write;
use std::pin::pin;
use std::time::Duration;

use driver::NodeHandle;
use driver::leaving::{SignalLeaveError, Signals};
use tokio::time::{sleep, timeout};
use tracing::subscriber::NoSubscriber;

use super::NodeBuilder;
use super::error::StartError;

const LOG: &str = "process_hub_tcp::node";

/// How much later one listener may learn of a signal than another.
const SIGNAL_LAG: Duration = Duration::from_millis(100);

impl NodeBuilder {
    /// Starts the node, and runs `service` on it, such that children keep their state through a deployment. Make this
    /// the last expression of `main`. It needs the feature `leave-on-signal`.
    ///
    /// - Each hub that `service` opens gets [handover](driver::Migration::with_handover), unless the hub has replicas.
    ///   A kind moves its state if its macro has the option `handover`.
    /// - On SIGTERM, SIGHUP or ctrl-c, `service` is dropped at its current `await`. Spawned tasks and other threads go
    ///   on only until the process exits. So give a server a [`service_grace`](Self::service_grace), in which it
    ///   finishes its open requests.
    /// - After such a signal, or once `service` has returned, the node moves its children away and
    ///   [leaves](crate::leave_on_signal).
    /// - The node reports slips and losses through `tracing`. If no subscriber is installed yet, `run` says so in one
    ///   line on standard error.
    ///
    /// ```
    /// use process_hub::prelude::*;
    /// # use process_hub_tcp::Node;
    /// # use process_hub_tcp::kinds::Counter;
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let builder = Node::builder("n1");
    ///     builder.run(async |node| {
    ///         let hub = node.hub(HubConfig::new("games".parse()?)).child::<Counter>().start().await?;
    ///         assert!(hub.config().migration.hands_over());
    ///         // Await your server here, or `std::future::pending()`.
    ///         Ok(())
    ///     }).await
    /// }
    /// ```
    ///
    /// `service` must not block its thread, and should return instead of making the node leave.
    ///
    /// # Errors
    /// When the node cannot start, `service` fails, the node ends by itself, or the leave is not clean. `E` is usually
    /// `Box<dyn Error>` or anyhow's error.
    pub async fn run<E>(mut self, service: impl AsyncFnOnce(NodeHandle) -> Result<(), E>) -> Result<(), E>
    where
        E: From<StartError> + From<SignalLeaveError>,
    {
        // First, so that a signal during a slow start is no crash.
        let mut signals = Signals::new();
        warn_of_missing_log();
        self.handover = true;
        let grace = self.service_grace;
        let node = self.start().await?;

        let (why, served) = tokio::select! {
            biased;
            () = node.closed() => return Err(node.failure().map_or(SignalLeaveError::Closed, SignalLeaveError::Failed).into()),
            ended = serve(service(node.clone()), &mut signals, grace) => ended,
        };

        signals.raise(why);
        let left = signals.leave(&node).await;
        served.and(left.map_err(E::from))
    }
}

/// Runs the service until it returns, or until `grace` after a signal. Returns the reason for the leave, and the result.
async fn serve<E>(
    service: impl Future<Output = Result<(), E>>,
    signals: &mut Signals,
    grace: Duration,
) -> (&'static str, Result<(), E>) {
    // A node that was stopped while it started must not join its hubs.
    if let Ok(signal) = timeout(Duration::ZERO, signals.next()).await {
        return (signal, Ok(()));
    }

    let mut service = pin!(service);
    let signal = tokio::select! {
        biased;
        signal = signals.next() => signal,
        served = &mut service => {
            // The service may have seen a signal first. That signal must not count as a second one, which hurries the leave.
            let signal = timeout(SIGNAL_LAG, signals.next()).await;
            return (signal.unwrap_or("the service has ended"), served);
        }
    };
    if grace.is_zero() {
        return (signal, Ok(()));
    }

    let cause = tokio::select! {
        biased;
        _ = signals.urgent() => "a second signal has arrived",
        () = sleep(grace) => "it has not returned within its `service_grace`",
        served = service => return (signal, served),
    };
    tracing::warn!(target: LOG, ?grace, "the service is dropped, and its open requests may be cut off: {cause}");
    (signal, Ok(()))
}

/// Without a log, a forgotten `handover` loses states without a word.
fn warn_of_missing_log() {
    if tracing::dispatcher::get_default(tracing::Dispatch::is::<NoSubscriber>) {
        // Unlike `eprintln!`, this does not panic if standard error is closed.
        let _ = writeln!(
            std::io::stderr(),
            "process-hub: `tracing` has no subscriber, so this node's warnings may be lost: set one up before `run`, \
             for example with `tracing_subscriber::fmt().init()`"
        );
    }
}
