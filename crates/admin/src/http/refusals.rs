//! The errors that several routes give, and the translation of the driver's errors into them.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::http::{Method, StatusCode, Uri};
use process_hub_core::id::ChildId;
use process_hub_core::request::{self, ResetError as NoReset};
use process_hub_core::steering::SteerError as Why;
use process_hub_typed::{CallError, Hub, ResetError, SteerError};

use crate::http::error::ApiError;

/// Ends the hint for an unknown route. A node cannot repair such a path: the proxy has also merged `//` and resolved `..`,
/// so the rest may name another child.
pub(crate) const SLASH_IN_ID_HINT: &str =
    "a `/` in an id must arrive as %2F, which nginx decodes if `proxy_pass` has a path";

pub(crate) async fn wrong_method(method: Method, uri: Uri) -> ApiError {
    let message = format!("{} does not support the method {method}", uri.path());
    // Error `wrong_method` (405): the route takes another method
    ApiError::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "wrong_method",
        message,
        "the Allow header lists the supported methods",
    )
}

pub(crate) fn unknown_child(hub: &Hub, id: &ChildId) -> ApiError {
    if !hub.is_alive() {
        return closed();
    }

    let hint = if hub.is_locked() {
        "the hub is locked on this node, which may be out of date: ask a ready node; `process-hub hubs` names the cause"
    } else if !hub.operator().mismatches().is_empty() {
        "start it first; nodes with other settings of the hub may run it: see process-hub hubs"
    } else {
        "start it first"
    };

    // Error `unknown_child` (404): the hub has no child with this id
    ApiError::not_found("unknown_child", format!("hub `{}` has no child `{id}`", hub.id()), hint)
}

pub(crate) fn closed() -> ApiError {
    // Error `closed` (503): the node has shut down
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "closed", "this node was shut down", "ask another one")
}

pub(crate) fn call_failed(error: &CallError) -> ApiError {
    use request::CallError as Why;

    let why = match error {
        CallError::Refused(why) => why,
        CallError::Codec(codec) => return ApiError::from_text(StatusCode::BAD_REQUEST, "bad_message", codec),
        _ => return closed(),
    };
    let (status, code) = match why {
        Why::NotFound(_) => (StatusCode::NOT_FOUND, "unknown_child"),
        // The route handler found the hub a moment ago, so this error means that the node has just left the hub.
        Why::UnknownHub(_) => return closed(),
        Why::Locked(_) => (StatusCode::SERVICE_UNAVAILABLE, "locked"),
        Why::Overloaded(_) => (StatusCode::SERVICE_UNAVAILABLE, "overloaded"),
        Why::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
        Why::Timeout(_) => (StatusCode::GATEWAY_TIMEOUT, "timeout"),
        // Error `not_serving` (503): the child's state waits for an instance that can begin to serve; the message was
        //   not handled
        Why::Failed(..) if why.is_not_serving() => (StatusCode::SERVICE_UNAVAILABLE, "not_serving"),
        // Error `gone` (502): the child ended before it replied
        Why::Gone(_) => (StatusCode::BAD_GATEWAY, "gone"),
        // Error `child_failed` (500): the child's callback failed; see the log of its node
        Why::Failed(..) => (StatusCode::INTERNAL_SERVER_ERROR, "child_failed"),
        // Error `failed` (500): any other failure
        _ => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
    };

    match why {
        // These errors' messages contain no hint, so add one.
        Why::Timeout(_) | Why::Gone(_) => {
            ApiError::new(status, code, why, "read the child's state before you repeat it")
        }
        // The cause is the child's own text, so no colon marks the hint.
        Why::Failed(id, cause) if why.is_not_serving() => {
            let hint = "try again later, and see `process-hub doctor`";
            ApiError::new(status, code, format!("child `{id}` does not serve: {cause}"), hint)
        }
        Why::Failed(..) => ApiError::new(status, code, why, "see the log of the child's node"),
        _ => ApiError::from_text(status, code, why),
    }
}

