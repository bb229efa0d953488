//! Signals that ask a node to leave.

use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, mem};

use process_hub_core::Time;
use tokio::sync::oneshot;

use crate::NodeHandle;

/// One stop often arrives as two signals: a wrapper such as `npm` or `timeout` passes on a signal that the whole
/// process group has received.
const SAME_STOP: Duration = Duration::from_secs(1);
const HANGUP: &str = "SIGHUP";

/// Listens for the signals that ask this process to stop: ctrl-c, SIGTERM on Unix, and the closing of the terminal
/// on Linux (SIGHUP) and Windows. Once this is created, those signals no longer terminate the process directly.
pub struct Signals {
    handlers: Vec<Handler>,
    /// Returns the handlers from the task that drops duplicates.
    lent: Option<oneshot::Receiver<Vec<Handler>>>,
    /// When the last signal arrived that was no duplicate, on the clock of the node that it stops.
    counted_at: Option<Time>,
}

impl fmt::Debug for Signals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signals")
            .field("counted_at", &self.counted_at)
            .finish_non_exhaustive()
    }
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
        Self { handlers: install_handlers(), lent: None, counted_at: None }
    }

    /// Waits for the next signal and returns its name: `interrupt`, `SIGTERM` or `SIGHUP`.
    pub async fn next(&mut self) -> &'static str {
        if let Some(lent) = &mut self.lent {
            self.handlers = lent.await.unwrap_or_default();
            self.lent = None;
        }
        poll_fn(|cx| poll_first(&mut self.handlers, cx)).await
    }

    /// Drops the signals of the next second. A task does that, since the reader may be blocked meanwhile, as by a slow
    /// destructor, and would then take a duplicate for a second signal.
    fn drop_duplicates(&mut self, node: &NodeHandle) {
        let runtime = &node.shared().runtime;
        let mut handlers = mem::take(&mut self.handlers);
        let (give_back, lent) = oneshot::channel();
        self.lent = Some(lent);

        // A duplicate does not extend the second, or ctrl-c in quick succession would never count.
        let mut second = runtime.sleep_until(runtime.now() + SAME_STOP);
        runtime.spawn(Box::pin(async move {
            poll_fn(|cx| {
                while poll_first(&mut handlers, cx).is_ready() {}
                second.as_mut().poll(cx)
            })
            .await;
            _ = give_back.send(handlers);
        }));
    }
}

/// Waits for a signal that asks `node` to stop, and is no duplicate. Only for `process-hub-tcp`.
pub async fn counted_signal(signals: &mut Signals, node: &NodeHandle) -> &'static str {
    let name = signals.next().await;
    signals.counted_at = Some(node.shared().runtime.now());
    signals.drop_duplicates(node);
    name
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

/// A signal's name, and the function that polls for it.
type Handler = (&'static str, Box<dyn FnMut(&mut Context<'_>) -> Poll<Option<()>> + Send + Sync>);

fn poll_first(handlers: &mut [Handler], cx: &mut Context<'_>) -> Poll<&'static str> {
    for (name, poll) in handlers {
        if poll(cx) == Poll::Ready(Some(())) {
            return Poll::Ready(*name);
        }
    }
    Poll::Pending
}

/// A signal whose handler cannot be installed keeps its default effect.
#[cfg(unix)]
fn install_handlers() -> Vec<Handler> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut kinds = vec![("interrupt", SignalKind::interrupt()), ("SIGTERM", SignalKind::terminate())];
    if !may_ignore_hangup() {
        kinds.push((HANGUP, SignalKind::hangup()));
    }

    let mut handlers: Vec<Handler> = Vec::new();
    for (name, kind) in kinds {
        if let Ok(mut signal) = signal(kind) {
            handlers.push((name, Box::new(move |cx| signal.poll_recv(cx))));
        }
    }
    handlers
}

/// Whether this process ignores SIGHUP, as under `nohup`. Also true on a system without `/proc`: no handler is installed
/// then, and SIGHUP keeps the effect that it had.
#[cfg(unix)]
fn may_ignore_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_none_or(|mask| mask & 1 != 0)
}

#[cfg(windows)]
fn install_handlers() -> Vec<Handler> {
    use tokio::signal::windows::{ctrl_c, ctrl_close};

    let mut handlers: Vec<Handler> = Vec::new();
    if let Ok(mut signal) = ctrl_c() {
        handlers.push(("interrupt", Box::new(move |cx| signal.poll_recv(cx))));
    }
    if let Ok(mut signal) = ctrl_close() {
        handlers.push((HANGUP, Box::new(move |cx| signal.poll_recv(cx))));
    }
    handlers
}
