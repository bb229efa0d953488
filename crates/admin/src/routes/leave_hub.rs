//! Leaves one hub without force: carries out the core's [`DrainAndLeave`], and words its refusals.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use axum::http::StatusCode;
use futures_util::future::join;
use process_hub_core::__private::leave::drain::{Action, Census, DrainAndLeave, Drained, Obstacle};
use process_hub_core::steering::SteerError as Why;
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::{Hub, LeaveHubError, Runtime, SteerError};
use tokio::time::sleep;

use crate::durable::attempts_end_within;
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
    let (mut procedure, mut action) = DrainAndLeave::begin(clock.now(), limit, LAST_STEP_OF_LEAVE);

    loop {
        action = match action {
            Action::Look => look(&hub, &mut procedure).await?,
            Action::LookAfter(span) => {
                sleep(span).await;
                look(&hub, &mut procedure).await?
            }
            Action::Drain(limit) => procedure.drained(drain(&hub, limit).await?),
            Action::FinishWork(limit) => procedure.work_ended(attempts_end_within(&hub, limit).await),
            Action::TryLeave { deadline, undrains } => return Ok(try_leave(&hub, deadline, undrains).await?),
            Action::Stay { why, undrains } => {
                if undrains {
                    undrain(&hub).await;
                }
                return Err(refusal(&hub, limit, why));
            }
        };
    }
}

async fn look(hub: &Hub, procedure: &mut DrainAndLeave) -> Result<Action, ApiError> {
    let layer = Layer::of(hub);
    let situation = layer.leave_situation().await.map_err(|_| closed())?;
    let census = Census {
        running: hub.children().local().running().len() as u64,
        has_peer: hub.operator().steering().nodes.len() > 1,
    };
    Ok(procedure.looked(layer.now(), &situation, census))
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

async fn try_leave(hub: &Hub, deadline: Duration, undrains: bool) -> Result<u64, LeaveHubError> {
    // The leave does not wait for the undrain's save, since children would move back meanwhile.
    if undrains {
        join(undrain(hub), hub.try_leave(deadline)).await.1
    } else {
        hub.try_leave(deadline).await
    }
}

fn refusal(hub: &Hub, limit: Duration, why: Obstacle) -> ApiError {
    let name = &hub.member().node;
    match why {
        Obstacle::Needed => needed_for_quorum(format!("hub `{}` needs {name} for its quorum", hub.id())),
        Obstacle::NotMoved(unmoved) => {
            let message =
                format!("{name} stays in hub `{}`: {unmoved} children or activities remain after {limit:?}", hub.id());
            let hint = "give a longer timeout, such as 60s, and migrate or stop the children that no other node can \
                        take; or end them: leave-hub --force, or ?force=true";
            // Error `not_moved` (409): children remain at the deadline of a leave, so the node stays
            ApiError::new(StatusCode::CONFLICT, "not_moved", message, hint)
        }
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
