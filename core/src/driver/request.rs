//! Requests to a node, and their replies.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Trace;
use crate::config::{ConfigError, HubConfig, HubOptions};
use crate::id::{ChildId, HubId};
use crate::peers::departure::Stayed;
use crate::request::{
    CallError, GetOrStartError, GetOrStartOutcome, LeaveHubError, ResetError, StartError, StartOptions, StartOutcome,
    StopError, StopOptions, StopOutcome, Target,
};
use crate::saved::{RestoreError, SavedPart};
use crate::spec::ChildSpec;
use crate::steering::{Change, Explanation, Plan, Steer, SteerError, Steered};
use crate::wire::bounded;

/// A request to a node. Exactly one [`Reply`] answers it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Open a hub on this node. [`Request::open_hub`] uses the default options.
    OpenHub(Box<HubConfig>, HubOptions),
    /// Declare children and have their owners start them.
    Start {
        /// The hub.
        hub: HubId,
        /// Their specs.
        children: Vec<ChildSpec>,
        /// The options.
        options: StartOptions,
    },
    /// Remove children from the declared set and have their hosts stop them.
    Stop {
        /// The hub.
        hub: HubId,
        /// The children.
        ids: Vec<ChildId>,
        /// The options.
        options: StopOptions,
    },
    /// Hand a message to a child and wait for its reply. At most once: after an error other than
    /// [`CallError::NotFound`], [`CallError::UnknownHub`], [`CallError::Locked`], [`CallError::Overloaded`] and
    /// [`CallError::TooLarge`] the child may have handled it.
    Call {
        /// The hub.
        hub: HubId,
        /// To which child or instance.
        to: Target,
        /// The message, opaque to the core.
        #[serde(deserialize_with = "bounded::any")]
        payload: Bytes,
        /// The total time to wait, including moves and retries.
        timeout: Duration,
    },
    /// Send a message to a child without waiting for a reply. Delivery is at most once. Answered as soon as the message
    /// is sent or dropped.
    Cast {
        /// The hub.
        hub: HubId,
        /// To which child or instance.
        to: Target,
        /// The message, opaque to the core.
        #[serde(deserialize_with = "bounded::any")]
        payload: Bytes,
    },
    /// Set the cluster size of a quorum on all members of the view. Use it after the cluster has shrunk for good, or
    /// after all members have lost their state. If another part of the cluster still serves, both parts serve
    /// afterwards.
    ResetClusterSize {
        /// The hub.
        hub: HubId,
        /// The new number of nodes in the cluster.
        size: u32,
    },
    /// Merge saved declarations into the hub. Children that any member knows to be stopped stay stopped. Answered by
    /// [`Reply::Restored`].
    Restore {
        /// The hub.
        hub: HubId,
        /// One saved part. Restore all parts in the order in which they were saved, the first one right after opening
        /// the hub. The node may handle any input between two parts: the hub stays joining and ignores other members
        /// until the last part, a rejected one, or ten seconds without a part. Do not save the hub meanwhile.
        ///
        /// If the hub has already met other members, hold back all messages that are not
        /// [urgent](super::Packet::is_urgent) until the last part: they may declare children that the snapshot records
        /// as stopped.
        part: Box<SavedPart>,
    },
    /// Steer where children run. Answered by [`Reply::Steered`].
    Steer {
        /// The hub.
        hub: HubId,
        /// The operator's command.
        act: Steer,
    },
    /// Explain a child's placement. Answered by [`Reply::Explained`]; nothing changes.
    Explain {
        /// The hub.
        hub: HubId,
        /// The child.
        id: ChildId,
    },
    /// List the moves that a change would cause. Answered by [`Reply::Planned`]; nothing changes.
    Plan {
        /// The hub.
        hub: HubId,
        /// The change.
        change: Change,
    },
    /// Move this node's children of one hub to other nodes, then leave that hub. The node cannot rejoin it until it
    /// restarts. Answered by [`Reply::HubLeft`] when none of those children runs here, or after `deadline`.
    LeaveHub {
        /// The hub.
        hub: HubId,
        /// How long to wait for the children to end, at most.
        deadline: Duration,
    },
    /// Hand the children of this node to others, then leave the cluster. Answered by [`Reply::Left`] when no child
    /// runs here any more, or when `deadline` has passed.
    Leave {
        /// How long to wait for the children to end, at most.
        deadline: Duration,
    },
    /// Wait until a child runs, and start it if it is not declared. One member decides for each name, so concurrent
    /// requests on any nodes declare the child once. Answered by [`Reply::GetOrStart`].
    GetOrStart {
        /// The hub.
        hub: HubId,
        /// The spec to start it from. An existing child must have the same kind.
        spec: ChildSpec,
        /// The total time to wait.
        timeout: Duration,
    },
    /// Like [`Request::Leave`] or [`Request::LeaveHub`], and answered like them, but the node first waits until no
    /// quorum depends on it, or until all members wish to leave. It keeps serving meanwhile. After two thirds of
    /// `deadline` it gives up, and answers [`Reply::Stayed`].
    TryLeave {
        /// The hub to leave; `None` to leave the cluster.
        hub: Option<HubId>,
        /// The total time for the wait and the leave.
        deadline: Duration,
        /// If true, the node also refuses to leave while it has [last copies](crate::Node::last_copies). A driver that
        /// saves its hubs does not need this.
        guards_last_copies: bool,
    },
    /// A [`Request::Call`] with its caller's trace, which the child's node gets in an
    /// [`Effect::Trace`](super::Effect::Trace).
    TracedCall {
        /// The hub.
        hub: HubId,
        /// To which child or instance.
        to: Target,
        /// The message, opaque to the core.
        #[serde(deserialize_with = "bounded::any")]
        payload: Bytes,
        /// The total time to wait, including moves and retries.
        timeout: Duration,
        /// The caller's span.
        trace: Trace,
    },
    /// A [`Request::Cast`] with its caller's trace.
    TracedCast {
        /// The hub.
        hub: HubId,
        /// To which child or instance.
        to: Target,
        /// The message, opaque to the core.
        #[serde(deserialize_with = "bounded::any")]
        payload: Bytes,
        /// The caller's span.
        trace: Trace,
    },
}

