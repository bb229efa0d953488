//! Announces that a node is ready, with a line on standard output and a notification to systemd.

use std::time::{Duration, Instant};

use process_hub_typed::{Hub, NodeHandle, NotReady};

use crate::output::line;
pub(crate) use crate::systemd::{Notification, notify};

/// How long a node without a quorum searches for peers before it reports that it is waiting for more nodes. Peers that
/// know the node dial it at least every two seconds.
const DISCOVERY_TIME: Duration = Duration::from_secs(3);

/// Prints the `ready` line once the node is ready. It does not wait for a hub that has too few nodes for its quorum,
/// but lists that hub as `locked`. Otherwise a script that starts each node after the previous one's `ready` line would
/// wait forever.
pub(crate) async fn announce(node: NodeHandle, admin: String) {
    let began = Instant::now();
    let mut locked = Vec::new();
    for hub in node.hubs() {
        let readiness = tokio::select! {
            readiness = until_ready_or_blocked(&hub, began) => readiness,
            never = crate::systemd::report_start(&node) => match never {},
        };
        match readiness {
            Ok(()) => {}
            Err(NotReady::Locked) => locked.push(hub.id().to_string()),
            Err(_) => return,
        }
    }

    let member = node.member();
    let listen = node.listens_at();
    let locked = locked.join(",");
    let waits = if locked.is_empty() {
        String::new()
    } else {
        format!(" locked={locked}")
    };
    line(format_args!("ready listen={listen} admin={admin} boot={} node={}{waits}", member.boot, member.node));

    if locked.is_empty() {
        tracing::info!("the node is ready");
        notify(Notification::Ready("ready"));
    } else {
        tracing::info!(
            hubs = locked,
            "the node is up and waits for more nodes: too few are up for a quorum, or for `startup_nodes`"
        );
        notify(Notification::Ready("waits for more nodes to unlock its hub"));
    }
    crate::systemd::report_readiness(node, locked.is_empty()).await;
}

/// Waits until the node is ready in the hub, has too few peers for a quorum (`Locked`), or is leaving.
async fn until_ready_or_blocked(hub: &Hub, began: Instant) -> Result<(), NotReady> {
    loop {
        let now = hub
            .readiness_when(|now| matches!(now, Ok(()) | Err(NotReady::Locked | NotReady::Leaving)))
            .await;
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
