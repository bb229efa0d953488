//! Carries out the core's [`Exit`], the leave of a process that must end. The core decides when the node waits, and
//! when it leaves by force.

use std::any::Any;
use std::future::{pending, ready};
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use process_hub_core::__private::leave::exit::{Action, Event, Exit, Terms};
use process_hub_core::__private::leave::time_to_wait;
use process_hub_core::status::Stayed;

use super::{OneRequest, Options, SignalLeaveError, StopRequests, error_of_ended, names};
use crate::layer::{Extension, Layer};
use crate::runtime::BoxFuture;
use crate::runtime::wait::unless;
use crate::shared::Command;
use crate::{Hub, HubId, LeaveError, NodeHandle};

/// Leaves now, as `leave_on_signal` with this timeout does after one signal. Only for simulations.
pub async fn leave_without_signals(node: &NodeHandle, timeout: Duration) -> Result<(), SignalLeaveError> {
    let options = Options { timeout, has_custom_timeout: true, ..Options::new(node) };
    run_until_left(options, OneRequest, Box::pin(pending())).await
}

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

    let (why, forced) = match unless(unless(&mut forced, signals.next(node)), node.closed()).await {
        Err(Ok(signal)) => (signal, Some(forced)),
        Err(Err(reason)) => (reason, None),
        Ok(()) => return Err(error_of_ended(node)),
    };

    let no_service = ready(ServiceEnd { signals, grace_used: Duration::ZERO });
    leave(&options, why, no_service, forced).await.1
}

/// The end of a service that has finished its open requests beside a leave.
#[derive(Debug)]
pub struct ServiceEnd<S> {
    /// The service has had the signals so far, since a second one ends its grace.
    pub signals: S,
    /// Counts towards a timeout that the program has set.
    pub grace_used: Duration,
}

/// Leaves for the reason `why`, and runs `service` to its end meanwhile. `forced` completes when the program forces the
/// leave, and is `None` if it has done so.
pub(super) async fn leave<S: StopRequests>(
    options: &Options,
    why: &'static str,
    service: impl Future<Output = ServiceEnd<S>>,
    mut forced: Option<BoxFuture<&'static str>>,
) -> (S, Result<(), SignalLeaveError>) {
    let node = &options.node;
    let mut service = pin!(service);
    let mut signals = service.as_mut().now_or_never().map(|end| end.signals);
    if signals.is_none() {
        report(node, Command::ServiceOpen).await;
    }
    crate::log::info!(why, "leaving: children move to other nodes, or end");

    let terms = Terms {
        timeout: options.timeout,
        has_service: signals.is_none(),
        timeout_name: options.timeout_name,
        delay: options.delay,
        finishes_work: !options.has_custom_timeout,
    };
    let (mut exit, mut action) = Exit::begin(node.shared().runtime.now(), terms, forced.is_none());
    let mut preparations = Preparations { options, is_announced: false, wind_down_guards: Vec::new() };

    loop {
        // `forced` may have completed, and must not be polled again.
        if !exit.may_be_forced() {
            forced = None;
        }

        let awaits_service = matches!(action, Action::AwaitService(_));
        let mut work = pin!(preparations.carry_out(action));
        let event = loop {
            // An action that is over wins against an interruption.
            if let Some(signals) = &mut signals {
                let interrupted = unless(work.as_mut(), interruption(node, signals, &mut forced)).await;
                break interrupted.map_or_else(|answer| answer, Some);
            }

            let end = match unless(work.as_mut(), service.as_mut()).await {
                Ok(end) => end,
                Err(answer) => break answer,
            };
            signals = Some(end.signals);

            let spent = if options.has_custom_timeout { end.grace_used } else { Duration::ZERO };
            let time_left = exit.service_ended(node.shared().runtime.now(), spent);
            report(node, Command::ServiceEnded { time_left }).await;
            if awaits_service {
                break Some(Event::Done);
            }
        };

        let Some(event) = event else { break };
        action = exit.step(node.shared().runtime.now(), event);
    }

    let signals = match signals {
        Some(signals) => signals,
        None => service.await.signals,
    };
    (signals, conclude(node, exit.ended_quorums()))
}

