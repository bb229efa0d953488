//! Signals that ask a node to leave.

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signals that ask this process to stop: ctrl-c and, on Unix, SIGTERM and SIGHUP, which a closed terminal sends. From when this is
/// made, none of them ends the process by itself.
#[derive(Debug)]
pub(crate) struct Signals {
    /// None where there can be no handler: then the signal does what it does to any process.
    #[cfg(unix)]
    interrupt: Option<Signal>,
    #[cfg(unix)]
    terminate: Option<Signal>,
    #[cfg(unix)]
    hangup: Option<Signal>,
}

#[cfg(unix)]
impl Signals {
    /// Begins to listen.
    pub(crate) fn new() -> Self {
        let listen = |kind| signal(kind).ok();
        Self {
            interrupt: listen(SignalKind::interrupt()),
            terminate: listen(SignalKind::terminate()),
            hangup: if ignores_hangup() { None } else { listen(SignalKind::hangup()) },
        }
    }

    /// Waits for the next one, and names it.
    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            () = received(&mut self.interrupt) => "interrupt",
            () = received(&mut self.terminate) => "SIGTERM",
            () = received(&mut self.hangup) => "SIGHUP",
        }
    }

    /// Waits for one that says that its sender does not want to wait. SIGHUP does not: the shell and the system each send one as a
    /// terminal closes, and service managers send one after SIGTERM.
    pub(crate) async fn urgent(&mut self) -> &'static str {
        tokio::select! {
            () = received(&mut self.interrupt) => "interrupt",
            () = received(&mut self.terminate) => "SIGTERM",
        }
    }
}

#[cfg(unix)]
async fn received(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

/// Whether this process was started to outlive its terminal, as `nohup` does. Where the system does not say so, SIGHUP keeps its usual
/// effect.
#[cfg(unix)]
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_none_or(|mask| mask & 1 != 0)
}

#[cfg(not(unix))]
impl Signals {
    /// Begins to listen.
    pub(crate) fn new() -> Self {
        Self {}
    }

    /// Waits for the next one, and names it.
    pub(crate) async fn next(&mut self) -> &'static str {
        match tokio::signal::ctrl_c().await {
            Ok(()) => "interrupt",
            Err(_) => std::future::pending().await,
        }
    }

    /// The same.
    pub(crate) async fn urgent(&mut self) -> &'static str {
        self.next().await
    }
}
