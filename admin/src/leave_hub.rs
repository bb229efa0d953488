//! Leaving one hub without force. A leave cannot be undone, and its deadline ends the children that have not moved. So
//! the operator's deadline applies to a drain, and only an empty node leaves.

use std::time::Duration;

use axum::http::StatusCode;
use driver::{Hub, LeaveHubError, SteerError};
use futures_util::future::join;
use process_hub_core::steering::SteerError as Why;
use tokio::time::{Instant, sleep};

use crate::error::ApiError;
use crate::shared::api::steering::LAST_STEP_OF_LEAVE;
use crate::write::closed;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Leaves the hub if all children move away within `limit`. Otherwise the node stays, and takes children as before.
pub(crate) async fn once_empty(hub: Hub, limit: Duration) -> Result<u64, ApiError> {
    let (deadline, operator, name) = (Instant::now() + limit, || hub.operator(), &hub.member().node);
    let running = || hub.children().local().running().len() as u64;
    let is_needed = || hub.members().len() > 1 && operator().margin().is_some_and(|it| it.spare_without(name) < 0);
    if is_needed() && running() == 0 {
        return Ok(hub.try_leave(limit).await?);
    }
    // A leave that the quorum would refuse moves no child.
    if !holds_by(deadline, || !is_needed()).await {
        return Err(needed_for_quorum(format!("hub `{}` needs {name} for its quorum", hub.id())));
    }
    let (unmoved, has_drained) = match operator().drain(deadline.saturating_duration_since(Instant::now())).await {
        Ok(unmoved) => (unmoved, true),
        Err(SteerError::Refused(why @ (Why::Draining | Why::NotSaved))) => {
            holds_by(deadline, || running() == 0).await;
            (running(), why == Why::NotSaved)
        }
        // No move can begin. `try_leave` names the reason, or lets the hub's last node leave.
        Err(SteerError::Refused(Why::NoTargetNodes | Why::Locked(_) | Why::Leaving)) => (0, false),
        Err(error) => return Err(error.into()),
    };
    // The disk would keep the drain beyond the node's restart. An undrain takes effect even if its save fails.
    let undrain = async {
        if has_drained {
            let _ = operator().undrain().await;
        }
    };
    if unmoved == 0 {
        // The leave does not wait for the undrain's save, since children would move back meanwhile.
        return Ok(join(undrain, hub.try_leave(LAST_STEP_OF_LEAVE)).await.1?);
    }
    undrain.await;
    let message =
        format!("{name} stays in hub `{}`: {unmoved} children or activities remain after {limit:?}", hub.id());
    let hint = "give a longer timeout, such as 60s, and migrate or stop the children that no other node can take; or end \
                them: leave-hub --force, or ?force=true";
    Err(ApiError::new(StatusCode::CONFLICT, "not_moved", message, hint))
}

async fn holds_by(deadline: Instant, condition: impl Fn() -> bool) -> bool {
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}

fn needed_for_quorum(message: String) -> ApiError {
    let hint = "start another node first, or leave anyway: leave-hub --force, or ?force=true";
    ApiError::new(StatusCode::CONFLICT, "needed_for_quorum", message, hint)
}

impl From<LeaveHubError> for ApiError {
    fn from(error: LeaveHubError) -> Self {
        match &error {
            LeaveHubError::Refused(why) => Self::worded(StatusCode::NOT_FOUND, "unknown_hub", why),
            LeaveHubError::LastCopies(last) => {
                let hint = "fix the other nodes, or leave anyway: leave-hub --force, or ?force=true";
                Self::new(StatusCode::CONFLICT, "last_copies", last, hint)
            }
            LeaveHubError::Quorum(needed) => needed_for_quorum(needed.to_string()),
            _ => closed(),
        }
    }
}