async fn report(node: &NodeHandle, fact: Command) {
    // The next action finds that the node has ended.
    let _ = node.shared().commands.send(fact).await;
}

/// Waits for a further signal, or for the program to force the leave.
async fn interruption(
    node: &NodeHandle,
    signals: &mut impl StopRequests,
    forced: &mut Option<BoxFuture<&'static str>>,
) -> Event {
    let reason = async {
        match forced {
            Some(reason) => reason.await,
            None => pending().await,
        }
    };

    match unless(reason, signals.urgent(node)).await {
        Ok(signal) => Event::Signal(signal),
        Err(reason) => Event::Forced(reason),
    }
}

/// Logs how long the activities of durable children can delay a leave.
pub(super) fn log_needed_time(options: &Options) {
    let node = &options.node;
    for (activity, needed) in ask_extensions(node, |extension, hub| extension.needed_deadline(hub)) {
        if options.has_custom_timeout && options.timeout < needed {
            let name = options.timeout_name;
            crate::log::warn!(activity, "{name} can interrupt this activity: raise it to {needed:?}, or set none");
        } else if !options.has_custom_timeout {
            let grace = time_to_wait(needed) + options.timeout + options.delay;
            crate::log::info!(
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
    /// Returns the answer to `action`, or `None` once the node has ended. An attempt goes on when a signal interrupts
    /// the wait for it, so any action may find that the node has left.
    async fn carry_out(&mut self, action: Action) -> Option<Event> {
        let node = &self.options.node;
        match action {
            Action::Look => node.leave_situation().await.ok().map(Event::Looked),
            Action::Sleep(span) | Action::AwaitService(span) => {
                node.clock().sleep(span).await;
                Some(Event::Done)
            }
            Action::Announce => Some(Event::Announced { is_polled: self.announce() }),
            Action::FinishWork => {
                self.finish_attempts().await;
                Some(Event::Done)
            }
            Action::Undo => {
                self.undo();
                Some(Event::Done)
            }
            Action::TryLeave(deadline) => attempt(node, deadline).await.map(Event::Stayed),
            Action::Force { deadline, hurries } => {
                self.force(deadline, hurries).await;
                None
            }
        }
    }

    async fn force(&mut self, deadline: Duration, hurries: bool) {
        let node = &self.options.node;
        if hurries {
            for hub in &node.hubs() {
                Layer::of(hub).hurry_leave();
            }
        }

        self.announce();
        // The node's account has the result.
        let _ = node.leave(deadline).await;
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

/// Returns the node's refusal, or `None` if the node has left or ended.
async fn attempt(node: &NodeHandle, deadline: Duration) -> Option<Stayed> {
    match node.try_leave(deadline).await {
        Err(LeaveError::Quorum(needed)) => Some(Stayed::Quorum(needed)),
        Err(LeaveError::LastCopies(last)) => Some(Stayed::LastCopies(last)),
        // After a self-wait, the attempt goes on without the callback that awaits it.
        Ok(_) | Err(LeaveError::Closed(_) | LeaveError::SelfWait(_)) => None,
    }
}

/// Logs how the leave has ended, and converts that to the result from which a program takes its exit status.
fn conclude(node: &NodeHandle, ended_quorums: &[HubId]) -> Result<(), SignalLeaveError> {
    // Only an account proves that nothing was lost.
    let Some(account) = node.leave_account() else {
        crate::log::error!("the node has ended before its leave was over");
        return Err(error_of_ended(node));
    };

    if !ended_quorums.is_empty() {
        let hubs = names(ended_quorums);
        let children = account.children();
        crate::log::error!(hubs, children, "left, and ended a quorum: the other nodes stop their children too");
        return Err(SignalLeaveError::QuorumEnded(ended_quorums.to_vec()));
    }
    if !account.is_failure() {
        crate::log::info!("left");
        return Ok(());
    }

    crate::log::error!("left with a loss: {account}");
    Err(match account.children() {
        0 => SignalLeaveError::CallbacksKilled(account.callbacks()),
        children => SignalLeaveError::ChildrenEnded(children),
    })
}
