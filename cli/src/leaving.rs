//! Graceful shutdown: the node moves its children to other nodes. While a quorum needs it, or no other node can take
//! its children, it keeps serving. A second signal or its deadline forces it to leave, with the children's `stop`.

use std::time::{Duration, Instant};

use process_hub::{Hub, LeaveError, NodeHandle, NotReady};
use process_hub_core::{LastCopies, NotTaking};
use tokio::io::AsyncReadExt;

use crate::admin::Probes;
use crate::args::NodeArgs;
use crate::failure::{Failure, Outcome};
use crate::ready;
use crate::signals::Signals;

/// How long to wait for a live node to join the hub before concluding that it does not run that hub.
const JOIN_GRACE: Duration = Duration::from_secs(3);
/// The interval for rechecking whether other nodes can take the children.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A leave of this node.
struct Leave<'a> {
    node: &'a NodeHandle,
    probes: Option<&'a Probes>,
    args: &'a NodeArgs,
    /// When the leave was asked for, plus the delay for load balancers once that has passed.
    began: Instant,
    is_announced: bool,
    has_delayed: bool,
}

/// Runs the node until it has been asked to leave and has left.
pub(crate) async fn until_left(
    node: &NodeHandle,
    probes: Option<&Probes>,
    args: &NodeArgs,
    signals: &mut Signals,
) -> Outcome {
    let mut orphaned = std::pin::pin!(stdin_closed());
    let (why, is_orphaned) = tokio::select! {
        why = signals.next() => (why, false),
        () = &mut orphaned, if args.until_stdin_closes => ("standard input was closed", true),
        () = node.closed() => return Err(ended(node)),
    };
    tracing::info!(why, "leaving: children move to other nodes, or end");
    let mut leave = Leave { node, probes, args, began: Instant::now(), is_announced: false, has_delayed: false };
    // The hubs whose quorums the forced leave ends.
    let mut broken = Vec::new();
    if is_orphaned {
        // Force the leave: the parent process is gone and cannot ask a second time.
        leave.announce().await;
    } else {
        let why = tokio::select! {
            left = leave.without_loss() => match left {
                Err(LeaveError::Quorum(needed)) => {
                    broken.extend(needed.iter().map(|needed| needed.hub.to_string()));
                    "--leave-timeout allows no longer wait"
                }
                Err(LeaveError::LastCopies(_)) => "--leave-timeout allows no longer wait",
                left => return outcome(left, &[]),
            },
            // SIGHUP may follow the first signal automatically, so it must not force a leave.
            again = signals.urgent() => {
                if has_begun(node) {
                    return at_once(node, again).await;
                }
                broken.extend(node.hubs().iter().filter(|hub| is_needed(hub)).map(|hub| hub.id().to_string()));
                again
            }
            () = &mut orphaned, if args.until_stdin_closes => "standard input was closed",
        };
        tracing::warn!(why, "the leave is forced");
        leave.report_leaving();
    }
    tokio::select! {
        left = node.leave(leave.remaining().max(leave.reserve())) => outcome(left.map_err(Into::into), &broken),
        again = signals.urgent() => at_once(node, again).await,
    }
}

impl Leave<'_> {
    /// The time until the deadline.
    fn remaining(&self) -> Duration {
        Duration::from_secs(self.args.leave_timeout).saturating_sub(self.began.elapsed())
    }

    /// The time that waiting must leave for the children to move or stop.
    fn reserve(&self) -> Duration {
        Duration::from_secs(self.args.leave_timeout) / 3
    }

    /// Leaves as soon as that ends no quorum and loses no child. Fails once only the reserve is left.
    async fn without_loss(&mut self) -> Result<u64, LeaveError> {
        let mut is_logged = false;
        loop {
            // A node that has the last copies stays ready: no other node could serve them.
            if self.node.last_copies().await?.is_empty() {
                self.announce().await;
            }
            let last = match self.node.try_leave(self.remaining()).await {
                Err(LeaveError::LastCopies(last)) => last,
                left => return left,
            };
            let wait = self.remaining().saturating_sub(self.reserve()).min(RETRY_INTERVAL);
            let is_early = self.began.elapsed() < JOIN_GRACE && last.iter().any(may_join);
            if (wait.is_zero() || !is_early) && !std::mem::replace(&mut is_logged, true) {
                last.iter().for_each(log);
            }
            if wait.is_zero() {
                return Err(LeaveError::LastCopies(last));
            }
            if std::mem::take(&mut self.is_announced) {
                self.probes.into_iter().for_each(Probes::stay);
                ready::notify(ready::Word::Ready("ready"));
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// Reports the node as leaving. Returns whether a load balancer polls its readiness.
    fn report_leaving(&mut self) -> bool {
        if !std::mem::replace(&mut self.is_announced, true) {
            ready::notify(ready::Word::Stopping);
        }
        self.probes.is_some_and(Probes::leave)
    }

    /// Reports the node as leaving, and gives load balancers time to switch.
    async fn announce(&mut self) {
        if self.report_leaving() && !std::mem::replace(&mut self.has_delayed, true) {
            let delay = Duration::from_secs(self.args.leave_delay);
            tokio::time::sleep(delay).await;
            self.began += delay;
        }
    }
}

/// Whether the node has begun to move its children away in all its hubs.
fn has_begun(node: &NodeHandle) -> bool {
    node.hubs().iter().all(|hub| hub.readiness() == Err(NotReady::Leaving))
}

/// Whether the hub would lose its quorum if this node left now.
fn is_needed(hub: &Hub) -> bool {
    let ends = |margin: process_hub::Margin| margin.counting.len() > 1 && margin.spare_without(&hub.member().node) < 0;
    hub.readiness() == Err(NotReady::NeededForQuorum) || (!hub.is_locked() && hub.operator().margin().is_some_and(ends))
}

/// Ends the node without its children's `stop`, because a signal has interrupted its leave.
async fn at_once(node: &NodeHandle, why: &str) -> Outcome {
    tracing::warn!(why, "leaving at once");
    // A shutdown still saves the most recent starts and stops.
    node.shutdown().await;
    Ok(())
}

/// Logs the end of a leave that has ended the quorums of the hubs in `broken`, and chooses the exit status.
fn outcome(left: Result<u64, LeaveError>, broken: &[String]) -> Outcome {
    match left {
        Ok(children) if !broken.is_empty() => {
            let hubs = broken.join(", ");
            tracing::error!(hubs, children, "left, and ended a quorum: the other nodes stop their children too");
            let hint = "start this node or an absent one; next time, wait until `process-hub hubs` shows a margin";
            Err(Failure::failed(format!("this leave has ended the quorum of hub {hubs}")).hint(hint))
        }
        Ok(0) => {
            tracing::info!("left");
            Ok(())
        }
        Ok(children) => {
            tracing::error!(children, "left; these children had not moved in time, or no other node took them");
            let hint = "other nodes of the hub restart the children they know; start the rest yourself";
            Err(Failure::failed(format!("{children} children have ended with this node")).hint(hint))
        }
        Err(error) => {
            tracing::warn!(%error, "left without finishing the handover");
            Ok(())
        }
    }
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
        "not leaving: {last}. The node keeps running for two thirds of --leave-timeout. Give the other nodes the same \
         settings, or undo what keeps them from taking children; a second signal forces it to leave now"
    );
}

async fn stdin_closed() {
    let mut stdin = tokio::io::stdin();
    let mut bytes = [0; 1_024];
    while stdin.read(&mut bytes).await.is_ok_and(|read| read > 0) {}
}
