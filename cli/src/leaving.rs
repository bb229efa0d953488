//! How a node ends: it hands its children over, and stays where they would be lost unless it is told twice.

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

/// For how long it counts that a signal was refused: the next one within this time is obeyed.
const INSISTS: Duration = Duration::from_secs(600);
/// How long a node that is up may take to join the hub before it counts as one that does not run it.
const JOINS: Duration = Duration::from_secs(3);
/// How often it is looked whether others take the children by now.
const AGAIN: Duration = Duration::from_secs(1);

/// The node was told to leave and has not, since children would end by that.
#[derive(Clone, Copy, Debug)]
struct Refused {
    since: Instant,
    is_logged: bool,
}

/// Runs the node until it has been told to leave, and has left.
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
        let may_be_mended = refused.is_some_and(|refused| refused.since.elapsed() < limit.max(JOINS));
        // SIGHUP may follow by itself, and does not insist on anything.
        let signal = async { if refused.is_some() { signals.urgent().await } else { signals.next().await } };
        let (told, insists) = tokio::select! {
            why = signal => (Some(why), refused.is_some_and(|refused| refused.is_logged)),
            () = tokio::time::sleep(INSISTS), if refused.is_some() && !may_be_mended => {
                refused = None;
                continue;
            }
            // Nobody is there to ask a second time.
            () = &mut stdin_closed, if args.until_stdin_closes => (Some("standard input was closed"), true),
            () = tokio::time::sleep(AGAIN), if may_be_mended => (None, false),
            () = node.closed() => return Err(ended(node)),
        };
        if let Some(why) = told {
            tracing::info!(why, "leaving: children move to other nodes, or end");
        }
        let left = tokio::select! {
            left = leave(node, probes, args, insists) => left,
            // Who asks twice does not want to wait.
            again = signals.urgent() => {
                tracing::warn!(why = again, "leaving at once");
                // What was declared or stopped just now is saved all the same.
                node.shutdown().await;
                return Ok(());
            }
        };
        match left {
            Err(LeaveError::LastCopies(last)) => {
                let refused = refused.get_or_insert(Refused { since: Instant::now(), is_logged: false });
                let waits = refused.since.elapsed() < JOINS && last.iter().any(may_join);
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

/// Hands the children over, after a delay in which callers that go by the node's readiness turn to others. Without insisting on it only
/// where other nodes take them: else the node is as ready as it was.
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

/// The node has ended though nobody told it to.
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
