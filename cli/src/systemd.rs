//! Notifications to systemd, for services with `Type=notify`: see sd_notify(3).

use std::convert::Infallible;
use std::ffi::OsStr;
use std::io;
use std::time::Duration;

use process_hub_typed::{NodeHandle, NotReady};

use crate::output::escaped;

const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";
/// How often the node's readiness is checked, to keep the status text in systemd up to date.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The interval of reports on a node that is not ready yet.
const STARTING_INTERVAL: Duration = Duration::from_secs(2);
/// For how long such a report keeps systemd from ending the start.
const START_EXTENSION: Duration = Duration::from_secs(90);

/// A notification.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Notification<'a> {
    /// The node works, but is not ready yet.
    Starting(NotReady),
    /// The node is up, with this status text.
    Ready(&'a str),
    /// The status text has changed.
    Status(&'a str),
    /// The node is shutting down.
    Stopping,
}

/// Notifies systemd, if `NOTIFY_SOCKET` is set.
pub(crate) fn notify(word: Notification<'_>) {
    let Some(socket) = std::env::var_os(SOCKET_VARIABLE) else { return };
    let text = match word {
        // The boot waits for this start, and a name may never resolve. So systemd's own timeout fails the start. The
        // node must not claim to be ready instead: a roll would go on, although nothing has tried this release.
        Notification::Starting(why @ (NotReady::LookingUp | NotReady::LookUpFailed)) => {
            format!("STATUS=not ready: {why}\n")
        }
        // A restart would not help, and would hide the reason.
        Notification::Starting(why) => {
            format!("STATUS=not ready: {why}\nEXTEND_TIMEOUT_USEC={}\n", START_EXTENSION.as_micros())
        }
        Notification::Ready(status) => format!("READY=1\nSTATUS={}\n", escaped(status)),
        Notification::Status(status) => format!("STATUS={}\n", escaped(status)),
        Notification::Stopping => "STOPPING=1\nSTATUS=leaving\n".to_owned(),
    };
    if let Err(error) = send(&socket, &text) {
        tracing::warn!(%error, ?word, "cannot notify systemd: is NOTIFY_SOCKET right?");
    }
}

/// Reports why the node is not ready, until the future is dropped.
pub(crate) async fn report_start(node: &NodeHandle) -> Infallible {
    loop {
        tokio::time::sleep(STARTING_INTERVAL).await;
        if let Err(why) = node.readiness() {
            notify(Notification::Starting(why));
        }
    }
}

/// Keeps systemd's status text in step with the node's readiness until the node ends. `is_ready` is the state that was
/// first announced: ready, or else locked.
pub(crate) async fn report_readiness(node: NodeHandle, is_ready: bool) {
    let mut shown = if is_ready { Ok(()) } else { Err(NotReady::Locked) };
    while std::env::var_os(SOCKET_VARIABLE).is_some() && node.is_alive() {
        let now = node.readiness();
        // Skip `Leaving`: the code that decides on the leave notifies systemd itself.
        if now != shown && now != Err(NotReady::Leaving) {
            notify(Notification::Status(&now.map_or_else(|why| format!("not ready: {why}"), |()| "ready".to_owned())));
            shown = now;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Sends one datagram to a path or, after an `@`, to a name in Linux's abstract namespace.
#[cfg(unix)]
fn send(socket: &OsStr, text: &str) -> io::Result<()> {
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let addr = match socket.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    // Use a write timeout, so that a full socket queue cannot block the node for long.
    sender.set_write_timeout(Some(Duration::from_secs(1)))?;
    sender.send_to_addr(text.as_bytes(), &addr).map(drop)
}

/// Does nothing: this platform has no systemd.
#[cfg(not(unix))]
fn send(_: &OsStr, _: &str) -> io::Result<()> {
    Ok(())
}
