//! The options, outcomes and errors of [requests](crate::driver::Request).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, format_smolstr};

use crate::id::{ChildId, HubId, Kind, NodeId, Pid};

/// The longest text of a child's error, in bytes.
pub(crate) const MAX_ERROR_LEN: usize = 1_024;

/// The address of a message to a child.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Target {
    /// The instance that serves under this id, across moves and restarts.
    Child(ChildId),
    /// This instance only.
    Pid(ChildId, Pid),
}

impl Target {
    /// The child's id.
    #[must_use]
    pub fn id(&self) -> &ChildId {
        match self {
            Target::Child(id) | Target::Pid(id, _) => id,
        }
    }
}

/// The policy for the rest of a batch when one child fails to start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnFailure {
    /// Keep the children that did start.
    #[default]
    Continue,
    /// Stop the whole batch, including children that come up later.
    Rollback,
}

/// The options of a start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartOptions {
    /// Whether to wait for the outcome. If false, the answer is [`StartOutcome::Initiated`] as soon as the children are
    /// declared (recorded as children that should run). Default true.
    pub wait: bool,
    /// One deadline for the whole request. Default 10 s.
    pub timeout: Duration,
    /// Whether to reject the whole batch if a child with any of its ids already exists. If false, only that child
    /// fails. Default true. While nodes disagree about the membership, the check is best effort: two concurrent starts
    /// of one id may both succeed, and one of them wins later.
    pub check_existing: bool,
    /// How the failure of one child affects the rest of the batch. Default [`OnFailure::Continue`].
    pub on_failure: OnFailure,
    /// The nodes on which each child is to run, one per copy, with the primary node first. Under
    /// [`crate::config::Distribution::Guided`] the mapping must name every child of the batch. Under other
    /// distributions it must be `None`, the default.
    pub child_mapping: Option<ChildMapping>,
}

/// The nodes that the caller of a start has chosen for each child.
pub type ChildMapping = BTreeMap<ChildId, Vec<NodeId>>;

impl Default for StartOptions {
    fn default() -> Self {
        Self {
            wait: true,
            timeout: Duration::from_secs(10),
            check_existing: true,
            on_failure: OnFailure::Continue,
            child_mapping: None,
        }
    }
}

/// The options of a stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopOptions {
    /// Whether to wait for the outcome. If false, the answer is [`StopOutcome::Initiated`] as soon as the children are
    /// no longer declared (recorded as children that should run). Default true.
    pub wait: bool,
    /// One deadline for the whole request. Default 10 s.
    pub timeout: Duration,
}

impl Default for StopOptions {
    fn default() -> Self {
        Self { wait: true, timeout: Duration::from_secs(10) }
    }
}

/// The outcome of a start that was not refused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StartOutcome {
    /// The hub has recorded that the children should run. The request did not wait for them to start.
    Initiated,
    /// The outcome that the request waited for.
    Done(StartResult),
}

/// The outcome of a stop that was not refused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StopOutcome {
    /// The hub has recorded that the children should no longer run. The request did not wait for them to stop.
    Initiated,
    /// The outcome that the request waited for.
    Done(StopResult),
}

/// The reason why a start request failed as a whole. Nothing has changed, unless the error is [`StartError::TimedOut`].
#[derive(Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// Never returned: an empty batch gets an empty result. The variant remains so that programs that name it compile.
    #[error("no children were given: name at least one")]
    NoChildren,
    /// Children with these ids already exist, and `check_existing` is on.
    #[error("{} of the children exist already, the first is `{}`: stop them first, or start with check_existing = false", .0.len(), FirstChild(.0))]
    AlreadyStarted(Vec<ChildId>),
    /// A spec exceeds a size limit.
    #[error("child `{id}`: its {what} has {len} bytes, the limit is {limit}: make it smaller")]
    TooLarge {
        /// The child.
        id: ChildId,
        /// The part of the spec that is too large.
        what: &'static str,
        /// Its size in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The hub uses guided distribution, in which the caller chooses each child's nodes, but the request has no
    /// `child_mapping`.
    #[error("hub `{0}` places children by their caller's mapping, and none was given: name each child's nodes")]
    MissingChildMapping(HubId),
    /// The request has a `child_mapping` although the hub does not use guided distribution, or the mapping names a node
    /// twice or too many nodes for a child.
    #[error("the mapping is invalid: {0}")]
    InvalidChildMapping(SmolStr),
    /// A child of the batch is not in the mapping.
    #[error("child `{0}` is not in the mapping: name its nodes, too")]
    ChildMappingMismatch(ChildId),
    /// The number of nodes mapped to a child differs from its number of copies.
    #[error("child `{id}` is mapped to {nodes} nodes, and {copies} copies of it are to run: name as many nodes")]
    ChildReplicationMismatch {
        /// The child.
        id: ChildId,
        /// How many nodes the mapping names for it.
        nodes: usize,
        /// How many copies are to run.
        copies: usize,
    },
    /// The hub is not open on this node.
    #[error("this node is not in hub `{0}`: name one that it runs")]
    UnknownHub(HubId),
    /// The hub has no quorum.
    #[error("hub `{0}` is locked: it has no quorum; try again when enough nodes are up")]
    Locked(HubId),
    /// The deadline passed while the node was still joining. Nothing changed.
    #[error("this node is still joining hub `{0}`: try again once it is ready")]
    Joining(HubId),
    /// The node is leaving.
    #[error("this node is leaving the cluster: ask another one")]
    Leaving,
    /// Too many requests are open on this node, or its queue of data to send to another member is full.
    #[error("this node is overloaded ({0} requests are open): wait for some to be answered, and try again")]
    Overloaded(usize),
    /// The deadline passed before all children were declared (recorded as children that should run). The remaining ones
    /// are declared as the other members catch up, unless the hub loses its quorum. With [`OnFailure::Rollback`] the
    /// whole start is undone.
    #[error("timed out before all children were declared: look them up, and allow more time")]
    TimedOut,
}

