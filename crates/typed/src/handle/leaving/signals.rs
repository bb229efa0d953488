//! Signals that ask a node to leave.

use std::time::Duration;

use process_hub_core::Time;
#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::NodeHandle;

/// One stop often arrives as two signals: a wrapper such as `npm` or `timeout` passes on a signal that the whole
/// process group has received.
const SAME_STOP: Duration = Duration::from_secs(1);
const HANGUP: &str = "SIGHUP";

/// Listens for the signals that ask this process to stop: ctrl-c and, on Unix, SIGTERM and SIGHUP (sent when a terminal
/// closes). Once this is created, those signals no longer terminate the process directly.
#[derive(Debug)]
pub struct Signals {
    handlers: Handlers,
    /// When the last signal arrived that was no duplicate, on the clock of the node that it stops.
    counted_at: Option<Time>,
}

impl Default for Signals {
    fn default() -> Self {
        Self::new()
    }
}

impl Signals {
    /// Installs the signal handlers, for the rest of the process's run.
    ///
    /// # Panics
    /// On Unix, panics if called outside a tokio runtime that has its I/O driver enabled, as tokio's sockets do.
    #[must_use]
    pub fn new() -> Self {
        Self { handlers: Handlers::install(), counted_at: None }
    }

    /// Waits for the next signal and returns its name: `interrupt`, `SIGTERM` or `SIGHUP`.
    pub async fn next(&mut self) -> &'static str {
        self.handlers.next().await
    }
}

/// Waits for a signal that asks `node` to stop, and is no duplicate. Only for `process-hub-tcp`.
pub async fn counted_signal(signals: &mut Signals, node: &NodeHandle) -> &'static str {
    loop {
        let name = signals.next().await;

        // A duplicate does not extend the second, or ctrl-c in quick succession would never count.
        if time_for_duplicates(signals, node).is_zero() {
            signals.counted_at = Some(node.shared().runtime.now());
            return name;
        }
    }
}

/// Waits for a signal that hurries the stop of `node`. Only for `process-hub-tcp`.
pub async fn urgent_signal(signals: &mut Signals, node: &NodeHandle) -> &'static str {
    loop {
        // The stop may have had another cause. The first signal then asks only for the stop that is under way.
        let is_first = signals.counted_at.is_none();
        let name = counted_signal(signals, node).await;

        // SIGHUP shows no impatience: it follows when a terminal closes, and service managers send it after SIGTERM.
        if !is_first && name != HANGUP {
            return name;
        }
    }
}

/// For how much longer a signal only repeats the last one. Only for `process-hub-tcp`.
#[must_use]
pub fn time_for_duplicates(signals: &Signals, node: &NodeHandle) -> Duration {
    let Some(counted_at) = signals.counted_at else { return Duration::ZERO };
    SAME_STOP.saturating_sub(node.shared().runtime.now().since(counted_at))
}

/// A field is `None` if its handler could not be installed. The signal then keeps its default effect.
#[cfg(unix)]
#[derive(Debug)]
struct Handlers {
    interrupt: Option<Signal>,
    terminate: Option<Signal>,
    hangup: Option<Signal>,
}

#[cfg(unix)]
impl Handlers {
    fn install() -> Self {
        let listen = |kind| signal(kind).ok();
        Self {
            interrupt: listen(SignalKind::interrupt()),
            terminate: listen(SignalKind::terminate()),
            hangup: if ignores_hangup() { None } else { listen(SignalKind::hangup()) },
        }
    }

    async fn next(&mut self) -> &'static str {
        let Self { interrupt, terminate, hangup } = self;
        first_of([(interrupt, "interrupt"), (terminate, "SIGTERM"), (hangup, HANGUP)]).await
    }
}

#[cfg(unix)]
async fn first_of<const N: usize>(mut signals: [(&mut Option<Signal>, &'static str); N]) -> &'static str {
    use std::task::Poll;

    std::future::poll_fn(|cx| {
        let received = signals
            .iter_mut()
            .find_map(|(signal, name)| signal.as_mut()?.poll_recv(cx).is_ready().then_some(*name));
        received.map_or(Poll::Pending, Poll::Ready)
    })
    .await
}

/// Whether this process ignores SIGHUP, as under `nohup`. Also true if that cannot be found out: no handler is installed
/// then, and SIGHUP keeps the effect that it had.
#[cfg(unix)]
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.map_or_else(shell_ignores_hangup, |mask| mask & 1 != 0)
}

/// Tests whether SIGHUP is ignored by running a shell that sends SIGHUP to itself. The shell inherits ignored signals,
/// so it survives only if this process would. Used on systems without `/proc`, such as macOS, where a direct query
/// needs unsafe code.
#[cfg(unix)]
fn shell_ignores_hangup() -> bool {
    let shell = std::process::Command::new("/bin/sh").args(["-c", "kill -s HUP $$"]).output();
    shell.ok().is_none_or(|shell| shell.status.code().is_some())
}

#[cfg(not(unix))]
#[derive(Debug)]
struct Handlers;

#[cfg(not(unix))]
impl Handlers {
    fn install() -> Self {
        Self
    }

    async fn next(&mut self) -> &'static str {
        match tokio::signal::ctrl_c().await {
            Ok(()) => "interrupt",
            Err(_) => std::future::pending().await,
        }
    }
}
