//! Leaving the cluster when the process is asked to stop. Programs get these items from `process_hub::tcp`.

pub(crate) mod exit;
pub(crate) mod service;
#[cfg(feature = "signals")]
pub(crate) mod signals;

#[cfg(feature = "signals")]
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "signals")]
use crate::runtime::BoxFuture;
use crate::{HubId, NodeFailure, NodeHandle};
#[cfg(feature = "signals")]
pub use signals::Signals;

/// The readiness that load balancers poll. Only for the `Probes` of `process-hub-admin`.
pub trait Probed: Send + Sync + 'static {
    /// Reports the node as leaving. Returns whether a load balancer polls.
    fn leave(&self) -> bool;

    /// Undoes [`Probed::leave`].
    fn stay(&self);
}

/// Runs until ctrl-c, SIGTERM or SIGHUP, then leaves the cluster as `process-hub node` does. `NodeBuilder::run` calls
/// this for you. Call it yourself only if your program must start its node with `start`.
///
/// The node moves its children to other nodes. While a quorum needs the node, or no other node can take its children,
/// it keeps serving, for up to two thirds of the timeout, or one third if it can deposit its states. After that time, or
/// at a second signal, it leaves anyway, and its children run their `stop` callback. A signal that arrives while
/// children are moving ends the leave at once, and the leave fails if that loses anything. Signals within a second count
/// as one. This function never ends the process.
///
/// The running activities of durable children finish first, each within its `TIMEOUT`. A second
/// signal interrupts them, and forces the leave.
///
/// ```no_run
/// # async fn example(node: process_hub::NodeHandle) -> Result<(), Box<dyn std::error::Error>> {
/// # use process_hub::leaving::leave_on_signal;
/// leave_on_signal(&node).await?;
/// # Ok(())
/// # }
/// ```
///
/// This function installs the signal handlers at once, and the returned value remembers any signal that arrives before
/// the value is awaited. So a program can finish its own work first, and then await the returned value.
///
/// # Panics
/// Panics in the same cases as [`Signals::new`].
#[cfg(feature = "signals")]
pub fn leave_on_signal(node: &NodeHandle) -> LeaveOnSignal {
    Signals::new().leave(node)
}

/// The requests to stop the process. Each future returns the name of its request.
trait StopRequests: Send {
    fn next(&mut self, node: &NodeHandle) -> impl Future<Output = &'static str> + Send;

    /// A further request, which hurries the leave.
    fn urgent(&mut self, node: &NodeHandle) -> impl Future<Output = &'static str> + Send;
}

struct OneRequest;

impl StopRequests for OneRequest {
    async fn next(&mut self, _: &NodeHandle) -> &'static str {
        "requested"
    }

    async fn urgent(&mut self, _: &NodeHandle) -> &'static str {
        std::future::pending().await
    }
}

#[cfg(feature = "signals")]
impl StopRequests for Signals {
    async fn next(&mut self, node: &NodeHandle) -> &'static str {
        signals::counted_signal(self, node).await
    }

    async fn urgent(&mut self, node: &NodeHandle) -> &'static str {
        signals::urgent_signal(self, node).await
    }
}

/// Waits for a signal and then makes the node leave the cluster. Returned by [`leave_on_signal`], and must be awaited.
#[cfg(feature = "signals")]
#[must_use = "the process ignores the signals until this is awaited"]
pub struct LeaveOnSignal {
    options: Options,
    signals: Signals,
    forced: BoxFuture<&'static str>,
}

struct Options {
    node: NodeHandle,
    timeout: Duration,
    /// Whether the program has set the timeout, which then includes the wait for running attempts.
    has_custom_timeout: bool,
    /// The timeout's name in log lines.
    timeout_name: &'static str,
    delay: Duration,
    readiness_probes: Option<Arc<dyn Probed>>,
    on_change: Box<dyn Fn(bool) + Send + Sync>,
}

impl Options {
    fn new(node: &NodeHandle) -> Self {
        Self {
            node: node.clone(),
            timeout: Duration::from_secs(15),
            has_custom_timeout: false,
            timeout_name: "the leave's timeout",
            delay: Duration::from_secs(2),
            readiness_probes: None,
            on_change: Box::new(|_| {}),
        }
    }
}

