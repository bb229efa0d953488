//! When a node says that it is ready: a line on standard output, and a word to systemd.

use std::time::{Duration, Instant};

use process_hub::{Hub, NodeHandle, NotReady};

use crate::output::line;

/// How long a node that has found too few others for a hub's quorum looks on before it says that it waits for more to be started: those that
/// know it dial it every two seconds at least.
const FOUND: Duration = Duration::from_secs(3);

/// Says that the node is ready once it is. Where a hub lacks nodes for its quorum that is said, too, and not waited for: whoever starts
/// one node after the other, each after this line of the one before, would wait for ever.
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

/// Waits until the node is ready in a hub, or knows that it is not for want of other nodes, or leaves.
async fn settled(hub: &Hub, began: Instant) -> Result<(), NotReady> {
    loop {
        let now = hub.readiness_when(|now| matches!(now, Ok(()) | Err(NotReady::Locked | NotReady::Leaving))).await;
        if now != Err(NotReady::Locked) {
            return now;
        }
        // The others may be up, and have yet to be found.
        let more = async {
            tokio::select! {
                _ = hub.joined() => {}
                _ = hub.readiness_when(|now| now != Err(NotReady::Locked)) => {}
            }
        };
        let _ = tokio::time::timeout(FOUND.saturating_sub(began.elapsed()), more).await;
        if hub.readiness() == Err(NotReady::Locked) {
            return Err(NotReady::Locked);
        }
    }
}

/// What systemd is told of a service with `Type=notify`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Word {
    /// It is up, and how it is.
    Ready(&'static str),
    /// It is told to stop.
    Stopping,
}

/// Tells systemd, where it has asked for that.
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

/// There is no systemd here.
#[cfg(not(unix))]
pub(crate) fn notify(_: Word) {}
