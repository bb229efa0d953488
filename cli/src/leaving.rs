//! Graceful shutdown: the node moves its children to other nodes. If no other node can take them, it stays until a
//! second signal.

use std::pin::pin;
use std::time::{Duration, Instant};

use process_hub::{LeaveError, NodeHandle};
use process_hub_core::{LastCopies, NotTaking};
use tokio::io::AsyncReadExt;

use crate::admin::Probes;
use crate::args::NodeArgs;
use crate::failure::{Failure, Outcome};
use crate::ready;
use crate::signals::Signals;

/// After the node refuses to leave, a second signal within this time forces it to.
const FORCE_WINDOW: Duration = Duration::from_secs(600);
/// How long to wait for a live node to join the hub before concluding that it does not run that hub.
const JOIN_GRACE: Duration = Duration::from_secs(3);
/// The interval for rechecking whether other nodes can take the children.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A request to leave that the node refused, because no other node could take its children.
#[derive(Clone, Copy, Debug)]
struct Refused {
    since: Instant,
    is_logged: bool,
}

/// Runs the node until it has been asked to leave and has left.
pub(crate) async fn until_left(
    node: &NodeHandle,
    probes: Option<&Probes>,
    args: &NodeArgs,
    signals: &mut Signals,
) -> Outcome {
    let limit = Duration::from_secs(args.leave_timeout);
    let mut refused: Option<Refused> = None;
    let mut stdin_closed = pin!(stdin_closed());
    loop {
        let may_retry = refused.is_some_and(|refused| refused.since.elapsed() < limit.max(JOIN_GRACE));
        // After a refusal, ignore SIGHUP: it may follow the first signal automatically, so it must not force a leave.
        let signal = async { if refused.is_some() { signals.urgent().await } else { signals.next().await } };
        let (told, insists) = tokio::select! {
            why = signal => (Some(why), refused.is_some_and(|refused| refused.is_logged)),
            () = tokio::time::sleep(FORCE_WINDOW), if refused.is_some() && !may_retry => {
                refused = None;
                continue;
            }
            // Force the leave: the parent process is gone and cannot ask a second time.
            () = &mut stdin_closed, if args.until_stdin_closes => (Some("standard input was closed"), true),
            () = tokio::time::sleep(RETRY_INTERVAL), if may_retry => (None, false),
            () = node.closed() => return Err(ended(node)),
        };
        if let Some(why) = told {
            tracing::info!(why, "leaving: children move to other nodes, or end");
        }
        let left = tokio::select! {
            left = leave(node, probes, args, insists) => left,
            // A second signal during the leave stops the node immediately.
            again = signals.urgent() => {
                tracing::warn!(why = again, "leaving at once");
                // A shutdown still saves the most recent starts and stops.
                node.shutdown().await;
                return Ok(());
            }
        };
        match left {
            Err(LeaveError::LastCopies(last)) => {
                let refused = refused.get_or_insert(Refused { since: Instant::now(), is_logged: false });
                let waits = refused.since.elapsed() < JOIN_GRACE && last.iter().any(may_join);
                if !refused.is_logged && !waits {
                    refused.is_logged = true;
                    last.iter().for_each(log);
                }
            }
            Ok(0) => {
                tracing::info!("left");
                return Ok(());
            }
            Ok(children) => {
                tracing::error!(children, "left; these children had not moved in time, or no other node took them");
                let hint = "other nodes of the hub restart the children they know; start the rest yourself";
                return Err(Failure::failed(format!("{children} children have ended with this node")).hint(hint));
            }
            Err(error) => {
                tracing::warn!(%error, "left without finishing the handover");
                return Ok(());
            }
        }
    }
}

/// Reports the node as not ready, gives load balancers time to switch, and then moves the children to other nodes.
/// Unless `insists` is set, fails if no other node can take them; the node then remains ready.
async fn leave(node: &NodeHandle, probes: Option<&Probes>, args: &NodeArgs, insists: bool) -> Result<u64, LeaveError> {
    let limit = Duration::from_secs(args.leave_timeout);
    if !insists {
        let last = node.last_copies().await?;
        if !last.is_empty() {
            return Err(LeaveError::LastCopies(last));
        }
    }
    ready::notify(ready::Word::Stopping);
    if probes.is_some_and(Probes::leave) {
        tokio::time::sleep(Duration::from_secs(args.leave_delay)).await;
    }
    if insists {
        return Ok(node.leave(limit).await?);
    }
    let left = node.try_leave(limit).await;
    if matches!(left, Err(LeaveError::LastCopies(_))) {
        probes.into_iter().for_each(Probes::stay);
        ready::notify(ready::Word::Ready("ready"));
    }
    left
}

/// Builds the failure for a node that stopped without being asked to.
fn ended(node: &NodeHandle) -> Failure {
    let why = node.failure().map_or_else(|| "the node ended by itself: see the log".into(), |why| why.to_string());
    let (message, hint) = why.rsplit_once(": ").unwrap_or((&why, ""));
    Failure::failed(message).hint(hint)
}

/// Whether one of the other nodes may be about to join the hub.
fn may_join(last: &LastCopies) -> bool {
    last.others.iter().any(|(_, why)| *why == NotTaking::NotInHub)
}

fn log(last: &LastCopies) {
    tracing::error!(
        hub = %last.hub, children = last.children,
        "not leaving: {last}. The node keeps running. Give the other nodes the same settings, or undo what keeps them from taking \
         children; a second signal within ten minutes forces it to leave"
    );
}

async fn stdin_closed() {
    let mut stdin = tokio::io::stdin();
    let mut bytes = [0; 1_024];
    while stdin.read(&mut bytes).await.is_ok_and(|read| read > 0) {}
}
