//! Graceful shutdown: the node moves its children to other nodes. While a quorum needs the node, or no other node can
//! take its children, it keeps serving. A second signal or the deadline forces it to leave, and the children still run
//! their `stop` callback.

use std::any::Any;
use std::time::Duration;

use futures_util::future::join_all;
use process_hub_core::{LastCopies, NotTaking, Time};

use super::{Options, SignalLeaveError, StopRequests, names};
use crate::layer::{Extension, Layer};
use crate::runtime::BoxFuture;
use crate::wait::unless;
use crate::{Clock, Hub, HubId, LeaveError, NodeHandle, NotReady};

const LOG: &str = "process_hub_admin::leaving::procedure";

type Outcome = Result<(), SignalLeaveError>;

/// How long to wait for a live node to join the hub before concluding that it does not run that hub.
const JOIN_GRACE: Duration = Duration::from_secs(3);
/// The interval for rechecking whether other nodes can take the children.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// By how much a forced leave may exceed the timeout, so that children have time to stop.
const MAX_OVERRUN: Duration = Duration::from_secs(2);

/// The state of this node's attempt to leave the cluster.
struct Leave<'a> {
    node: &'a NodeHandle,
    options: &'a Options,
    clock: Clock,
    /// The instant from which the timeout is counted: the time of the request to leave. The delay for load balancers is
    /// added once it has elapsed, so it does not count against the timeout. Nor does the default wait for attempts.
    started_at: Time,
    is_announced: bool,
    has_delayed: bool,
    /// The guards of [`Extension::wind_down`].
    wind_down_guards: Vec<Box<dyn Any + Send + Sync>>,
    /// Since when the node has waited for attempts. A second signal can end that wait.
    paused_at: Option<Time>,
}

/// Runs the node until it has been asked to leave and has left.
pub(super) async fn run_until_left(
    options: Options,
    mut signals: impl StopRequests,
    mut forced: BoxFuture<&'static str>,
) -> Outcome {
    let node = &options.node;
    for (activity, needed) in ask_extensions(node, |extension, hub| extension.needed_deadline(hub)) {
        if options.has_custom_timeout && options.timeout < needed {
            let name = options.timeout_name;
            tracing::warn!(target: LOG, activity, "{name} can interrupt this activity: raise it to {needed:?}, or set none");
        } else if !options.has_custom_timeout {
            // Attempts get two thirds of a deadline.
            let grace = needed / 3 * 2 + options.timeout + options.delay;
            tracing::info!(
                target: LOG,
                activity,
                ?grace,
                "a leave waits for this activity: give the process this grace period, or set a timeout"
            );
        }
    }

    let (why, is_forced) = match unless(unless(&mut forced, signals.next()), node.closed()).await {
        Err(Ok(signal)) => (signal, false),
        Err(Err(reason)) => (reason, true),
        Ok(()) => return Err(node.failure().map_or(SignalLeaveError::Closed, SignalLeaveError::Failed)),
    };
    tracing::info!(target: LOG, why, "leaving: children move to other nodes, or end");

    let mut leave = Leave {
        node,
        options: &options,
        clock: node.clock(),
        started_at: node.clock().now(),
        is_announced: false,
        has_delayed: false,
        wind_down_guards: Vec::new(),
        paused_at: None,
    };

    // The hubs whose quorums the forced leave ends.
    let mut broken = Vec::new();
    if is_forced {
        leave.announce().await;
    } else {
        let too_late = format!("{} allows no longer wait", options.timeout_name);
        let why = match unless(leave.leave_without_loss(), unless(&mut forced, signals.urgent())).await {
            Err(left) => match left {
                Err(LeaveError::Quorum(needed)) => {
                    broken.extend(needed.iter().map(|needed| needed.hub.clone()));
                    too_late.as_str()
                }
                Err(LeaveError::LastCopies(_)) => too_late.as_str(),
                left => return outcome(left, &[]),
            },
            // `urgent` ignores SIGHUP, which may follow the first signal automatically and so must not force the node
            // to leave.
            Ok(Ok(again)) => {
                // Children that still wait for a target get their `stop`.
                let may_stop = has_begun(node) && node.last_copies().await.unwrap_or_default().is_empty();
                if may_stop {
                    return stop_at_once(node, again).await;
                }

                broken.extend(
                    node.hubs()
                        .iter()
                        .filter(|hub| is_needed_for_quorum(hub))
                        .map(|hub| hub.id().clone()),
                );

                for hub in &node.hubs() {
                    Layer::of(hub).hurry_leave();
                }

                again
            }
            Ok(Err(reason)) => reason,
        };

        tracing::warn!(target: LOG, why, "the leave is forced");
        leave.resume_timeout();
        leave.report_leaving();
    }

    // Waiting for activities and then for a quorum can use up part of the reserve.
    let deadline = leave
        .reserved_time()
        .clamp(leave.remaining(), leave.remaining().saturating_add(MAX_OVERRUN));
    match unless(node.leave(deadline), signals.urgent()).await {
        Err(left) => outcome(left.map_err(Into::into), &broken),
        Ok(again) => stop_at_once(node, again).await,
    }
}

/// The answers of the extensions of all hubs.
fn ask_extensions<T>(node: &NodeHandle, ask: impl Fn(&dyn Extension, &Hub) -> Option<T>) -> Vec<T> {
    node.hubs()
        .iter()
        .flat_map(|hub| hub.shared().extensions.iter().filter_map(|it| ask(it.as_ref(), hub)))
        .collect()
}

