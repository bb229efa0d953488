//! Error types, one enum per operation.

use std::{fmt, io};

use process_hub_core::config::ConfigError;
use process_hub_core::id::{Addr, ChildId, HubId, IdError, Kind, NodeId};
use process_hub_core::request;
use process_hub_core::status::{LastCopies, NeededForQuorum};
use process_hub_core::steering;
use process_hub_core::wire::CookieError;

use crate::child::codec::CodecError;
use crate::child::resources::MissingResource;
use crate::shared::hooks::HookError;

/// The node was shut down or has left. Later operations do nothing; a call in flight may have been handled.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this node was shut down: start a new one")]
pub struct Closed;

/// A callback awaits an operation that can finish only after that callback. The operation goes on; only the wait ends.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a callback of child `{id}` awaits something that needs the callback's own end: return from the callback, or wait in a task outside the child"
)]
#[non_exhaustive]
pub struct SelfWait {
    /// The child whose callback waits.
    pub id: ChildId,
}

/// A node could not be started. Nothing is left running.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartNodeError {
    /// A field of the configuration is out of its range.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No cookie (the cluster's shared secret) was given.
    #[error("no cookie was given: without one, no node can prove to another that it belongs to the cluster")]
    NoCookie,
    /// A cookie (the cluster's shared secret) is invalid.
    #[error(transparent)]
    Cookie(#[from] CookieError),
    /// The listen address cannot be bound.
    #[error("cannot listen at {addr}: {source}; choose an address of this machine and a port that is free")]
    Listen {
        /// The address that could not be bound.
        addr: Addr,
        /// The transport's error.
        source: io::Error,
    },
}

/// Why a node has ended by itself: see [`NodeHandle::failure`](crate::NodeHandle::failure).
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NodeFailure {
    /// An older process in the cluster has this node's name, and is still running.
    #[error(
        "the name `{node}` belongs to another process, at {addr}: give this node another name, or stop that process first"
    )]
    NameTaken {
        /// The node name that both processes use.
        node: NodeId,
        /// Where the other process is reached.
        addr: Addr,
    },
}