/// The reason why a stop request failed as a whole. Nothing has changed, unless the error is [`StopError::TimedOut`].
#[derive(Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum StopError {
    /// Never returned: an empty batch gets an empty result. The variant remains so that programs that name it compile.
    #[error("no ids were given: name at least one child")]
    NoChildren,
    /// The hub is not open on this node.
    #[error("this node is not in hub `{0}`: name one that it runs")]
    UnknownHub(HubId),
    /// The hub has no quorum.
    #[error("hub `{0}` is locked: it has no quorum; try again when enough nodes are up")]
    Locked(HubId),
    /// The deadline passed while the node was still joining. Nothing changed.
    #[error("this node is still joining hub `{0}`: try again once it is ready")]
    Joining(HubId),
    /// The node is leaving.
    #[error("this node is leaving the cluster: ask another one")]
    Leaving,
    /// Too many requests are open on this node, or its queue of data to send to another member is full.
    #[error("this node is overloaded ({0} requests are open): wait for some to be answered, and try again")]
    Overloaded(usize),
    /// The deadline passed before all children were removed. The remaining ones are removed as the other members catch
    /// up, unless the hub loses its quorum.
    #[error("timed out while some children were still declared: look them up, and allow more time")]
    TimedOut,
}

/// The outcome of a successful get-or-start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum GetOrStartOutcome {
    /// The child runs, but another request started it, with that request's spec.
    Found,
    /// This request started the child. A child that finishes quickly may already have ended.
    Started,
}

/// A get-or-start has failed. It is safe to try again.
#[derive(Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum GetOrStartError {
    /// The hub is not open on this node, or was closed while the request waited.
    #[error("this node is not in hub `{0}`: name one that it runs")]
    UnknownHub(HubId),
    /// The hub has no quorum.
    #[error("hub `{0}` is locked: it has no quorum; try again when enough nodes are up")]
    Locked(HubId),
    /// A child with this name already exists, but is of another kind.
    #[error("child `{0}` exists with the kind `{1}`: stop it first, or choose another name")]
    OtherKind(ChildId, Kind),
    /// The start was rejected, or the child failed to start. The text has the reason.
    #[error("child `{0}` could not be started: {1}")]
    Failed(ChildId, SmolStr),
    /// The child did not run by the deadline. It may still come up.
    #[error("child `{0}` did not run in time: try again, or allow more time")]
    Timeout(ChildId),
    /// Too many get-or-starts are open on this node. Nothing changed.
    #[error("this node is overloaded ({0} requests are open): wait for some to be answered, and try again")]
    Overloaded(usize),
}

/// Resetting the cluster size failed. Nothing changed.
#[derive(Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum ResetError {
    /// The hub is not open on this node.
    #[error("this node is not in hub `{0}`: name one that it runs")]
    UnknownHub(HubId),
    /// The hub's partition strategy does not track a cluster size.
    #[error("hub `{0}` has no quorum of a known size: there is nothing to reset")]
    NoQuorum(HubId),
    /// The size is 0, or exceeds the maximum number of members.
    #[error("a cluster of {0} nodes is out of range: name a size from 1 to 1024")]
    OutOfRange(u32),
}

/// Leaving a hub failed. Nothing changed.
#[derive(Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum LeaveHubError {
    /// The hub is not open on this node.
    #[error("this node is not in hub `{0}`: name one that it runs")]
    UnknownHub(HubId),
}