impl Leave<'_> {
    /// The time until the deadline.
    fn remaining(&self) -> Duration {
        self.options.timeout.saturating_sub(self.clock.now().since(self.started_at))
    }

    /// The last third of the timeout, which is reserved for the children to move or stop. The node stops waiting for a
    /// safe moment to leave when only this much time remains.
    fn reserved_time(&self) -> Duration {
        self.options.timeout / 3
    }

    /// Leaves as soon as leaving ends no quorum and loses no child. Fails once only the reserved time remains.
    async fn leave_without_loss(&mut self) -> Result<u64, LeaveError> {
        let mut is_logged = false;
        loop {
            // Keep reporting the node as ready while it runs children that no other node could take over.
            if self.node.last_copies().await?.is_empty() {
                self.announce().await;
                self.finish_attempts().await;
            }

            let last = match self.node.try_leave(self.remaining()).await {
                Err(LeaveError::LastCopies(last)) => last,
                left => return left,
            };
            let wait = self.remaining().saturating_sub(self.reserved_time()).min(RETRY_INTERVAL);
            let is_early = self.clock.now().since(self.started_at) < JOIN_GRACE && last.iter().any(may_join);
            if (wait.is_zero() || !is_early) && !std::mem::replace(&mut is_logged, true) {
                for last in &last {
                    log(last, self.options.timeout_name);
                }
            }

            if wait.is_zero() {
                return Err(LeaveError::LastCopies(last));
            }

            self.wind_down_guards.clear();
            if std::mem::take(&mut self.is_announced) {
                if let Some(probes) = &self.options.readiness_probes {
                    probes.stay();
                }
                (self.options.on_change)(false);
            }
            self.clock.sleep(wait).await;
        }
    }

    /// Gives the running attempts their declared time, unless the program has limited the leave.
    async fn finish_attempts(&mut self) {
        if !self.options.has_custom_timeout {
            let attempts: Vec<_>;
            (self.wind_down_guards, attempts) = ask_extensions(self.node, |extension, hub| extension.wind_down(hub))
                .into_iter()
                .unzip();
            self.paused_at = Some(self.clock.now());
            join_all(attempts).await;
            self.resume_timeout();
        }
    }

    fn resume_timeout(&mut self) {
        self.started_at += self.paused_at.take().map_or(Duration::ZERO, |at| self.clock.now().since(at));
    }

    /// Reports the node as leaving. Returns whether a load balancer polls its readiness.
    fn report_leaving(&mut self) -> bool {
        if !std::mem::replace(&mut self.is_announced, true) {
            (self.options.on_change)(true);
        }
        self.options.readiness_probes.as_ref().is_some_and(|probes| probes.leave())
    }

    /// Reports the node as leaving, and gives load balancers time to switch.
    async fn announce(&mut self) {
        if self.report_leaving() && !std::mem::replace(&mut self.has_delayed, true) {
            let delay = self.options.delay;
            self.clock.sleep(delay).await;
            self.started_at += delay;
        }
    }
}

/// Whether the node has begun to move its children away in all its hubs.
fn has_begun(node: &NodeHandle) -> bool {
    node.hubs().iter().all(|hub| Layer::of(hub).has_begun_to_leave())
}

/// Whether the hub would lose its quorum if this node left now.
fn is_needed_for_quorum(hub: &Hub) -> bool {
    let ends = |margin: crate::Margin| margin.counting.len() > 1 && margin.spare_without(&hub.member().node) < 0;
    hub.readiness() == Err(NotReady::NeededForQuorum) || (!hub.is_locked() && hub.operator().margin().is_some_and(ends))
}

/// Ends the node without its children's `stop`, because a signal has interrupted its leave.
async fn stop_at_once(node: &NodeHandle, why: &str) -> Outcome {
    tracing::warn!(target: LOG, why, "leaving at once");
    // A shutdown still saves the most recent starts and stops.
    node.shutdown().await;
    Ok(())
}

/// Logs how the leave ended and converts that to the final result. `broken` lists the hubs that lost their quorum
/// because the node left.
fn outcome(left: Result<u64, LeaveError>, broken: &[HubId]) -> Outcome {
    match left {
        Ok(children) if !broken.is_empty() => {
            let hubs = names(broken);
            tracing::error!(target: LOG, hubs, children, "left, and ended a quorum: the other nodes stop their children too");
            Err(SignalLeaveError::QuorumEnded(broken.to_vec()))
        }
        Ok(0) => {
            tracing::info!(target: LOG, "left");
            Ok(())
        }
        Ok(children) => {
            tracing::error!(target: LOG, children, "left; these children had not moved in time, or no other node took them");
            Err(SignalLeaveError::ChildrenEnded(children))
        }
        Err(error) => {
            tracing::warn!(target: LOG, error = error.to_string(), "left without finishing the handover");
            Ok(())
        }
    }
}

/// Whether one of the other nodes may be about to join the hub.
fn may_join(last: &LastCopies) -> bool {
    last.others.iter().any(|(_, why)| *why == NotTaking::NotInHub)
}

fn log(last: &LastCopies, timeout_name: &str) {
    tracing::error!(
        target: LOG,
        hub = %last.hub, children = last.children,
        "not leaving: {last}. The node keeps running for two thirds of {timeout_name}. Give the other nodes the same \
         settings, or undo what keeps them from taking children; a second signal forces it to leave now"
    );
}
