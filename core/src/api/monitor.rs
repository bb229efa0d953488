//! The outcomes of a [monitor](crate::driver::Request::Monitor) or a [watch](crate::driver::Request::Watch).

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::id::{ChildId, HubId, RequestId, Token};

/// Where in a child's life a watch begins.
// This type travels with a watcher's state, so new variants go at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum WatchFrom {
    /// At the request. If the hub has no such child for two seconds, the watch reports the name's last end.
    Now,
    /// At a start that the caller is about to request. Cancel the watch if that start is refused.
    Start,
    /// Where an earlier watch began, on any node: see [`Hub::watch_mark`](crate::Hub::watch_mark).
    Mark(WatchMark),
    /// In place of this earlier watch of the same child on this node, whose answer the caller then ignores. If a newer
    /// instance runs or is being started, the watch begins there. Otherwise it reports the earlier watch's end.
    Again(RequestId),
    /// Like [`Mark`](Self::Mark), for a watcher whose old node had judged all earlier ends at the snapshot. If the marked
    /// instance was gone before this node joined, the watch reports [`EndReason::Unknown`].
    CurrentMark(WatchMark),
}

/// The oldest instance that a watch concerns, by the order of the fencing tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WatchMark(pub(crate) u32, pub(crate) u64);

impl From<&Token> for WatchMark {
    fn from(token: &Token) -> Self {
        Self(token.lineage, token.counter)
    }
}

/// Why a watched instance is gone. With any reason but [`Lost`](Self::Lost) and [`Unknown`](Self::Unknown), the
/// instance's own node has confirmed the end.
// This type travels between nodes, so new variants go at the end and need a new protocol version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EndReason {
    /// The child was stopped, or its start was rolled back.
    Stopped,
    /// The instance ended by itself, without an error.
    Finished,
    /// The instance failed or panicked. The text has the error.
    Failed(SmolStr),
    /// The child has moved to another node.
    Moved,
    /// The child was removed after its idle time.
    Idle,
    /// Another copy of the child serves instead.
    Superseded,
    /// The instance's node has lost its quorum.
    Locked,
    /// The instance's node has left, and no other node could take the child.
    Left,
    /// The instance's node no longer knows the reason, or a watch has found no trace of its child, or of the instance
    /// that it has followed. The child may run again, or may only have moved.
    Unknown,
    /// The watcher's node no longer lists the instance, and cannot ask the instance's node. The instance may still run
    /// behind a partition.
    Lost,
}

/// A monitor watches nothing.
#[derive(Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum MonitorError {
    /// The caller has named a child, and this node lists no serving instance of the child.
    #[error("child `{0}` has no instance to watch: start the child, or wait until it runs")]
    NotRunning(ChildId),
    /// The hub is not open on this node.
    #[error("this node is not in hub `{0}`: name one that it runs")]
    UnknownHub(HubId),
    /// The hub has too many monitors on this node.
    #[error("this node has {0} monitors in the hub, which is the limit: drop those that you no longer need")]
    TooMany(usize),
    /// The caller has sent [`Input::Cancel`](crate::driver::Input::Cancel).
    #[error("the monitor was cancelled")]
    Cancelled,
}

crate::debug_as_sentence!(MonitorError);