/// The node has ended, but not cleanly. The program should exit with a failure.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SignalLeaveError {
    /// The leave was forced, and has ended the quorums of these hubs.
    #[error(
        "this leave has ended the quorum of hub {}: start this node or an absent one; next time, wait until \
         `process-hub hubs` shows a margin",
        names(.0)
    )]
    QuorumEnded(Vec<HubId>),
    /// The number of children that have not moved whole. [`NodeHandle::leave_account`] has all losses.
    #[error(
        "{0} children have ended with this node, or lost their states or casts: other nodes of the hub restart the \
         children they know; start the rest yourself; before you stop a hub's last nodes, `forget` any member that \
         has crashed"
    )]
    ChildrenEnded(u64),
    /// All children have moved, but this many of their callbacks were killed.
    #[error(
        "{0} callbacks were killed as this node left: raise the timeout that the log names, or shorten the callbacks"
    )]
    CallbacksKilled(u64),
    /// The node failed before it had left.
    #[error(transparent)]
    Failed(NodeFailure),
    /// The node ended before this leave was over: its driver has panicked, or other code has made it leave or shut it down.
    #[error("the node ended by itself: see the log")]
    Closed,
}

process_hub_core::debug_as_sentence!(SignalLeaveError);

/// The error for a node that has ended without this leave. Only for `process-hub-tcp`.
#[must_use]
pub fn error_of_ended(node: &NodeHandle) -> SignalLeaveError {
    node.failure().map_or(SignalLeaveError::Closed, SignalLeaveError::Failed)
}

fn names(hubs: &[HubId]) -> String {
    hubs.iter().map(HubId::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(feature = "signals")]
impl Signals {
    /// Like [`leave_on_signal`], but uses signal handlers that were installed earlier, for example before a slow
    /// startup.
    pub fn leave(self, node: &NodeHandle) -> LeaveOnSignal {
        LeaveOnSignal {
            options: Options::new(node),
            signals: self,
            forced: Box::pin(std::future::pending()),
        }
    }
}

/// Leaves for the reason `why`, without waiting for a first signal. The children move while `service` runs, which must
/// end if the node does. Only for `process-hub-tcp`.
#[cfg(feature = "signals")]
pub async fn leave_now(
    node: &NodeHandle,
    why: &'static str,
    timeout: Option<Duration>,
    service: impl Future<Output = exit::ServiceEnd<Signals>>,
) -> (Signals, Result<(), SignalLeaveError>) {
    let mut options = Options::new(node);
    if let Some(timeout) = timeout {
        options.timeout = timeout;
        options.has_custom_timeout = true;
    }

    exit::log_needed_time(&options);
    exit::leave(&options, why, service, Some(Box::pin(std::future::pending()))).await
}

#[cfg(feature = "signals")]
impl LeaveOnSignal {
    /// Sets how long the leave may take. The service manager must wait longer than this timeout plus `delay` before it
    /// kills the process. Running activities get two thirds of it. Default: 15 s after the running activities have ended.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self.options.has_custom_timeout = true;
        self
    }

    /// Makes `/v1/ready` fail before the node leaves. Pass `Admin::probes`.
    pub fn probes(mut self, probes: Arc<impl Probed>) -> Self {
        self.options.readiness_probes = Some(probes);
        self
    }

    /// How long the node serves after its [probes](Self::probes) have begun to fail, so that load balancers can switch.
    /// Skipped if `/v1/ready` was not polled in the last minute. Default: 2 s.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.options.delay = delay;
        self
    }

    /// Calls `report` with `true` when the node begins to leave, and with `false` if it must stay for now. Use it for
    /// your own readiness check or service manager.
    pub fn on_change(mut self, report: impl Fn(bool) + Send + Sync + 'static) -> Self {
        self.options.on_change = Box::new(report);
        self
    }

    /// Forces the node to leave when `reason` completes, even without a signal. The text that `reason` returns is
    /// logged.
    pub fn forced_by(mut self, reason: impl Future<Output = &'static str> + Send + 'static) -> Self {
        self.forced = Box::pin(reason);
        self
    }
}

/// The option of a leave that only `process-hub-cli` sets.
#[cfg(feature = "signals")]
pub trait TimeoutFlag {
    /// Makes the log name the flag that sets the timeout.
    fn timeout_flag(self, flag: &'static str) -> Self;
}

#[cfg(feature = "signals")]
impl TimeoutFlag for LeaveOnSignal {
    fn timeout_flag(mut self, flag: &'static str) -> Self {
        self.options.timeout_name = flag;
        self
    }
}

#[cfg(feature = "signals")]
impl IntoFuture for LeaveOnSignal {
    type Output = Result<(), SignalLeaveError>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(exit::run_until_left(self.options, self.signals, self.forced))
    }
}

#[cfg(feature = "signals")]
impl fmt::Debug for LeaveOnSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Options { node, timeout, .. } = &self.options;
        f.debug_struct("LeaveOnSignal")
            .field("node", node.member())
            .field("timeout", timeout)
            .finish_non_exhaustive()
    }
}