impl Request {
    /// Opens a hub with the default [`HubOptions`].
    #[must_use]
    pub fn open_hub(config: HubConfig) -> Self {
        Self::OpenHub(config.into(), HubOptions::default())
    }
}

/// The one answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Hash)]
#[non_exhaustive]
pub enum Reply {
    /// To [`Request::OpenHub`].
    Opened(Result<(), ConfigError>),
    /// To [`Request::Start`].
    Start(Result<StartOutcome, StartError>),
    /// To [`Request::Stop`].
    Stop(Result<StopOutcome, StopError>),
    /// To [`Request::Call`]: the child's reply.
    Call(Result<Bytes, CallError>),
    /// To [`Request::Cast`]. `Ok` means sent, not delivered.
    Cast(Result<(), CallError>),
    /// To [`Request::ResetClusterSize`].
    Reset(Result<(), ResetError>),
    /// To [`Request::Leave`]. The number is how many children still ran here when the deadline passed.
    Left(u64),
    /// To [`Request::LeaveHub`]. The number is how many of its children still ran here when the deadline passed.
    HubLeft(Result<u64, LeaveHubError>),
    /// To [`Request::Restore`].
    Restored(Result<(), RestoreError>),
    /// To [`Request::Steer`].
    Steered(Result<Steered, SteerError>),
    /// To [`Request::Explain`].
    Explained(Result<Explanation, SteerError>),
    /// To [`Request::Plan`].
    Planned(Result<Plan, SteerError>),
    /// To [`Request::GetOrStart`].
    GetOrStart(Result<GetOrStartOutcome, GetOrStartError>),
    /// To [`Request::TryLeave`], if the node has not left.
    Stayed(Stayed),
}
