//! Carries out the core's procedure for a process that must end. The core decides when the node waits, and when it
//! leaves by force.

use std::any::Any;
use std::future::pending;
use std::ops::ControlFlow;
use std::time::Duration;

use futures_util::future::join_all;
use process_hub_core::leave::{Action, Event, Outcome, Policy, Procedure, Situation};
use process_hub_core::{LeaveAccount, Stayed};

use super::{Options, SignalLeaveError, StopRequests, names};
use crate::layer::{Extension, Layer};
use crate::runtime::BoxFuture;
use crate::wait::unless;
use crate::{Closed, Hub, HubId, LeaveError, NodeHandle, NotReady};

const LOG: &str = "process_hub_admin::leaving::procedure";

/// The preparations that a leave has made, and can take back.
struct Preparations<'a> {
    options: &'a Options,
    is_announced: bool,
    /// The guards of [`Extension::wind_down`].
    wind_down_guards: Vec<Box<dyn Any + Send + Sync>>,
}

/// Runs the node until it has been asked to leave and has left.
pub(super) async fn run_until_left(
    options: Options,
    mut signals: impl StopRequests,
    mut forced: BoxFuture<&'static str>,
) -> Result<(), SignalLeaveError> {
    let node = &options.node;
    log_needed_time(&options);

    let (why, is_forced) = match unless(unless(&mut forced, signals.next()), node.closed()).await {
        Err(Ok(signal)) => (signal, false),
        Err(Err(reason)) => (reason, true),
        Ok(()) => return Err(node.failure().map_or(SignalLeaveError::Closed, SignalLeaveError::Failed)),
    };
    tracing::info!(target: LOG, why, "leaving: children move to other nodes, or end");

    let policy = Policy::ThenForce {
        delay: options.delay,
        finishes_work: !options.has_custom_timeout,
        timeout_name: options.timeout_name,
    };
    let (mut procedure, mut action) = Procedure::begin(node.clock().now(), options.timeout, policy, is_forced);
    let mut preparations = Preparations { options: &options, is_announced: false, wind_down_guards: Vec::new() };

    loop {
        // `forced` may have completed already.
        if !procedure.may_be_forced() {
            forced = Box::pin(pending());
        }

        // `urgent` ignores SIGHUP, which may follow the first signal automatically and so must not force the node to
        // leave.
        let event = match unless(preparations.carry_out(action), unless(&mut forced, signals.urgent())).await {
            Err(Ok(ControlFlow::Continue(event))) => event,
            Err(Ok(ControlFlow::Break(outcome))) => return end(node, outcome).await,
            // An attempt goes on when a signal interrupts the wait for it, and may have ended the node meanwhile.
            Err(Err(_)) if let Some(account) = node.leave_account() => Event::Left(account.children()),
            Err(Err(closed)) => {
                tracing::warn!(target: LOG, error = closed.to_string(), "left without finishing the handover");
                return Ok(());
            }
            Ok(Ok(signal)) => Event::Signal(signal),
            Ok(Err(reason)) => Event::Forced(reason),
        };
        action = procedure.step(node.clock().now(), event);
    }
}

/// Logs how long the activities of durable children can delay a leave.
fn log_needed_time(options: &Options) {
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
}

/// The answers of the extensions of all hubs.
fn ask_extensions<T>(node: &NodeHandle, ask: impl Fn(&dyn Extension, &Hub) -> Option<T>) -> Vec<T> {
    node.hubs()
        .iter()
        .flat_map(|hub| hub.shared().extensions.iter().filter_map(|it| ask(it.as_ref(), hub)))
        .collect()
}