/// A message was not delivered, or no reply arrived.
#[derive(Clone, PartialEq, Eq, Hash, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CallError {
    /// No such child exists, or the addressed instance is gone. The message was not handled.
    #[error("no child `{0}` runs: start it first, or look it up again")]
    NotFound(ChildId),
    /// The hub is not open on this node. The message was not handled.
    #[error("this node is not in hub `{0}`: name one that it runs")]
    UnknownHub(HubId),
    /// Too many messages are queued, either waiting for this child's next instance to start or on this node as a whole.
    /// The message was not handled.
    #[error("too many messages wait for child `{0}`: try again later")]
    Overloaded(ChildId),
    /// The message does not fit into one frame of the protocol between nodes. It was not handled.
    #[error("the message has {len} bytes, the limit is {limit}: make it smaller")]
    TooLarge {
        /// Its size in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// No reply arrived in time. The child may or may not have handled the message.
    #[error("child `{0}` did not reply in time; it may or may not have handled the message")]
    Timeout(ChildId),
    /// The instance ended before it replied, or its node or its reply was lost. The child may or may not have handled
    /// the message.
    #[error("child `{0}` ended before it replied; it may or may not have handled the message")]
    Gone(ChildId),
    /// The instance could not decode the message, panicked, or sent no usable reply. The text has the reason, and
    /// [`CallError::is_undecodable`] recognises the first case. [`CallError::is_not_serving`] marks a child that has
    /// no instance.
    #[error("child `{0}` failed on the message: {1}")]
    Failed(ChildId, SmolStr),
    /// The hub has no quorum. The message was not handled.
    #[error("hub `{0}` is locked: it has no quorum; try again when enough nodes are up")]
    Locked(HubId),
}

crate::debug_as_sentence!(StartError, StopError, GetOrStartError, ResetError, LeaveHubError, CallError);

impl CallError {
    /// Whether the child may have handled the message. If not, it never will, and the message is safe to send again.
    #[must_use]
    pub fn may_have_been_handled(&self) -> bool {
        match self {
            Self::NotFound(_) | Self::UnknownHub(_) | Self::Overloaded(_) | Self::TooLarge { .. } | Self::Locked(_) => {
                false
            }
            Self::Failed(..) => !self.is_undecodable() && !self.is_not_serving(),
            Self::Timeout(_) | Self::Gone(_) => true,
        }
    }

    /// Whether the child's node could not decode the message, and so has not handled it. That node probably runs
    /// another release of the program, so a repeat helps only after the upgrade.
    #[must_use]
    pub fn is_undecodable(&self) -> bool {
        let Self::Failed(id, reason) = self else { return false };
        reason.starts_with(UNDECODABLE) && reason.ends_with(unhandled_by(id).as_str())
    }

    /// The reason with which a driver fails a call whose message the child cannot decode, so that
    /// [`CallError::is_undecodable`] holds for the caller. The child must not have acted on the message.
    #[must_use]
    pub fn undecodable_reason(id: &ChildId, kind: &str, problem: &str) -> SmolStr {
        unhandled_reason(id, &format_smolstr!("{UNDECODABLE}{kind}`: {problem}"))
    }

    /// Whether the call has timed out while the child's state waited for an instance that can begin to serve. The
    /// message was not handled, so it may be sent again later. The error's text names the cause.
    #[must_use]
    pub fn is_not_serving(&self) -> bool {
        let Self::Failed(id, reason) = self else { return false };
        reason.starts_with(NOT_SERVING) && reason.ends_with(unhandled_by(id).as_str())
    }

    pub(crate) fn not_serving(id: &ChildId, holder: &NodeId, cause: &str) -> Self {
        Self::Failed(id.clone(), unhandled_reason(id, &format_smolstr!("{NOT_SERVING}{holder}`: {cause}")))
    }
}

fn unhandled_reason(id: &ChildId, beginning: &str) -> SmolStr {
    let ending = unhandled_by(id);

    // The core would cut the ending off a longer reason.
    let room = beginning.floor_char_boundary(MAX_ERROR_LEN - ending.len());
    format_smolstr!("{}{ending}", &beginning[..room])
}

const NOT_SERVING: &str = "its state waits on node `";

/// Begins the reason for an undecodable message. Nodes of different releases compare this text, so it never changes.
const UNDECODABLE: &str = "the message does not fit kind `";

/// Ends that reason, and never changes either. With the id, a child that passes on the reason of another child's
/// failure does not seem to have refused its own message.
fn unhandled_by(id: &ChildId) -> SmolStr {
    format_smolstr!("; `{id}` has not handled it")
}

/// Whether every child of a batch succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// Every child succeeded.
    Ok,
    /// At least one child failed; see the errors.
    Error,
}

