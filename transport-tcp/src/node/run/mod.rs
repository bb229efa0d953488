//! A node with all that a deployment needs, from its start to the end of its process.
//!
//! | file | job |
//! |---|---|
//! | `mod` | the order of a stop |
//! | `times` | how long each step may take |
//! | `service` | the program's closure, and the ways in which it ends |
//! | `last_signal` | ends a process that lingers after the leave |

mod last_signal;
mod service;
mod times;

use std::io::Write;
use std::panic::resume_unwind;
use std::thread;
use std::time::Duration;

use process_hub_typed::__private::leaving::{
    ServiceEnd, close_service, counted_signal, error_of_ended, fail_probes, leave_now, time_for_duplicates,
    urgent_signal,
};
use process_hub_typed::NodeHandle;
use process_hub_typed::leaving::{SignalLeaveError, Signals};
use tokio::time::{Instant, sleep, timeout};
use tracing::Level;
use tracing::subscriber::NoSubscriber;

use self::last_signal::Presence;
pub(super) use self::last_signal::keep_process_for;
use self::service::Service;
pub(super) use self::times::StopTimes;
use super::NodeBuilder;
use super::error::StartError;

/// The exit status of a Rust program whose `main` panics.
const PANIC_STATUS: i32 = 101;

impl NodeBuilder {
    /// Starts the node, and runs `service` on it, such that children keep their state through a deployment. Make this
    /// the last expression of `main`. It needs the feature `leave-on-signal`.
    ///
    /// A kind moves its state if its macro has the option `handover`.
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
    ///         node.hub(HubConfig::new("games".parse()?)).child::<Counter>().start().await?;
    ///         // Await your server here, or `std::future::pending()`.
    ///         Ok(())
    ///     }).await
    /// }
    /// ```
    ///
    /// `service` must not block its thread, and should return instead of making the node leave. The node reports slips
    /// and losses through `tracing`. If no subscriber takes its warnings, `run` says so in one line on standard error.
    ///
    /// # The order of a stop
    /// A stop begins on SIGTERM, SIGHUP or ctrl-c, or when `service` returns or panics.
    ///
    /// 1. The [probes](NodeHandle::is_stopping) fail, and the children begin to move to a node that stays.
    /// 2. `service` goes on for the [`leave_delay`](Self::leave_delay). It reaches the children wherever they run.
    /// 3. [`NodeHandle::stop_signal`] completes, and `service` gets its [`service_grace`](Self::service_grace) to
    ///    return. Then `service` is dropped at its current `await`. Spawned tasks and other threads go on.
    /// 4. The node moves or ends its remaining children and [leaves](crate::leave_on_signal), within the
    ///    [`leave_timeout`](Self::leave_timeout).
    /// 5. `run` returns, or continues the panic of `service`.
    ///
    /// Signals within a second count as one. A second signal skips to step 4, or hurries that step. After step 5, a
    /// further signal ends the process with the status of this stop, unless the process has another node by then.
    ///
    /// # Errors
    /// When the node cannot start, `service` fails, the node ends by itself, or the leave is not clean. `E` is usually
    /// `Box<dyn Error>` or anyhow's error.
    pub async fn run<E>(self, service: impl AsyncFnOnce(NodeHandle) -> Result<(), E>) -> Result<(), E>
    where
        E: From<StartError> + From<SignalLeaveError>,
    {
        // First, so that a signal during a slow start is no crash.
        let signals = Signals::new();
        let presence = Presence::begin();
        warn_of_missing_log();

        let (outcome, time_for_duplicates) = match self.start_for_run().await {
            Ok((node, times)) => {
                let (signals, outcome) = run_until_left(node.clone(), service, signals, times).await;
                (outcome, time_for_duplicates(&signals, &node))
            }
            Err(error) => (Ok(Err(error.into())), Duration::ZERO),
        };

        let status = outcome.as_ref().map_or(PANIC_STATUS, |result| i32::from(result.is_err()));
        presence.end_process_at_next_signal(status, time_for_duplicates);
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    }

    async fn start_for_run(self) -> Result<(NodeHandle, StopTimes), StartError> {
        let times = self.stop_times.with_variables(|name| std::env::var_os(name))?;
        Ok((self.start().await?, times))
    }
}

