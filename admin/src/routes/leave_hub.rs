//! Leaving one hub without force. A leave cannot be undone, and its deadline ends the children that have not moved. So
//! the operator's deadline applies to a drain, and only an empty node leaves.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use axum::http::StatusCode;
use driver::layer::Layer;
use driver::{Hub, LeaveHubError, SteerError};
use futures_util::future::join;
use process_hub_core::steering::SteerError as Why;
use process_hub_durable::Stopping;
use tokio::time::{Instant, sleep, timeout_at};

use crate::http::error::ApiError;
use crate::http::refusals::closed;
use crate::shared::api::steering::LAST_STEP_OF_LEAVE;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Leaves the hub if all children move away within `limit`. Otherwise the node stays, and takes children as before.
pub(crate) async fn leave_when_empty(hub: Hub, limit: Duration) -> Result<u64, ApiError> {
    let deadline = Instant::now() + limit;
    let operator = || hub.operator();
    let name = &hub.member().node;
    let running = || hub.children().local().running().len() as u64;
    let is_needed = || hub.members().len() > 1 && operator().margin().is_some_and(|it| it.spare_without(name) < 0);
    if is_needed() && running() == 0 {
        return Ok(hub.try_leave(limit).await?);
    }

    let refusal = || needed_for_quorum(format!("hub `{}` needs {name} for its quorum", hub.id()));
    // A leave that the quorum would refuse moves no child.
    if !poll_until(deadline, || !is_needed()).await {
        return Err(refusal());
    }

    let time_left = || deadline.saturating_duration_since(Instant::now());
    let (unmoved, has_drained) = loop {
        let drained = operator().drain(time_left()).await;
        let lacks_target = matches!(drained, Err(SteerError::Refused(Why::NoTargetNodes)));
        if lacks_target && running() > 0 && expects_target(&hub).await {
            if time_left().is_zero() {
                break (running(), false);
            }
            sleep(POLL_INTERVAL).await;
            continue;
        }

        break match drained {
            Ok(unmoved) => (unmoved, true),
            Err(SteerError::Refused(why @ (Why::Draining | Why::NotSaved))) => {
                let is_busy = poll_until(deadline, || running() == 0).await && !attempts_end_by(&hub, deadline).await;
                (running() + u64::from(is_busy), why == Why::NotSaved)
            }
            // No move can begin. `try_leave` names the reason, or lets the hub's last node leave.
            Err(SteerError::Refused(Why::NoTargetNodes | Why::Locked(_) | Why::Leaving)) => (0, false),
            Err(error) => return Err(error.into()),
        };
    };

    // The disk would keep the drain beyond the node's restart. An undrain takes effect even if its save fails.
    let undrain = async {
        if has_drained {
            let _ = operator().undrain().await;
        }
    };

    if unmoved == 0 {
        // Another node may have left meanwhile. During this wait, the drain keeps the children away.
        if !poll_until(deadline, || !is_needed()).await {
            undrain.await;
            return Err(refusal());
        }
        // The leave does not wait for the undrain's save, since children would move back meanwhile.
        return Ok(join(undrain, hub.try_leave(time_left().max(LAST_STEP_OF_LEAVE))).await.1?);
    }

    undrain.await;
    let message =
        format!("{name} stays in hub `{}`: {unmoved} children or activities remain after {limit:?}", hub.id());
    let hint = "give a longer timeout, such as 60s, and migrate or stop the children that no other node can take; or end \
                them: leave-hub --force, or ?force=true";
    // Error `not_moved` (409): children remain at the deadline of a leave, so the node stays
    Err(ApiError::new(StatusCode::CONFLICT, "not_moved", message, hint))
}

/// Whether a leave would count on a peer that takes no children yet, such as one that is joining.
async fn expects_target(hub: &Hub) -> bool {
    let node = Layer::of(hub).node();
    let has_peer = hub.operator().steering().nodes.len() > 1;
    has_peer
        && node
            .last_copies()
            .await
            .is_ok_and(|last| last.iter().all(|it| it.hub != *hub.id()))
}

async fn attempts_end_by(hub: &Hub, deadline: Instant) -> bool {
    let Some(stopping) = Stopping::begin(hub) else { return true };
    timeout_at(deadline, stopping.attempts_end()).await.is_ok()
}

async fn poll_until(deadline: Instant, condition: impl Fn() -> bool) -> bool {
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
