//! Starts the children that a hub's builder lists, and repeats the starts that fail.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::ChildId;
use process_hub_core::request::{ChildFailure, GetOrStartError, StartOptions, StartOutcome};
use process_hub_core::spec::{ChildSpec, Restart};
use process_hub_core::status::NotReady;

use crate::layer::{Layer, Symptom};
use crate::runtime::wait::unless;
use crate::shared::error::Closed;
use crate::shared::hub_event::HubEvent;
use crate::shared::{Hub, ask, await_answer, submit};

// Finding `static_child_failing` (error): while a node repeats the start of a
//   [static child](../children/starting.md#static-children)
const CHECK: &str = "static_child_failing";
const POLL_PERIOD: Duration = Duration::from_millis(100);
/// The pause between two attempts doubles from the first to the longest.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// How many starts are open at once, which leaves room for the program's own requests.
const MAX_OPEN_STARTS: usize = 8_192;

/// The children that need another attempt, and the last failure.
#[derive(Default)]
struct FailedStarts {
    ids: BTreeSet<ChildId>,
    last_failure: Option<(ChildId, String)>,
}

impl FailedStarts {
    fn add(&mut self, id: &ChildId, reason: &impl ToString) {
        self.ids.insert(id.clone());
        self.last_failure = Some((id.clone(), reason.to_string()));
    }
}

/// Returns once each child has started, or stays declared so that the hub itself starts the child.
pub(super) async fn start(hub: Hub, mut children: Vec<ChildSpec>, min_nodes: usize) -> Result<(), Closed> {
    hub.joined().await?;
    if hub.members().len() < min_nodes {
        crate::log::info!(hub = %hub.id(), min_nodes, "the static children wait for more nodes");
    }

    wait_until(&hub, || hub.members().len() >= min_nodes).await?;
    wait_until(&hub, || !hub.is_locked()).await?;
    children.retain(|spec| hub.0.view.declared(&spec.id).is_none());

    let layer = Layer::of(&hub);
    let mut events = hub.events();
    let mut pause = MIN_BACKOFF;
    while !children.is_empty() && hub.readiness() != Err(NotReady::Leaving) {
        let mut failed = FailedStarts::default();
        match hub.check_start(&children, StartOptions::default().timeout).await {
            Ok(timeout) => {
                let jobs = start_jobs(&hub, &children, timeout);
                let permanent = start_permanent(&hub, &children, timeout);
                let (jobs, permanent) = futures_util::future::try_join(jobs, permanent).await?;
                failed = FailedStarts {
                    ids: &jobs.ids | &permanent.ids,
                    last_failure: permanent.last_failure.or(jobs.last_failure),
                };
            }
            Err(refusal) => {
                for spec in &children {
                    failed.add(&spec.id, &refusal);
                }
            }
        }

        if let Some((id, reason)) = &failed.last_failure {
            let message = format!("static children that do not run: {}, such as {id}: {reason}", failed.ids.len());
            let remedy = "mend the cause, or take the child out of `static_children`; the node keeps trying";
            layer.warn(4 * MAX_BACKOFF, Symptom::new(CHECK, "a first start fails", &message, remedy));
        }

        // Another node may start a child meanwhile. A retry must not undo a later stop, or repeat a finished job.
        let started_elsewhere = async {
            while !failed.ids.is_empty()
                && let Some(event) = events.next().await
            {
                match event {
                    HubEvent::Hook(HookEvent::ChildRegistered { id, .. }) => _ = failed.ids.remove(&id),
                    HubEvent::Lagged(_) => give_up_jobs(&hub, &children, &mut failed),
                    _ => {}
                }
            }
        };

        let may_retry = async {
            hub.runtime().sleep_until(hub.runtime().now() + pause).await;
            wait_until(&hub, || !hub.is_locked()).await
        };
        let _ = unless(started_elsewhere, may_retry).await;

        if !hub.is_alive() {
            return Err(Closed);
        }

        children.retain(|spec| failed.ids.contains(&spec.id));
        pause = MAX_BACKOFF.min(pause * 2);
    }

    layer.vitals().withdraw_symptoms(CHECK);
    Ok(())
}

/// Ends the retries of the children that can finish, since a missed event may have been the only sign of a run.
fn give_up_jobs(hub: &Hub, children: &[ChildSpec], failed: &mut FailedStarts) {
    for spec in children {
        if spec.restart != Restart::Permanent && failed.ids.remove(&spec.id) {
            crate::log::error!(hub = %hub.id(), id = %spec.id, "a static child is not retried, because it may have run on another node: start the child if it has not");
        }
    }
}

/// Uses get-or-starts, so that one member declares each child, however many nodes list the child.
async fn start_permanent(hub: &Hub, children: &[ChildSpec], timeout: Duration) -> Result<FailedStarts, Closed> {
    let mut failed = FailedStarts::default();
    for batch in children.chunks(MAX_OPEN_STARTS) {
        let mut open = Vec::new();
        for spec in batch {
            if spec.restart == Restart::Permanent {
                let request = Request::GetOrStart { hub: hub.id().clone(), spec: spec.clone(), timeout };
                open.push((&spec.id, submit(hub.commands(), request).await?));
            }
        }

        for (id, reply) in open {
            match await_answer(hub.commands(), reply).await? {
                Reply::GetOrStart(Ok(_) | Err(GetOrStartError::OtherKind(..))) => {}
                Reply::GetOrStart(Err(GetOrStartError::Timeout(_))) if hub.0.view.declared(id).is_some() => {}
                Reply::GetOrStart(Err(error)) => failed.add(id, &error),
                _ => return Err(Closed),
            }
        }
    }

    Ok(failed)
}

/// Starts the children that can finish. A get-or-start could miss a short run of such a child, and repeat the run.
async fn start_jobs(hub: &Hub, children: &[ChildSpec], timeout: Duration) -> Result<FailedStarts, Closed> {
    let jobs = Vec::from_iter(children.iter().filter(|spec| spec.restart != Restart::Permanent).cloned());
    let mut failed = FailedStarts::default();
    if jobs.is_empty() {
        return Ok(failed);
    }

    let options = StartOptions { check_existing: false, timeout, ..StartOptions::default() };
    match ask(hub.commands(), Request::Start { hub: hub.id().clone(), children: jobs.clone(), options }).await? {
        Reply::Start(Ok(StartOutcome::Done(result))) => {
            for failure in &result.errors {
                match failure.reason {
                    ChildFailure::StartFailed(_) => failed.add(&failure.id, &failure.reason),
                    ChildFailure::AlreadyStarted | ChildFailure::Superseded => {}
                    _ => super::start::log_failure(hub, failure, false),
                }
            }
        }
        Reply::Start(Err(error)) => {
            for spec in &jobs {
                failed.add(&spec.id, &error);
            }
        }
        _ => return Err(Closed),
    }

    Ok(failed)
}

async fn wait_until(hub: &Hub, holds: impl Fn() -> bool) -> Result<(), Closed> {
    while hub.is_alive() && !holds() {
        hub.runtime().sleep_until(hub.runtime().now() + POLL_PERIOD).await;
    }
    hub.is_alive().then_some(()).ok_or(Closed)
}