/// A hub could not be opened. The node is unchanged.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenHubError {
    /// A field of the hub's configuration is out of range, or the node already runs a hub of that name.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A kind's name is invalid.
    #[error(transparent)]
    KindName(#[from] IdError),
    /// Two kinds have the same name.
    #[error("the kind `{0}` was registered twice: give each its own name")]
    DuplicateKind(Kind),
    /// A kind needs a resource that the hub was not given.
    #[error(transparent)]
    MissingResource(#[from] MissingResource),
    /// Two hook handlers have the same id, or a handler cannot handle the kind of event that it is registered for.
    #[error(transparent)]
    Hook(#[from] HookError),
    /// The node runs a hub of that name already.
    #[error("this node runs a hub `{0}` already: use that one, or choose another name")]
    AlreadyOpen(HubId),
    /// An extension of the hub, such as its durable children, cannot work as it is configured.
    #[error("{0}")]
    Extension(String),
    /// The node was shut down.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// [`Distributor::init`](crate::Distributor::init) has failed, for this reason.
    #[error("the hub's distribution could not set itself up: {0}")]
    Distribution(String),
}

/// A request to start children failed as a whole. Nothing changed, with two exceptions: `initiate` timed out, or the
/// start took effect but was not saved.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The hub rejected the request.
    #[error(transparent)]
    Refused(#[from] request::StartError),
    /// The node was shut down. If that happened while the start was awaited, it may have been carried out in part.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// The start has `wait_for_save`, but is not confirmed to be on disk. The start is in effect all the same,
    /// unless the node has no store at all.
    #[error(transparent)]
    NotSaved(#[from] SaveError),
    /// [`Distributor::children_init`](crate::Distributor::children_init) has refused the batch, for this reason.
    #[error("the hub's distribution refused the start: {0}")]
    Distribution(String),
    /// A callback awaits the start of its own child. The start goes on.
    #[error(transparent)]
    SelfWait(#[from] SelfWait),
}

/// A request to stop children failed as a whole. Nothing changed, with two exceptions: `initiate` timed out, or the
/// stop took effect but was not saved.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StopError {
    /// The hub rejected the request.
    #[error(transparent)]
    Refused(#[from] request::StopError),
    /// The node was shut down. If that happened while the stop was awaited, it may have been carried out in part.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// The stop has `wait_for_save`, but is not confirmed to be on disk. The stop is in effect all the same,
    /// unless the node has no store at all.
    #[error(transparent)]
    NotSaved(#[from] SaveError),
    /// A callback awaits the stop of its own child. The whole stop goes on.
    #[error(transparent)]
    SelfWait(#[from] SelfWait),
}

/// An operator's command or query, such as a drain or `explain`, was rejected, did not finish, or cannot be answered.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SteerError {
    /// The hub rejected the request; each variant documents whether something changed.
    #[error(transparent)]
    Refused(#[from] steering::SteerError),
    /// The node was shut down. An operation in progress may continue without this node.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// A callback awaits the move of its own child, or the drain of its own node. The move or the drain goes on.
    #[error(transparent)]
    SelfWait(#[from] SelfWait),
}

/// A request to reset the cluster size that the quorum is based on has failed. Nothing changed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ResetError {
    /// The hub rejected the request.
    #[error(transparent)]
    Refused(#[from] request::ResetError),
    /// The node was shut down. If that happened while the reset was awaited, it may have been carried out.
    #[error(transparent)]
    Closed(#[from] Closed),
}

/// A node has not left, and keeps running.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// Other nodes stay in the cluster, but none of them can take over these children, which are listed by hub.
    #[error("{}: fix the other nodes, or leave anyway", Sentences(.0))]
    LastCopies(Vec<LastCopies>),
    /// The node was shut down. If that happened while the leave was awaited, the children were ended with the node.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// These hubs still needed the node for their quorums when its wait to leave timed out.
    #[error("{}: start another node first, or leave anyway", Sentences(.0))]
    Quorum(Vec<NeededForQuorum>),
    /// A callback of one of the node's children awaits the leave. The attempt to leave goes on.
    #[error(transparent)]
    SelfWait(#[from] SelfWait),
}

struct Sentences<'a, T>(&'a [T]);

impl<T: fmt::Display> fmt::Display for Sentences<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .enumerate()
            .try_for_each(|(at, last)| write!(f, "{}{last}", if at == 0 { "" } else { ". " }))
    }
}

/// A hub was not left. Nothing changed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaveHubError {
    /// The node rejected the request.
    #[error(transparent)]
    Refused(#[from] request::LeaveHubError),
    /// Other nodes stay in the hub, but none of them can take over these children.
    #[error("{0}: fix the other nodes, or leave anyway")]
    LastCopies(LastCopies),
    /// The node was shut down. If that happened while the leave was awaited, the children were ended with the node.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// The hub still needed the node for its quorum when the node's wait to leave timed out.
    #[error("{0}: start another node first, or leave anyway")]
    Quorum(Box<NeededForQuorum>),
    /// A callback of one of the hub's children on this node awaits the leave. The leave goes on.
    #[error(transparent)]
    SelfWait(#[from] SelfWait),
}

/// A message was not delivered, or no reply came back.
#[cfg_attr(not(doctest), doc = include_str!("../examples/call_error.md"))]
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The hub or the child failed the call; each variant documents whether the message may have been handled.
    #[error(transparent)]
    Refused(#[from] request::CallError),
    /// Either the message could not be encoded, and was not sent; or the message was handled, but the reply is not of
    /// the expected type.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The node was shut down.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// A callback awaits a call to its own instance, or room in its own mailbox. The message was not sent.
    #[error("child `{0}` would wait for itself: call its method directly, or send the message from `ctx.spawn`")]
    SelfCall(ChildId),
    /// The name belongs to a child of another kind than the handle's. The message was not sent.
    #[error("child `{id}` is of kind `{found}`, but the handle is not: use another name, or a handle of that kind")]
    #[non_exhaustive]
    OtherKind {
        /// The child.
        id: ChildId,
        /// The kind of the child.
        found: Kind,
    },
    /// The handle could not start its [idle](crate::Child::IDLE_TIMEOUT) child again. The message was not handled.
    #[error("child `{id}` could not be started again: {reason}")]
    #[non_exhaustive]
    StartFailed {
        /// The child.
        id: ChildId,
        /// Why the start failed.
        reason: String,
    },
    /// The child has ended, because this node leaves and no other node takes children. The message was not handled.
    #[error(
        "child `{0}` has no successor, because this node leaves and no other takes children: send the message before the leave, or start another node first"
    )]
    NoSuccessor(ChildId),
}

impl CallError {
    /// Whether the child may have handled the message. If not, it never will, and the message is safe to send again.
    #[must_use]
    pub fn may_have_been_handled(&self) -> bool {
        match self {
            Self::Refused(why) => why.may_have_been_handled(),
            Self::Codec(CodecError::Encode(_) | CodecError::TooLarge { .. }) | Self::SelfCall(_) => false,
            Self::OtherKind { .. } | Self::StartFailed { .. } | Self::NoSuccessor(_) => false,
            Self::Codec(CodecError::Decode(_)) | Self::Closed(_) => true,
        }
    }

    /// Whether the child's node could not decode the message, and so has not handled it. That node probably runs
    /// another release of your program, so a repeat helps only after the upgrade.
    #[must_use]
    pub fn is_undecodable(&self) -> bool {
        matches!(self, Self::Refused(why) if why.is_undecodable())
    }

    /// Whether the call has timed out while the child's state waited for an instance that can begin to serve, as during
    /// an outage of its database. The message was not handled, and the error's text names the cause.
    #[must_use]
    pub fn is_not_serving(&self) -> bool {
        matches!(self, Self::Refused(why) if why.is_not_serving())
    }
}

/// [`Hub::save`](crate::Hub::save) cannot confirm that the hub is saved.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SaveError {
    /// The node has no store, or could not restore the hub from it.
    #[error("this node does not save hub `{0}`: give it a data directory that it can read")]
    NoStore(HubId),
    /// The save did not finish in time. The node keeps trying.
    #[error("hub `{0}` was not saved in time: check whether the disk is slow or full")]
    Timeout(HubId),
    /// The node was shut down or has left the hub.
    #[error(transparent)]
    Closed(#[from] Closed),
}

/// [`Hub::get_or_start`](crate::Hub::get_or_start) has no running child to return.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GetOrStartError {
    /// The name or the arguments are invalid. Nothing changed.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The name belongs to a child of another kind. Nothing changed.
    #[error("child `{id}` is of kind `{found}`, not `{expected}`: use another name, or that kind")]
    OtherKind {
        /// The child.
        id: ChildId,
        /// The kind of the existing child.
        found: Kind,
        /// The kind that the caller named.
        expected: &'static str,
    },
    /// The hub rejected the start, the child's own `start` failed, or its state still waited for an instance at the deadline.
    #[error("child `{id}` could not be started: {reason}")]
    Failed {
        /// The child.
        id: ChildId,
        /// Why the start failed.
        reason: String,
    },
    /// The child did not start in time. It may already be registered in the hub, and may start later.
    #[error("child `{0}` did not come up in time: try again, or ask `explain` why")]
    Timeout(ChildId),
    /// The hub has no quorum. The child may have been registered in the hub all the same.
    #[error("hub `{0}` is locked: it has no quorum; try again when enough nodes are up")]
    Locked(HubId),
    /// The node was shut down or has left the hub. The child may have been registered in the hub all the same.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// A callback awaits an instance of its own child, as in `start` or `stop`. The request is cancelled.
    #[error(transparent)]
    SelfWait(#[from] SelfWait),
}

/// A spec could not be built.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SpecError {
    /// The name of the child or of its kind is invalid.
    #[error(transparent)]
    Name(#[from] IdError),
    /// The arguments could not be encoded.
    #[error(transparent)]
    Args(#[from] CodecError),
}

/// JSON could not be converted to or from a kind's encoding. Nothing was sent.
#[cfg(feature = "json")]
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JsonError {
    /// This node does not know the kind.
    #[error("unknown kind `{kind}`: this node knows {known}")]
    UnknownKind {
        /// The kind.
        kind: Kind,
        /// The registered kinds, as readable text.
        known: String,
    },
    /// The JSON does not fit the kind's type.
    #[error("kind `{kind}`: the JSON of the {what} does not fit: {problem}")]
    Mismatch {
        /// The kind.
        kind: Kind,
        /// Which value does not fit: the arguments, a message or a reply.
        what: &'static str,
        /// Where and why the JSON does not fit.
        problem: String,
    },
    /// The kind's type could not be encoded or decoded.
    #[error("kind `{kind}`: {source}")]
    Codec {
        /// The kind.
        kind: Kind,
        /// The codec's error.
        source: CodecError,
    },
}

process_hub_core::debug_as_sentence!(
    Closed,
    SelfWait,
    StartNodeError,
    NodeFailure,
    OpenHubError,
    StartError,
    StopError,
    SteerError,
    ResetError,
    LeaveError,
    LeaveHubError,
    CallError,
    SaveError,
    GetOrStartError,
    SpecError
);
#[cfg(feature = "json")]
process_hub_core::debug_as_sentence!(JsonError);
