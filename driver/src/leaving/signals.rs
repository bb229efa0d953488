//! Signals that ask a node to leave.

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Listens for the signals that ask this process to stop: ctrl-c and, on Unix, SIGTERM and SIGHUP (sent when a terminal
/// closes). Once this is created, those signals no longer terminate the process directly.
#[derive(Debug)]
pub struct Signals {
    /// The reason from [`Signals::raise`], until `next` has returned it.
    raised: Option<&'static str>,
    /// `None` if the handler could not be installed. The signal then keeps its default effect.
    #[cfg(unix)]
    interrupt: Option<Signal>,
    #[cfg(unix)]
    terminate: Option<Signal>,
    #[cfg(unix)]
    hangup: Option<Signal>,
}

impl Default for Signals {
    fn default() -> Self {
        Self::new()
    }
}

impl Signals {
    /// Makes [`Signals::next`] return `why` at once, like a signal of that name. Only for `process-hub-tcp`.
    #[doc(hidden)]
    pub fn raise(&mut self, why: &'static str) {
        self.raised = Some(why);
    }
}

#[cfg(unix)]
impl Signals {
    /// Installs the signal handlers, for the rest of the process's run.
    ///
    /// # Panics
    /// Panics if called outside a tokio runtime that has its I/O driver enabled, as tokio's sockets do.
    #[must_use]
    pub fn new() -> Self {
        let listen = |kind| signal(kind).ok();
        Self {
            raised: None,
            interrupt: listen(SignalKind::interrupt()),
            terminate: listen(SignalKind::terminate()),
            hangup: if ignores_hangup() { None } else { listen(SignalKind::hangup()) },
        }
    }

    /// Waits for the next signal and returns its name: `interrupt`, `SIGTERM` or `SIGHUP`.
    pub async fn next(&mut self) -> &'static str {
        if let Some(why) = self.raised.take() {
            return why;
        }

        let Self { interrupt, terminate, hangup, .. } = self;
        first_of([(interrupt, "interrupt"), (terminate, "SIGTERM"), (hangup, "SIGHUP")]).await
    }

    /// Waits for a signal that can force an immediate stop. SIGHUP is excluded because it arrives as a duplicate: both
    /// the shell and the kernel send it when a terminal closes, and service managers send it after SIGTERM.
    #[doc(hidden)]
    pub async fn urgent(&mut self) -> &'static str {
        first_of([(&mut self.interrupt, "interrupt"), (&mut self.terminate, "SIGTERM")]).await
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
impl Signals {
    /// Creates the listener for ctrl-c.
    #[must_use]
    pub fn new() -> Self {
        Self { raised: None }
    }

    /// Waits for ctrl-c and returns the signal's name.
    pub async fn next(&mut self) -> &'static str {
        if let Some(why) = self.raised.take() {
            return why;
        }

        match tokio::signal::ctrl_c().await {
            Ok(()) => "interrupt",
            Err(_) => std::future::pending().await,
        }
    }

    /// Equivalent to `next`, since this platform has no SIGHUP.
    #[doc(hidden)]
    pub async fn urgent(&mut self) -> &'static str {
        self.next().await
    }
}
