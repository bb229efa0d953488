//! Announces that a node is ready, with a line on standard output and a notification to systemd.

use std::time::{Duration, Instant};

use process_hub::{Hub, NodeHandle, NotReady};

use crate::output::line;

/// How long a node without a quorum searches for peers before it reports that it is waiting for more nodes. Peers that
/// know the node dial it at least every two seconds.
const DISCOVERY_TIME: Duration = Duration::from_secs(3);

/// Announces the node once it is ready. A hub that lacks nodes for its quorum is reported as locked instead of awaited.
/// Otherwise a script that starts each node after the previous one's `ready` line would wait forever.
pub(crate) async fn announce(node: NodeHandle, admin: String) {
    let began = Instant::now();
    let mut locked = Vec::new();
    for hub in node.hubs() {
        match settled(&hub, began).await {
            Ok(()) => {}
            Err(NotReady::Locked) => locked.push(hub.id().to_string()),
            Err(_) => return,
        }
    }
    let (member, listen, locked) = (node.member(), node.listens_at(), locked.join(","));
    let waits = if locked.is_empty() { String::new() } else { format!(" locked={locked}") };
    line(format_args!("ready listen={listen} admin={admin} boot={} node={}{waits}", member.boot, member.node));
    if locked.is_empty() {
        tracing::info!("the node is ready");
        notify(Word::Ready("ready"));
    } else {
        tracing::info!(hubs = locked, "the node is up and waits for more nodes: too few are up for a quorum");
        notify(Word::Ready("waits for more nodes to make a quorum"));
    }
}

/// Waits until the node is ready in the hub, is locked for lack of other nodes, or is leaving.
async fn settled(hub: &Hub, began: Instant) -> Result<(), NotReady> {
    loop {
        let now = hub.readiness_when(|now| matches!(now, Ok(()) | Err(NotReady::Locked | NotReady::Leaving))).await;
        if now != Err(NotReady::Locked) {
            return now;
        }
        // The other nodes may be up but not discovered yet, so wait a little longer.
        let more = async {
            tokio::select! {
                _ = hub.joined() => {}
                _ = hub.readiness_when(|now| now != Err(NotReady::Locked)) => {}
            }
        };
        let _ = tokio::time::timeout(DISCOVERY_TIME.saturating_sub(began.elapsed()), more).await;
        if hub.readiness() == Err(NotReady::Locked) {
            return Err(NotReady::Locked);
        }
    }
}

/// A notification to systemd, for services with `Type=notify`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Word {
    /// The node is up, with this status text.
    Ready(&'static str),
    /// The node is shutting down.
    Stopping,
}

/// Notifies systemd, if `NOTIFY_SOCKET` is set.
#[cfg(unix)]
pub(crate) fn notify(word: Word) {
    use sd_notify::NotifyState;
    let told = match word {
        Word::Ready(status) => sd_notify::notify(&[NotifyState::Ready, NotifyState::Status(status)]),
        Word::Stopping => sd_notify::notify(&[NotifyState::Stopping]),
    };
    if let Err(error) = told {
        tracing::warn!(%error, ?word, "cannot notify systemd: is NOTIFY_SOCKET right?");
    }
}

/// Does nothing: this platform has no systemd.
#[cfg(not(unix))]
pub(crate) fn notify(_: Word) {}
