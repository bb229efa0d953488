//! Everything that can happen to a node. A log of `(now, Input)` replays it exactly.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::Packet;
use crate::driver::Request;
use crate::id::{Addr, Boot, ChildId, HubId, Member, NodeId, RequestId};
use crate::spec::ChildSpec;
use crate::wire::bounded;

/// One thing that happened.
// Flight records hold these types, so new variants go at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Input {
    /// The deadline from [`crate::Node::next_timeout`] has passed. Early or extra ticks are harmless.
    Tick,
    /// A message arrived on the link to `from`.
    Message {
        /// The member at the other end of the link, as authenticated by the handshake.
        from: Member,
        /// The message.
        message: Packet,
    },
    /// An undecoded message arrived. If it does not decode, the node counts it and closes the link.
    Frame {
        /// The member at the other end of the link, as authenticated by the handshake.
        from: Member,
        /// One frame's payload.
        #[serde(deserialize_with = "bounded::any")]
        bytes: Bytes,
    },
    /// A link opened, closed or failed to open.
    Link(LinkEvent),
    /// A caller asks for something.
    Request {
        /// The request's id.
        id: RequestId,
        /// The request.
        request: Request,
    },
    /// An event of an instance that [`crate::driver::Effect::Start`] created.
    Child {
        /// Its hub.
        hub: HubId,
        /// Its sequence: the `pid.sequence` of the effect.
        sequence: u64,
        /// The event.
        event: ChildEvent,
    },
    /// Whether the user has registered alter handlers. Initially false.
    Altering {
        /// The hub.
        hub: HubId,
        /// Whether there are any.
        wanted: bool,
    },
    /// How busy this node is: the answer to an [`crate::driver::Effect::SampleLoad`].
    Load {
        /// The requesting hub.
        hub: HubId,
        /// The measurement.
        sample: LoadSample,
    },
    /// This node cannot read the spec of a declared child, so it gets the child only if no other node can have it. Send
    /// this right after the [`Effect::RegistryChanged`](super::Effect::RegistryChanged) that shows the spec. It holds
    /// for that start, until this node restarts.
    Unreadable {
        /// The hub.
        hub: HubId,
        /// The child.
        id: ChildId,
        /// Why, for operators.
        reason: SmolStr,
    },
    /// A busy instance keeps serving for up to `limit` after its move is first granted. This has no effect where the
    /// successor does not wait: under hot swap without handover, and under autonomous migration.
    DeferMove {
        /// Its hub.
        hub: HubId,
        /// Its sequence. The node ignores an instance that has ended.
        sequence: u64,
        /// Replaces an earlier limit; zero lets the instance move.
        limit: Duration,
    },
}

/// How busy a node is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LoadSample {
    /// The share of the processors' time in use since the last sample, in thousandths of all of it.
    pub cpu_permille: u32,
    /// Tasks that are ready to run and wait.
    pub run_queue: u32,
    /// Instances of children on the node, of all its hubs.
    pub children: u32,
    /// Memory in use by the process, in bytes.
    pub memory_bytes: u64,
}

/// What can happen to the links of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LinkEvent {
    /// An authenticated link to `member` is open. It silently replaces an older link to the same name. If both ends
    /// dial at once, the driver keeps the link that the smaller name opened.
    Up {
        /// The peer.
        member: Member,
        /// Where it listens.
        addr: Addr,
        /// The address whose dial gave this link; `None` when the member dialled. It may be another name for `addr`.
        dialled: Option<Addr>,
        /// The highest boot it knows of *our* name, from its hello: a restarted node whose clock stepped back raises
        /// its own above this.
        known: Option<Boot>,
    },
    /// The open link to `member` is lost; frames on their way may be lost with it.
    Down {
        /// The peer.
        member: Member,
    },
    /// A dial that [`crate::driver::Effect::Dial`] asked for gave no link.
    Failed {
        /// The address.
        addr: Addr,
        /// The reason.
        reason: DialFailure,
        /// The node that answered, if known; always set for [`DialFailure::Duplicate`]. With [`DialFailure::Rejected`],
        /// this node's own name means that another process holds the name, so this node must not assume that it is
        /// alone.
        node: Option<NodeId>,
    },
    /// The link's send queue is full and drops messages. The core holds changes back until the queue drains or the link
    /// closes.
    Congested {
        /// The peer.
        member: Member,
    },
    /// The queue of the link to `member` has drained.
    Drained {
        /// The peer.
        member: Member,
    },
}

/// Why a dial gave no link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DialFailure {
    /// The host refused the connection: it is up, but the process is gone.
    Refused,
    /// No answer in time, or none possible.
    Unreachable,
    /// The handshake failed: another cluster, cookie or protocol.
    Rejected,
    /// The address is this node's own.
    Myself,
    /// A link to the member that answered was open already and was kept.
    Duplicate,
}

/// What can happen to an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChildEvent {
    /// Its start succeeded: it serves, or stands by.
    Started,
    /// Its start failed: there is no instance.
    StartFailed {
        /// The child's error message.
        reason: SmolStr,
    },
    /// It ended, by itself or because it was stopped. Exactly one such event follows each `Started`.
    Exited {
        /// The reason.
        reason: ExitReason,
    },
    /// Its answer to the call `call` of an [`crate::driver::Effect::Deliver`].
    Replied {
        /// The value from the effect.
        call: CallKey,
        /// What it answered, or why it could not.
        #[serde(deserialize_with = "bounded::any_or_words")]
        reply: Result<Bytes, SmolStr>,
    },
    /// The answer to [`crate::driver::Effect::Alter`]. The core ignores a spec that has another id or exceeds the limits.
    Altered {
        /// The spec for this instance only. The declared spec does not change.
        spec: Arc<ChildSpec>,
    },
    /// It is frozen, in answer to an [`crate::driver::Effect::TakeState`].
    State {
        /// The value from the effect.
        attempt: u32,
        /// Its state, at most [`crate::config::limits::STATE`] bytes. After an error the instance resumes, and the move
        /// is retried later.
        #[serde(deserialize_with = "bounded::any_or_words")]
        state: Result<Bytes, SmolStr>,
        /// The unhandled messages from its mailbox, oldest first. They are handled only if they are delivered again.
        queued: Vec<Queued>,
    },
    /// The answer to [`crate::driver::Effect::GiveState`].
    StateTaken {
        /// Whether the instance accepted the state.
        result: Result<(), SmolStr>,
    },
    /// The mailbox is full: the call of an [`crate::driver::Effect::Deliver`] was dropped unhandled.
    Refused {
        /// The value from the effect.
        call: CallKey,
    },
}

/// A message that an instance has not handled.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Queued {
    /// The key for the reply; `None` for a cast.
    pub call: Option<CallKey>,
    /// The message.
    #[serde(deserialize_with = "bounded::any")]
    pub payload: Bytes,
}

/// How an instance ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ExitReason {
    /// It was done.
    Normal,
    /// The node stopped it.
    Shutdown,
    /// It failed or panicked; the text says how.
    Error(SmolStr),
    /// It did not end within the stop time limit and was abandoned or killed.
    Killed,
}

/// Identifies a call by its caller and number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CallKey {
    /// The node where the caller is.
    pub caller: Member,
    /// Its number there; never used twice in that incarnation.
    pub number: u64,
}