impl Preparations<'_> {
    async fn carry_out(&mut self, action: Action) -> Result<ControlFlow<Outcome, Event>, Closed> {
        let node = &self.options.node;
        let event = match action {
            Action::Look => Event::Looked(look(node).await?),
            Action::Sleep(span) => {
                node.clock().sleep(span).await;
                Event::Done
            }
            Action::Announce => Event::Announced { is_polled: self.announce() },
            Action::FinishWork(_) => {
                self.finish_attempts().await;
                Event::WorkEnded { is_all: true }
            }
            Action::Undo => {
                self.undo();
                Event::Done
            }
            Action::TryLeave { deadline, .. } => try_leave(node, deadline).await?,
            Action::Force { deadline, hurries } => {
                if hurries {
                    for hub in &node.hubs() {
                        Layer::of(hub).hurry_leave();
                    }
                }
                self.announce();
                Event::Left(node.leave(deadline).await?)
            }
            Action::End(outcome) => return Ok(ControlFlow::Break(outcome)),
            // Only an operator's leave drains.
            Action::Drain(_) => return Err(Closed),
        };

        Ok(ControlFlow::Continue(event))
    }

    /// Reports the node as leaving. Returns whether a load balancer polls its readiness.
    fn announce(&mut self) -> bool {
        if !std::mem::replace(&mut self.is_announced, true) {
            (self.options.on_change)(true);
        }
        self.options.readiness_probes.as_ref().is_some_and(|probes| probes.leave())
    }

    /// Gives the running attempts their declared time.
    async fn finish_attempts(&mut self) {
        let wind_downs = ask_extensions(&self.options.node, |extension, hub| extension.wind_down(hub));
        let attempts: Vec<_>;
        (self.wind_down_guards, attempts) = wind_downs.into_iter().unzip();
        join_all(attempts).await;
    }

    fn undo(&mut self) {
        self.wind_down_guards.clear();
        if std::mem::take(&mut self.is_announced) {
            if let Some(probes) = &self.options.readiness_probes {
                probes.stay();
            }
            (self.options.on_change)(false);
        }
    }
}

async fn look(node: &NodeHandle) -> Result<Situation, Closed> {
    let last_copies = node.last_copies().await?;
    let hubs = node.hubs();
    let needed = hubs.iter().filter(|hub| is_needed_for_quorum(hub));

    Ok(Situation {
        last_copies,
        needed_by: needed.map(|hub| hub.id().clone()).collect(),
        has_begun: hubs.iter().all(|hub| Layer::of(hub).has_begun_to_leave()),
        ..Situation::default()
    })
}

async fn try_leave(node: &NodeHandle, deadline: Duration) -> Result<Event, Closed> {
    match node.try_leave(deadline).await {
        Ok(children) => Ok(Event::Left(children)),
        Err(LeaveError::Quorum(needed)) => Ok(Event::Stayed(Stayed::Quorum(needed))),
        Err(LeaveError::LastCopies(last)) => Ok(Event::Stayed(Stayed::LastCopies(last))),
        Err(LeaveError::Closed(closed)) => Err(closed),
        // As for a forced leave: the attempt goes on without the callback that awaits it.
        Err(LeaveError::SelfWait(_)) => Err(Closed),
    }
}

/// Whether the hub would lose its quorum if this node left now.
fn is_needed_for_quorum(hub: &Hub) -> bool {
    let ends = |margin: crate::Margin| margin.counting.len() > 1 && margin.spare_without(&hub.member().node) < 0;
    hub.readiness() == Err(NotReady::NeededForQuorum) || (!hub.is_locked() && hub.operator().margin().is_some_and(ends))
}

async fn end(node: &NodeHandle, outcome: Outcome) -> Result<(), SignalLeaveError> {
    match outcome {
        Outcome::Left { ended_quorums, .. } => conclude(node.leave_account().unwrap_or_default(), ended_quorums),
        Outcome::Interrupted(why) => {
            tracing::warn!(target: LOG, why, "leaving at once");
            // The children get no `stop`, but a shutdown still saves the most recent starts and stops.
            node.shutdown().await;
            Ok(())
        }
        // Only an operator's leave gives up.
        Outcome::Stayed(_) | Outcome::Needed | Outcome::NotMoved(_) => Err(SignalLeaveError::Closed),
    }
}

/// Logs how the leave has ended, and converts that to the result from which a program takes its exit status.
fn conclude(account: LeaveAccount, ended_quorums: Vec<HubId>) -> Result<(), SignalLeaveError> {
    if !ended_quorums.is_empty() {
        let hubs = names(&ended_quorums);
        let children = account.children();
        tracing::error!(target: LOG, hubs, children, "left, and ended a quorum: the other nodes stop their children too");
        return Err(SignalLeaveError::QuorumEnded(ended_quorums));
    }
    if !account.is_failure() {
        tracing::info!(target: LOG, "left");
        return Ok(());
    }

    tracing::error!(target: LOG, "left with a loss: {account}");
    Err(match account.children() {
        0 => SignalLeaveError::CallbacksKilled(account.callbacks()),
        children => SignalLeaveError::ChildrenEnded(children),
    })
}
