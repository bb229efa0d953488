//! Requests to a node, and their replies.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Queued, SendOptions};
use crate::api::bounded;
use crate::config::{ConfigError, HubConfig, HubOptions};
use crate::id::{ChildId, HubId, Kind, Pid};
use crate::membership::peers::departure::Stayed;
use crate::metadata::{MetadataChange, MetadataError};
use crate::monitor::{EndReason, MonitorError, WatchFrom};
use crate::request::{
    CallError, GetOrStartError, GetOrStartOutcome, LeaveHubError, ResetError, StartError, StartOptions, StartOutcome,
    StopError, StopOptions, StopOutcome, Target,
};
use crate::saved::{RestoreError, SavedPart};
use crate::spec::ChildSpec;
use crate::steering::{Change, Explanation, Plan, Steer, SteerError, Steered};

/// A request to a node. Exactly one [`Reply`] answers it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(not(feature = "internals"), non_exhaustive)] // As for `Input`.
pub enum Request {
    /// Open a hub on this node. [`Request::open_hub`] uses the default options.
    OpenHub(Box<HubConfig>, HubOptions),
    /// Declare children (record that they should run), and have the nodes that own them start them.
    Start {
        /// The hub.
        hub: HubId,
        /// The specs of the children to start.
        children: Vec<ChildSpec>,
        /// The options.
        options: StartOptions,
    },
    /// Remove children from the set of those that should run, and have the nodes that run them stop them.
    Stop {
        /// The hub.
        hub: HubId,
        /// The children.
        ids: Vec<ChildId>,
        /// The options.
        options: StopOptions,
    },
    /// Send a message to a child and wait for its reply. The child handles the message at most once. After an error
    /// other than [`CallError::NotFound`], [`CallError::UnknownHub`], [`CallError::Locked`], [`CallError::Overloaded`]
    /// or [`CallError::TooLarge`], the child may have handled it.
    Call {
        /// The hub.
        hub: HubId,
        /// The child or instance to send the message to.
        to: Target,
        /// The message, opaque to the core.
        #[serde(deserialize_with = "bounded::any")]
        payload: Bytes,
        /// The total time to wait, including moves and retries.
        timeout: Duration,
    },
    /// Send a message to a child without waiting for a reply. Delivery is at most once. Answered as soon as the message
    /// is sent, so a full mailbox drops it. A [`Request::Send`] with [`SendOptions::cast`] waits for room.
    Cast {
        /// The hub.
        hub: HubId,
        /// The child or instance to send the message to.
        to: Target,
        /// The message, opaque to the core.
        #[serde(deserialize_with = "bounded::any")]
        payload: Bytes,
    },
    /// Set the cluster size from which the quorum is computed, on all members that this node currently sees in the hub.
    /// Use it after the cluster has shrunk for good, or after all members have lost their state. If a disconnected part
    /// of the cluster still serves, both parts serve afterwards.
    ResetClusterSize {
        /// The hub.
        hub: HubId,
        /// The new number of nodes in the cluster.
        size: u32,
    },
    /// Merge a saved list of the children that should run into the hub. Children that any member knows to be stopped
    /// stay stopped. Answered by [`Reply::Restored`].
    Restore {
        /// The hub.
        hub: HubId,
        /// One part of the saved snapshot. Restore all parts in the order in which they were saved, the first one right
        /// after opening the hub. The node may handle any input between two parts. The hub stays in its joining phase
        /// and ignores other members until the last part arrives, a part is rejected, or ten seconds pass without a
        /// part. Do not save the hub meanwhile.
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
    /// Wait until a child runs, and start it first if it does not exist. A single member decides for each child name,
    /// so concurrent requests on different nodes create the child only once. Answered by [`Reply::GetOrStart`].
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
        /// If true, the node also refuses to leave while it has [last copies](crate::Node::last_copies): children that
        /// no remaining node would take over. If the last such node stops taking children during the leave, children
        /// with handover keep serving until a node takes them, within the same two thirds of `deadline`.
        guards_last_copies: bool,
    },
    /// Set and remove keys of a declared child's metadata. The child keeps running where it is. Answered by
    /// [`Reply::MetadataChanged`] once all members have the change.
    ChangeMetadata {
        /// The hub.
        hub: HubId,
        /// The child.
        id: ChildId,
        /// The keys to set and to remove.
        change: MetadataChange,
        /// The total time to wait.
        timeout: Duration,
    },
    /// Watch an instance on any node. Answered by [`Reply::Ended`] once the instance has ended or is lost from view,
    /// even if that was before the request. There is no timeout: [`Input::Cancel`](super::Input::Cancel) ends the wait.
    Monitor {
        /// The hub.
        hub: HubId,
        /// The child.
        id: ChildId,
        /// The instance.
        pid: Pid,
    },
    /// A call or a cast with further options, such as a trace. Answered by [`Reply::Call`] or [`Reply::Cast`].
    Send {
        /// The hub.
        hub: HubId,
        /// The child or instance to send the message to.
        to: Target,
        /// The message, opaque to the core.
        #[serde(deserialize_with = "bounded::any")]
        payload: Bytes,
        /// The options.
        options: SendOptions,
    },
    /// Follow a child by its name, across its moves. Answered by [`Reply::Ended`] at the first real end. There is no
    /// timeout: [`Input::Cancel`](super::Input::Cancel) ends the wait.
    Watch {
        /// The hub.
        hub: HubId,
        /// The child.
        id: ChildId,
        /// Where the watch begins.
        from: WatchFrom,
    },
    /// Casts that the driver has accepted on credit, oldest first. A node keeps all of them for the child, or none, and
    /// does not wait for room. Answered by [`Reply::Cast`]. After a refusal, the driver sends the casts by
    /// [`Request::Send`].
    #[doc(hidden)]
    Bundle {
        hub: HubId,
        id: ChildId,
        kind: Kind,
        #[serde(with = "bounded::list")]
        casts: Vec<Queued>,
        timeout: Duration,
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
    /// The answer to [`Request::OpenHub`].
    Opened(Result<(), ConfigError>),
    /// The answer to [`Request::Start`].
    Start(Result<StartOutcome, StartError>),
    /// The answer to [`Request::Stop`].
    Stop(Result<StopOutcome, StopError>),
    /// The answer to [`Request::Call`]: the child's reply.
    Call(Result<Bytes, CallError>),
    /// The answer to [`Request::Cast`]. `Ok` means that the message was sent, not that it was delivered.
    Cast(Result<(), CallError>),
    /// The answer to [`Request::ResetClusterSize`].
    Reset(Result<(), ResetError>),
    /// The answer to [`Request::Leave`]: the number of children that have not moved whole.
    /// [`Node::leave_account`](crate::Node::leave_account) has all losses.
    Left(u64),
    /// The answer to [`Request::LeaveHub`]: the number of the hub's children that have not moved whole.
    HubLeft(Result<u64, LeaveHubError>),
    /// The answer to [`Request::Restore`].
    Restored(Result<(), RestoreError>),
    /// The answer to [`Request::Steer`].
    Steered(Result<Steered, SteerError>),
    /// The answer to [`Request::Explain`].
    Explained(Result<Explanation, SteerError>),
    /// The answer to [`Request::Plan`].
    Planned(Result<Plan, SteerError>),
    /// The answer to [`Request::GetOrStart`].
    GetOrStart(Result<GetOrStartOutcome, GetOrStartError>),
    /// The answer to [`Request::TryLeave`] if the node has not left.
    Stayed(Stayed),
    /// The answer to [`Request::ChangeMetadata`].
    MetadataChanged(Result<(), MetadataError>),
    /// The answer to [`Request::Monitor`] or [`Request::Watch`].
    Ended(Result<EndReason, MonitorError>),
}