/// Returns the panic of the service, or else the first error of the service and the leave.
async fn run_until_left<E: From<SignalLeaveError>>(
    node: NodeHandle,
    service: impl AsyncFnOnce(NodeHandle) -> Result<(), E>,
    mut signals: Signals,
    times: StopTimes,
) -> (Signals, thread::Result<Result<(), E>>) {
    let mut service = Service::new(async { service(node.clone()).await });
    let stop = tokio::select! {
        biased;
        () = node.closed() => None,
        stop = serve(&node, &mut service, &mut signals) => Some(stop),
    };

    let (signals, left) = match stop {
        Some(Stop { why, has_served }) => {
            let closing = async {
                let grace_used = tokio::select! {
                    biased;
                    () = node.closed() => Duration::ZERO,
                    () = std::future::ready(()), if !has_served => Duration::ZERO,
                    grace_used = close(&node, &mut service, &mut signals, times) => grace_used,
                };
                service.stop();
                ServiceEnd { signals, grace_used }
            };
            leave_now(&node, why, times.timeout, closing).await
        }
        None => (signals, Err(error_of_ended(&node))),
    };
    (signals, service.end().map(|served| served.and(left.map_err(E::from))))
}

struct Stop {
    why: &'static str,
    /// Whether the service has begun at all.
    has_served: bool,
}

/// Runs the service until a stop begins.
async fn serve<E>(
    node: &NodeHandle,
    service: &mut Service<impl Future<Output = Result<(), E>>, E>,
    signals: &mut Signals,
) -> Stop {
    // A node that was stopped while it started must not join its hubs, and no balancer knows it.
    if let Ok(why) = timeout(Duration::ZERO, counted_signal(signals, node)).await {
        return Stop { why, has_served: false };
    }

    let why = tokio::select! {
        biased;
        signal = counted_signal(signals, node) => signal,
        cause = service.ended() => cause,
    };

    fail_probes(node);
    Stop { why, has_served: true }
}

/// Gives the service its delay and its grace, while the children move. Returns how much of the grace it has used.
async fn close<E>(
    node: &NodeHandle,
    service: &mut Service<impl Future<Output = Result<(), E>>, E>,
    signals: &mut Signals,
    times: StopTimes,
) -> Duration {
    let is_hurried = await_balancers(node, service, signals, times.delay).await.is_err();

    let awaits_stop = close_service(node);
    let grace = times.for_service(awaits_stop);
    let began = Instant::now();
    if !is_hurried {
        await_open_requests(node, service, signals, grace).await;
    }

    // A service that has blocked its thread beyond its grace must not take the children's time.
    began.elapsed().min(grace)
}

/// A second signal has ended a wait.
struct Hurried;

/// Keeps the service running for `delay`. The delay outlasts the closure, because a server may run in another task.
async fn await_balancers<E>(
    node: &NodeHandle,
    service: &mut Service<impl Future<Output = Result<(), E>>, E>,
    signals: &mut Signals,
    delay: Duration,
) -> Result<(), Hurried> {
    if delay.is_zero() {
        return Ok(());
    }

    crate::log::info!(?delay, "stopping: the probes fail, and load balancers get time to switch");
    let keep_serving = async {
        service.ended().await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        why = urgent_signal(signals, node) => {
            crate::log::warn!(why, "the service is dropped at a second signal, so requests may fail");
            Err(Hurried)
        }
        () = sleep(delay) => Ok(()),
        never = keep_serving => never,
    }
}

/// Runs the service until it returns, for `grace` at most.
async fn await_open_requests<E>(
    node: &NodeHandle,
    service: &mut Service<impl Future<Output = Result<(), E>>, E>,
    signals: &mut Signals,
    grace: Duration,
) {
    if grace.is_zero() {
        return;
    }

    let cause = tokio::select! {
        biased;
        _ = service.ended() => return,
        _ = urgent_signal(signals, node) => "a second signal has arrived",
        () = sleep(grace) => "it has not returned within its `service_grace`; end the server and its endless responses at `node.stop_signal()`",
    };
    crate::log::warn!(?grace, "the service is dropped, and its open requests may be cut off: {cause}");
}

/// Without a log, a forgotten `handover` loses states without a word.
fn warn_of_missing_log() {
    let notice = if tracing::dispatcher::get_default(tracing::Dispatch::is::<NoSubscriber>) {
        "`tracing` has no subscriber, so this node's warnings may be lost: set one up before `run`, for example with \
         `tracing_subscriber::fmt().log_internal_errors(false).init()`"
    } else if !tracing::event_enabled!(target: "process_hub", Level::WARN) {
        "the subscriber of `tracing` drops this node's warnings: add `process_hub=warn` to its filter, for example in \
         RUST_LOG"
    } else {
        return;
    };

    // Unlike `eprintln!`, this does not panic if standard error is closed.
    let _ = writeln!(std::io::stderr(), "process-hub: {notice}");
}