/// Why one child of a batch did not start or stop.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChildFailure {
    /// The child already exists, or occurs twice in the batch.
    #[error("already_started")]
    AlreadyStarted,
    /// The child's start failed. The text is the child's error message.
    #[error("start_failed: {0}")]
    StartFailed(SmolStr),
    /// The deadline passed. After a start request, the hub keeps trying to run the child, so it may still come up.
    /// After a stop request, the hub has removed the child, but its instance may still be running.
    #[error("timeout")]
    Timeout,
    /// Another request stopped the child in the meantime.
    #[error("stopped")]
    Stopped,
    /// A concurrent request to start the same id won. If the winning start fails, this request's start takes effect
    /// instead, so look the child up to see which one runs.
    #[error("superseded")]
    Superseded,
    /// No such child exists in the hub.
    #[error("not_found")]
    NotFound,
    /// A node left the hub or was lost before it confirmed the stop. That node may still run the child, or start it.
    #[error("node_down")]
    NodeDown,
}

/// One child that did not start or stop.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Failure {
    /// The child.
    pub id: ChildId,
    /// The node concerned, where one is known.
    pub node: Option<NodeId>,
    /// The reason.
    pub reason: ChildFailure,
}

/// The outcome of an awaited start. Children are listed in the order of the request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StartResult {
    /// [`Status::Ok`] when there are no errors.
    pub status: Status,
    /// The children that run, and where. After a rollback: those that had started and were stopped again.
    pub started: Vec<(ChildId, Vec<Pid>)>,
    /// The children that did not start.
    pub errors: Vec<Failure>,
    /// Whether the batch was rolled back.
    pub rollback: bool,
}

impl StartResult {
    /// [`Status::Ok`] when every child started.
    #[must_use]
    pub fn status(&self) -> Status {
        self.status
    }
    /// `Ok` with the started children, or `Err` with the errors and the started children.
    ///
    /// # Errors
    /// When at least one child did not start.
    pub fn format(self) -> Result<Started, (Vec<Failure>, Started)> {
        match self.status {
            Status::Ok => Ok(self.started),
            Status::Error => Err((self.errors, self.started)),
        }
    }
    /// The errors.
    #[must_use]
    pub fn errors(&self) -> &[Failure] {
        &self.errors
    }
    /// The ids of the children that started.
    pub fn cids(&self) -> impl Iterator<Item = &ChildId> {
        self.started.iter().map(|(id, _)| id)
    }
    /// Every instance that started.
    pub fn pids(&self) -> impl Iterator<Item = &Pid> {
        self.started.iter().flat_map(|(_, pids)| pids)
    }
    /// The first instance that started.
    #[must_use]
    pub fn pid(&self) -> Option<&Pid> {
        self.pids().next()
    }
    /// The node of every instance that started.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.pids().map(|pid| &pid.node)
    }
    /// The node of the first instance that started.
    #[must_use]
    pub fn node(&self) -> Option<&NodeId> {
        self.nodes().next()
    }
    /// The first child that started.
    #[must_use]
    pub fn first(&self) -> Option<&(ChildId, Vec<Pid>)> {
        self.started.first()
    }
}

/// Children that started, and where.
pub type Started = Vec<(ChildId, Vec<Pid>)>;

/// The outcome of an awaited stop. Children are listed in the order of the request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StopResult {
    /// [`Status::Ok`] when there are no errors.
    pub status: Status,
    /// The children that no longer run, each with the nodes that confirmed its stop. The list of nodes is empty for a
    /// child that was not running anywhere.
    pub stopped: Vec<(ChildId, Vec<NodeId>)>,
    /// The children that could not be stopped, or whose stop was not confirmed.
    pub errors: Vec<Failure>,
}

impl StopResult {
    /// [`Status::Ok`] when every child was stopped.
    #[must_use]
    pub fn status(&self) -> Status {
        self.status
    }
    /// `Ok` with the stopped children, or `Err` with the errors and the stopped children.
    ///
    /// # Errors
    /// When at least one child was not stopped.
    pub fn format(self) -> Result<Stopped, (Vec<Failure>, Stopped)> {
        match self.status {
            Status::Ok => Ok(self.stopped),
            Status::Error => Err((self.errors, self.stopped)),
        }
    }
    /// The errors.
    #[must_use]
    pub fn errors(&self) -> &[Failure] {
        &self.errors
    }
    /// The ids that were stopped.
    pub fn cids(&self) -> impl Iterator<Item = &ChildId> {
        self.stopped.iter().map(|(id, _)| id)
    }
    /// The nodes that confirmed a stop.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.stopped.iter().flat_map(|(_, nodes)| nodes)
    }
    /// The first child that was stopped.
    #[must_use]
    pub fn first(&self) -> Option<&(ChildId, Vec<NodeId>)> {
        self.stopped.first()
    }
}

/// Children that were stopped, and which nodes confirmed it.
pub type Stopped = Vec<(ChildId, Vec<NodeId>)>;

struct FirstChild<'a>(&'a [ChildId]);

impl fmt::Display for FirstChild<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.first().map_or(Ok(()), |id| fmt::Display::fmt(id, f))
    }
}