impl From<SteerError> for ApiError {
    fn from(error: SteerError) -> Self {
        let SteerError::Refused(why) = error else { return closed() };
        let (status, code) = match &why {
            Why::UnknownHub(_) => (StatusCode::NOT_FOUND, "unknown_hub"),
            Why::NotFound(_) => (StatusCode::NOT_FOUND, "unknown_child"),
            // Error `unknown_name` (404): the node to forget was never a member, or is already forgotten
            Why::UnknownName(_) => (StatusCode::NOT_FOUND, "unknown_name"),
            // Error `bad_weight`, `bad_labels`, `bad_setting` (400): an operator's value is invalid
            Why::TooHeavy(_) => (StatusCode::BAD_REQUEST, "bad_weight"),
            Why::BadLabels => (StatusCode::BAD_REQUEST, "bad_labels"),
            Why::BadSetting(_) => (StatusCode::BAD_REQUEST, "bad_setting"),
            // Error `hindered` (409): the setting cannot take effect now
            Why::Hindered(_) => (StatusCode::CONFLICT, "hindered"),
            // Error `not_a_member` (409): a migration's target is not eligible for the child
            Why::NotAMember(_) => (StatusCode::CONFLICT, "not_a_member"),
            // Error `same_node` (409): a migration's target already has the child
            Why::SameNode { .. } => (StatusCode::CONFLICT, "same_node"),
            // Error `unreadable` (409): a migration's target cannot read the child's spec
            Why::Unreadable { .. } => (StatusCode::CONFLICT, "unreadable"),
            // Error `pin_needed` (409): a hub that is guided or has a load balancer cannot remove a pin
            Why::PinNeeded(_) => (StatusCode::CONFLICT, "pin_needed"),
            // Error `no_waiting_state` (409): no state of the child waits on this node
            Why::NoWaitingState(_) => (StatusCode::CONFLICT, "no_waiting_state"),
            // Error `still_here` (409): the node to forget is up
            Why::StillHere(_) => (StatusCode::CONFLICT, "still_here"),
            // Error `draining` (409): the node is already draining
            Why::Draining => (StatusCode::CONFLICT, "draining"),
            // Error `no_target_nodes` (409): no other node can take this node's children
            Why::NoTargetNodes => (StatusCode::CONFLICT, "no_target_nodes"),
            // Error `superseded` (409): another request has moved or stopped the child meanwhile
            Why::Superseded(_) => (StatusCode::CONFLICT, "superseded"),
            Why::Joining(_) => (StatusCode::SERVICE_UNAVAILABLE, "joining"),
            Why::Leaving => (StatusCode::SERVICE_UNAVAILABLE, "leaving"),
            Why::Locked(_) => (StatusCode::SERVICE_UNAVAILABLE, "locked"),
            Why::Overloaded(_) => (StatusCode::SERVICE_UNAVAILABLE, "overloaded"),
            // Error `not_saved` (507): the command is in effect, but not yet on disk, so a restart may undo it
            Why::NotSaved => (StatusCode::INSUFFICIENT_STORAGE, "not_saved"),
            // Error `unanswered` (504): some members did not agree to a migration or to the removal of a pin in time; nothing has changed
            Why::Unanswered(_) => (StatusCode::GATEWAY_TIMEOUT, "unanswered"),
            // Error `timeout` (504): the deadline has passed, but the request may still take effect
            Why::Timeout(_) => (StatusCode::GATEWAY_TIMEOUT, "timeout"),
            _ => (StatusCode::CONFLICT, "refused"),
        };

        Self::from_text(status, code, &why)
    }
}

impl From<ResetError> for ApiError {
    fn from(error: ResetError) -> Self {
        let ResetError::Refused(why) = error else { return closed() };
        let (status, code) = match &why {
            NoReset::UnknownHub(_) => (StatusCode::NOT_FOUND, "unknown_hub"),
            // Error `bad_size` (400): an operator's cluster size is invalid
            NoReset::OutOfRange(_) => (StatusCode::BAD_REQUEST, "bad_size"),
            // Error `no_quorum` (409): the hub's strategy has no cluster size to reset
            NoReset::NoQuorum(_) => (StatusCode::CONFLICT, "no_quorum"),
            _ => (StatusCode::CONFLICT, "refused"),
        };

        Self::from_text(status, code, &why)
    }
}

pub(crate) fn no_store(hub: &str) -> ApiError {
    let message = format!("hub `{hub}` has no durable children on this node");
    // Error `no_store` (404): the hub has no store or no durable kind on this node
    ApiError::not_found("no_store", message, "give the nodes a store, and register a durable kind")
}
