//! The refusal of a request for which the node's queue has no room.

use process_hub_core::driver::{Reply, Request, SendOptions};
use process_hub_core::request::{CallError, GetOrStartError, StartError, StopError};

/// The answer while `waiting` requests are queued. `None` for the other requests, which have no such answer: a leave or
/// an operator's command must reach an overloaded node too.
pub(crate) fn refusal(request: &Request, waiting: usize) -> Option<Reply> {
    Some(match request {
        Request::Call { to, .. } | Request::Send { to, options: SendOptions { is_call: true, .. }, .. } => {
            Reply::Call(Err(CallError::Overloaded(to.id().clone())))
        }
        Request::Cast { to, .. } | Request::Send { to, .. } => Reply::Cast(Err(CallError::Overloaded(to.id().clone()))),
        Request::GetOrStart { .. } => Reply::GetOrStart(Err(GetOrStartError::Overloaded(waiting))),
        Request::Start { .. } => Reply::Start(Err(StartError::Overloaded(waiting))),
        Request::Stop { .. } => Reply::Stop(Err(StopError::Overloaded(waiting))),
        _ => return None,
    })
}
