//! The user's calls and casts, before they reach the core.

use process_hub_core::driver::{Reply, Request, SendOptions};
use process_hub_core::request::{CallError, Target};

/// Lets a bare cast wait for room, as a typed node's does. Any other request stays as it is.
pub(crate) fn waiting_for_room(request: Request) -> Request {
    match request {
        Request::Cast { hub, to, payload } => Request::Send { hub, to, payload, options: SendOptions::cast() },
        other => other,
    }
}

/// The reply to a message that is still open when its node has left; `None` for any other request.
pub(crate) fn reply_after_leave(request: &Request) -> Option<Reply> {
    let gone = |to: &Target| CallError::Gone(to.id().clone());
    match request {
        Request::Call { to, .. } => Some(Reply::Call(Err(gone(to)))),
        Request::Send { to, options, .. } if options.is_call => Some(Reply::Call(Err(gone(to)))),
        Request::Send { to, .. } => Some(Reply::Cast(Err(gone(to)))),
        _ => None,
    }
}
