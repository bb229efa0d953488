//! Leaves one hub without force: carries out the actions of the core's procedure, and words its refusals.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use axum::http::StatusCode;
use driver::layer::Layer;
use driver::{Hub, LeaveHubError, Runtime, SteerError};
use futures_util::future::join;
use process_hub_core::Stayed;
use process_hub_core::leave::{Action, Drained, Event, Outcome, Policy, Procedure, Situation};
use process_hub_core::steering::SteerError as Why;
use process_hub_durable::Stopping;
use tokio::time::{sleep, timeout};

use crate::http::error::ApiError;
use crate::http::refusals::closed;
use crate::shared::api::steering::LAST_STEP_OF_LEAVE;

/// Leaves the hub if all children move away within `limit`. Otherwise the node stays, and takes children as before.
pub(crate) async fn leave_when_empty(hub: Hub, limit: Duration) -> Result<u64, ApiError> {
    // The children move in the drain, so its losses belong to the leave.
    let layer = Layer::of(&hub);
    layer.keep_account(true).await;

    let left = carry_out(hub, limit).await;
    if left.is_err() {
        layer.keep_account(false).await;
    }
    left
}

async fn carry_out(hub: Hub, limit: Duration) -> Result<u64, ApiError> {
    let clock = Layer::of(&hub);
    let policy = Policy::ThenStay { last_step: LAST_STEP_OF_LEAVE };
    let (mut procedure, mut action) = Procedure::begin(clock.now(), limit, policy, false);

    loop {
        let event = match action {
            Action::Look => Event::Looked(look(&hub).await?),
            Action::Sleep(span) => {
                sleep(span).await;
                Event::Done
            }
            Action::FinishWork(limit) => Event::WorkEnded { is_all: attempts_end_within(&hub, limit).await },
            Action::Drain(limit) => Event::Drained(drain(&hub, limit).await?),
            Action::Undo => {
                undrain(&hub).await;
                Event::Done
            }
            Action::TryLeave { deadline, undrains } => try_leave(&hub, deadline, undrains).await?,
            Action::End(outcome) => return answer(&hub, limit, outcome),
            // Only a leave on a signal is announced or forced.
            Action::Announce | Action::Force { .. } => return Err(closed()),
        };
        action = procedure.step(clock.now(), event);
    }
}

async fn look(hub: &Hub) -> Result<Situation, ApiError> {
    let mut last_copies = Layer::of(hub).node().last_copies().await.map_err(|_| closed())?;
    last_copies.retain(|last| last.hub == *hub.id());

    let margin = hub.operator().margin();
    let is_needed = hub.members().len() > 1 && margin.is_some_and(|it| it.spare_without(&hub.member().node) < 0);
    Ok(Situation {
        last_copies,
        needed_by: if is_needed { vec![hub.id().clone()] } else { Vec::new() },
        running: hub.children().local().running().len() as u64,
        has_peer: hub.operator().steering().nodes.len() > 1,
        has_begun: false,
    })
}

async fn drain(hub: &Hub, limit: Duration) -> Result<Drained, ApiError> {
    match hub.operator().drain(limit).await {
        Ok(count) => Ok(Drained::Remaining(count)),
        Err(SteerError::Refused(Why::NotSaved)) => Ok(Drained::Begun),
        Err(SteerError::Refused(Why::Draining)) => Ok(Drained::Already),
        Err(SteerError::Refused(Why::NoTargetNodes)) => Ok(Drained::NoTarget),
        Err(SteerError::Refused(Why::Locked(_) | Why::Leaving)) => Ok(Drained::Impossible),
        Err(error) => Err(error.into()),
    }
}

async fn undrain(hub: &Hub) {
    // An undrain takes effect even if its save fails.
    let _ = hub.operator().undrain().await;
}

async fn attempts_end_within(hub: &Hub, limit: Option<Duration>) -> bool {
    let Some(stopping) = Stopping::begin(hub) else { return true };
    timeout(limit.unwrap_or(Duration::MAX), stopping.attempts_end()).await.is_ok()
}

async fn try_leave(hub: &Hub, deadline: Duration, undrains: bool) -> Result<Event, ApiError> {
    // The leave does not wait for the undrain's save, since children would move back meanwhile.
    let left = if undrains {
        join(undrain(hub), hub.try_leave(deadline)).await.1
    } else {
        hub.try_leave(deadline).await
    };

    match left {
        Ok(children) => Ok(Event::Left(children)),
        Err(LeaveHubError::Quorum(needed)) => Ok(Event::Stayed(Stayed::Quorum(vec![*needed]))),
        Err(LeaveHubError::LastCopies(last)) => Ok(Event::Stayed(Stayed::LastCopies(vec![last]))),
        Err(error) => Err(error.into()),
    }
}

fn answer(hub: &Hub, limit: Duration, outcome: Outcome) -> Result<u64, ApiError> {
    let name = &hub.member().node;
    match outcome {
        Outcome::Left { children, .. } => Ok(children),
        Outcome::Stayed(why) => Err(LeaveHubError::of_refusal(why).into()),
        Outcome::Needed => Err(needed_for_quorum(format!("hub `{}` needs {name} for its quorum", hub.id()))),
        Outcome::NotMoved(unmoved) => {
            let message =
                format!("{name} stays in hub `{}`: {unmoved} children or activities remain after {limit:?}", hub.id());
            let hint = "give a longer timeout, such as 60s, and migrate or stop the children that no other node can \
                        take; or end them: leave-hub --force, or ?force=true";
            // Error `not_moved` (409): children remain at the deadline of a leave, so the node stays
            Err(ApiError::new(StatusCode::CONFLICT, "not_moved", message, hint))
        }
        Outcome::Interrupted(_) => Err(closed()),
    }
}

fn needed_for_quorum(message: String) -> ApiError {
    let hint = "start another node first, or leave anyway: leave-hub --force, or ?force=true";
    // Error `needed_for_quorum` (409): the leave would end the quorum
    ApiError::new(StatusCode::CONFLICT, "needed_for_quorum", message, hint)
}

impl From<LeaveHubError> for ApiError {
    fn from(error: LeaveHubError) -> Self {
        match &error {
            LeaveHubError::Refused(why) => Self::from_text(StatusCode::NOT_FOUND, "unknown_hub", why),
            LeaveHubError::LastCopies(last) => {
                let hint = "fix the other nodes, or leave anyway: leave-hub --force, or ?force=true";
                // Error `last_copies` (409): the leave would lose children
                Self::new(StatusCode::CONFLICT, "last_copies", last, hint)
            }
            LeaveHubError::Quorum(needed) => needed_for_quorum(needed.to_string()),
            _ => closed(),
        }
    }
}
