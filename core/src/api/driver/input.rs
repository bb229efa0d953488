//! The inputs of a node: all events that can happen to it. A log of `(now, Input)` pairs replays the node's run
//! exactly.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::Packet;
use crate::api::bounded;
use crate::driver::{Belongings, DropCause, Request, Trace};
use crate::id::{Addr, Boot, ChildId, HubId, Member, NodeId, RequestId};
use crate::saved::SavedState;
use crate::spec::ChildSpec;
use crate::time::Time;

/// An event that the driver (the event loop that does the node's I/O) passes to the node.
// Flight records (saved logs of inputs) hold these types, so new variants go at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
// Exhaustive for the simulator, so that a new variant does not compile until the simulator knows that variant.
#[cfg_attr(not(feature = "internals"), non_exhaustive)]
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
    /// A request from a caller on this node.
    Request {
        /// The request's id.
        id: RequestId,
        /// The request.
        request: Request,
    },
    /// An event of an instance that [`crate::driver::Effect::Start`] created.
    Child {
        /// The instance's hub.
        hub: HubId,
        /// The instance's sequence number: `pid.sequence` in the `Start` effect that created it.
        sequence: u64,
        /// The event.
        event: ChildEvent,
    },
    /// Whether the user has registered handlers that alter the spec of a new instance before it starts. Initially
    /// false.
    Altering {
        /// The hub.
        hub: HubId,
        /// True if at least one alter handler is registered.
        wanted: bool,
    },
    /// How busy this node is: the answer to an [`crate::driver::Effect::SampleLoad`].
    Load {
        /// The requesting hub.
        hub: HubId,
        /// The measurement.
        sample: LoadSample,
    },
    /// This node cannot read the spec of a declared (started and not yet stopped) child, so the child is placed here
    /// only as a last resort. Send this right after the [`Effect::RegistryChanged`](super::Effect::RegistryChanged)
    /// that shows the spec. The report applies only to the child's current declaration, and lasts until this node
    /// restarts.
    Unreadable {
        /// The hub.
        hub: HubId,
        /// The child.
        id: ChildId,
        /// Why the spec cannot be read, as text for operators.
        reason: SmolStr,
    },
    /// Delays the move of a busy instance: it keeps serving for up to `limit`, counted from the first order to move it.
    /// This has no effect if the new instance starts serving without waiting for the old one, as it does under hot swap
    /// without handover and under autonomous migration.
    DeferMove {
        /// The instance's hub.
        hub: HubId,
        /// The instance's sequence number. The node ignores this input if the instance has ended.
        sequence: u64,
        /// How long the instance may keep serving before it moves. Replaces an earlier limit; zero lets it move now.
        limit: Duration,
    },
    /// The caller has stopped waiting for an unanswered request. A [`Request::GetOrStart`] then makes no further
    /// attempt to start the child, and is answered at once with a timeout. A [`Request::Monitor`] is answered at once
    /// too, as is a [`Request::Watch`]. A message that [waits for room](super::SendOptions::waits_for_room) does so for
    /// only 250 ms more, and then fails with `Overloaded`. Other kinds of request continue.
    Cancel {
        /// The request's hub.
        hub: HubId,
        /// The request's id.
        id: RequestId,
    },
    /// The driver has a disk for a hub, and carries out [`Effect::Persist`](super::Effect::Persist). Send this
    /// right before the [`Request::OpenHub`]. Without it, the hub remembers nothing across restarts.
    Disk {
        /// The hub.
        hub: HubId,
        /// The state that the storage holds, if any.
        last: Option<Box<SavedState>>,
    },
    /// The driver has written the state of an [`Effect::Persist`](super::Effect::Persist) durably, so that it survives
    /// a crash of the machine. This also confirms all `Persist` effects with lower numbers.
    Persisted {
        /// The state's hub.
        hub: HubId,
        /// The number, copied from the effect.
        number: u64,
    },
    /// Progress of the node's search for its cluster.
    Search(SearchEvent),
    /// Sends bytes to the driver of another member, which gets [`Effect::Datagram`](super::Effect::Datagram). A
    /// datagram may be lost, repeated or overtaken. It is dropped if it exceeds
    /// [`limits::PAYLOAD`](crate::config::limits::PAYLOAD), or if the member does not run the hub.
    Datagram {
        /// The hub.
        hub: HubId,
        /// The receiver.
        to: NodeId,
        /// The bytes.
        #[serde(deserialize_with = "bounded::any")]
        payload: Bytes,
    },
    /// How long starts and moves may wait for the user's handlers that run before them. Initially both are zero.
    HandlerLimits {
        /// The hub.
        hub: HubId,
        /// Extends the timeout of each [`Effect::Alter`](super::Effect::Alter).
        starts: Duration,
        /// The timeout of each [`Effect::BeforeMove`](super::Effect::BeforeMove). Zero turns that effect off.
        moves: Duration,
    },
    /// A declared child would fail on this node, for example because a file is missing. The hub treats the child as if
    /// it had reached [`HubOptions::move_after_failures`](crate::config::HubOptions::move_after_failures) here, but
    /// leaves a serving instance alone. To keep the child from moving here, send this when you would send
    /// [`Input::Unreadable`].
    CannotRun {
        /// The hub.
        hub: HubId,
        /// The child.
        id: ChildId,
        /// Why, as text for operators.
        reason: SmolStr,
    },
    /// The driver has dropped casts. The node counts them with its own, and emits
    /// [`Effect::Dropped`](super::Effect::Dropped).
    Dropped {
        /// The hub.
        hub: HubId,
        /// The child that the messages were meant for.
        id: ChildId,
        /// The cause.
        cause: DropCause,
        /// The number of messages.
        count: u64,
    },
    /// The driver has ended a child's unfinished work. During a leave, the node enters this in its
    /// [`LeaveAccount`](crate::status::LeaveAccount).
    CutOff {
        /// The hub.
        hub: HubId,
        /// The child.
        id: ChildId,
        /// How many callbacks were killed.
        callbacks: u64,
        /// How many tasks were cancelled.
        tasks: u64,
    },
    /// The answer to [`Effect::Abandon`](super::Effect::Abandon).
    #[doc(hidden)]
    Abandoned { hub: HubId },
    /// Opens the account of a leave ahead of a drain that prepares it, or discards that account because the node stays.
    #[doc(hidden)]
    Account { hub: HubId, is_open: bool },
    /// The process stops, but its service still uses the node. Until [`Input::ServiceEnded`], an attempt to leave needs
    /// a member that stays, and a leave does not end.
    #[doc(hidden)]
    ServiceOpen,
    /// A leave that has begun beside the service has this much time from now on.
    #[doc(hidden)]
    ServiceEnded { time_left: core::time::Duration },
    /// The driver of a leaving node has accepted this many casts to a child on credit, and no node has confirmed them.
    /// The leave waits for them, and counts those that remain as dropped.
    #[doc(hidden)]
    CastsOwed { hub: HubId, id: ChildId, count: u64 },
}

/// An event of the search for the cluster that [`LinkEvent`] cannot express. A *seed* is one of the
/// [addresses to join](crate::config::NodeConfig::join); the node ignores an event whose `seed` is another address.
///
/// A node that has not joined a hub yet does not create a new one while a seed is unresolved or rejects the node.
/// Weaker signs of a cluster extend the search. [`Links`](crate::links::Links) reports the events of handshakes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SearchEvent {
    /// The first look-up of a seed has begun. [`SearchEvent::Resolved`] or [`SearchEvent::LookUpFailed`] must follow.
    LookingUp {
        /// The seed.
        seed: Addr,
    },
    /// A look-up of a seed has failed, or found no address.
    LookUpFailed {
        /// The seed.
        seed: Addr,
    },
    /// A look-up of a seed has found addresses.
    Resolved {
        /// The seed.
        seed: Addr,
    },
    /// The handshake failed at one of a seed's addresses. Links to its other addresses may have opened.
    Rejected {
        /// The seed.
        seed: Addr,
        /// The address that the seed resolved to.
        at: Addr,
    },
    /// Another node dialled this node, and the handshake failed because their cookies (shared secrets), certificates,
    /// cluster names or versions differ. Only a node without seeds (addresses to join) acts on this event.
    RejectedIncoming {
        /// The address from which the node dialled.
        from: Addr,
    },
    /// There is a sign of a cluster that no other event expresses. Each joining hub searches for another
    /// [`SearchEvent::PERIOD`].
    Unfinished,
    /// A dialled address has accepted the connection, and has sent nothing before closing or for
    /// [`SearchEvent::SILENCE`].
    Silent {
        /// The address.
        at: Addr,
    },
    /// A dialled address has answered, and the handshake has then broken off or timed out.
    BrokeOff {
        /// The address.
        at: Addr,
    },
    /// An address has refused a connection. Needed only if no [`LinkEvent::Failed`] names the address.
    Refused {
        /// The address.
        at: Addr,
    },
    /// A handshake has reached a node, perhaps this node itself. Needed only if no [`LinkEvent`] names the address.
    Answered {
        /// The dialled address.
        at: Addr,
        /// Whether the address is the answering node's own, and so no load balancer.
        is_direct: bool,
    },
    /// The driver has begun or ended a bounded series of dials that look for further nodes behind a load balancer.
    Survey {
        /// Whether dials remain.
        is_running: bool,
    },
    /// This node has run late by [`SearchEvent::STALL`] or more. Send this before the inputs that have waited, also
    /// after the search: messages then wait until the node knows whether others have taken its children over.
    Stalled,
    /// A handshake has failed, because another process has this node's name. Check
    /// [`Node::name_taken`](crate::Node::name_taken) after the step.
    NameTaken {
        /// The other process.
        holder: Member,
        /// Where the other process listens.
        addr: Addr,
        /// The peer of the handshake.
        by: Member,
    },
}

impl SearchEvent {
    /// How long a hub searches for its cluster after it is opened, and after [`SearchEvent::Unfinished`].
    pub const PERIOD: Duration = Duration::from_secs(3);
    /// How long after the start of a dial a connection without an answer is [`SearchEvent::Silent`].
    pub const SILENCE: Duration = Duration::from_secs(2);
    /// The shortest delay that is [`SearchEvent::Stalled`]. This span equals the default of `pause_bound`.
    pub const STALL: Duration = Duration::from_secs(1);
}

/// How busy a node is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LoadSample {
    /// CPU use since the last sample, in thousandths of the capacity of all processors.
    pub cpu_permille: u32,
    /// The number of tasks that are waiting to run.
    pub run_queue: u32,
    /// The number of child instances on the node, across all hubs.
    pub children: u32,
    /// Memory in use by the process, in bytes.
    pub memory_bytes: u64,
}

/// An event on one of the node's links.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LinkEvent {
    /// An authenticated link to `member` is open. It silently replaces an older link to a node of the same name. If two
    /// nodes dial each other at once, the driver keeps the link opened by the node whose name sorts first.
    Up {
        /// The peer.
        member: Member,
        /// The address at which the peer listens.
        addr: Addr,
        /// The address that this node dialled, which may be an alias of `addr`; `None` if the peer dialled.
        dialled: Option<Addr>,
        /// The highest boot that the peer knows for *this* node's name, as reported in the handshake. A restarted node
        /// whose clock stepped back raises its own boot above this value.
        known: Option<Boot>,
    },
    /// The open link to `member` was lost. Frames in flight may be lost too.
    Down {
        /// The peer.
        member: Member,
    },
    /// A dial requested by [`crate::driver::Effect::Dial`] failed.
    Failed {
        /// The address.
        addr: Addr,
        /// The reason.
        reason: DialFailure,
        /// The node that answered, if known; always set for [`DialFailure::Duplicate`]. If the reason is
        /// [`DialFailure::Rejected`] and this is the dialling node's own name, another process is using that name, so
        /// the dialling node must not assume that it is alone.
        node: Option<NodeId>,
    },
    /// A lane of the link's send queue is full and drops messages. The core holds its mail back until the queue drains or
    /// the link closes, and then repeats the lost messages.
    Congested {
        /// The peer.
        member: Member,
    },
    /// The queue of the link to `member` has drained.
    Drained {
        /// The peer.
        member: Member,
    },
    /// Ends a dial in place of [`LinkEvent::Failed`]: the connection was accepted, and then closed or fell silent during
    /// the handshake.
    Unanswered {
        /// The dialled address.
        addr: Addr,
    },
}

/// Why a dial failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DialFailure {
    /// The host refused the connection: it is up, but the process is gone.
    Refused,
    /// The host did not answer in time, or cannot be reached.
    Unreachable,
    /// The handshake failed because the peer has a different cluster name, cookie (shared secret), certificate or
    /// protocol. If the address is one that this node was configured to join, the node does not found a new cluster.
    Rejected,
    /// The address is this node's own.
    Myself,
    /// A link to the member that answered was open already and was kept.
    Duplicate,
}

/// An event of a child's instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(not(feature = "internals"), non_exhaustive)] // As for `Input`.
pub enum ChildEvent {
    /// The instance has started. It now handles messages, or waits as a standby to take over from another instance.
    Started,
    /// The start failed, so there is no instance.
    StartFailed {
        /// The child's error message.
        reason: SmolStr,
    },
    /// The instance has exited, on its own or because it was stopped. Exactly one such event follows each `Started`.
    Exited {
        /// The reason.
        reason: ExitReason,
    },
    /// The instance's reply to a call from [`crate::driver::Effect::Deliver`].
    Replied {
        /// The call's key, copied from the effect.
        call: CallKey,
        /// The reply, or the reason why the instance could not reply.
        #[serde(deserialize_with = "bounded::any_or_error")]
        reply: Result<Bytes, SmolStr>,
    },
    /// The answer to [`crate::driver::Effect::Alter`]. The core ignores a spec that has another id or exceeds the
    /// limits.
    Altered {
        /// The spec for this instance only. The declared spec does not change.
        spec: Arc<ChildSpec>,
    },
    /// The answer to [`crate::driver::Effect::TakeState`], with a snapshot of the instance's state. The instance is now
    /// frozen: it handles no messages.
    State {
        /// The attempt number, copied from the effect.
        attempt: u32,
        /// The instance's state, at most [`crate::config::limits::STATE`] bytes. After an error the instance resumes,
        /// and the move is retried later.
        #[serde(deserialize_with = "bounded::any_or_error")]
        state: Result<Bytes, SmolStr>,
        /// The unhandled messages from its mailbox, oldest first. They are handled only if they are delivered again.
        queued: Vec<Queued>,
    },
    /// The answer to [`crate::driver::Effect::GiveState`].
    StateTaken {
        /// Whether the instance accepted the state.
        result: Result<(), SmolStr>,
    },
    /// The mailbox is full, or the child is overloaded: the call of an [`crate::driver::Effect::Deliver`] was dropped unhandled.
    Refused {
        /// The call's key, copied from the effect.
        call: CallKey,
    },
    /// The messages that an instance has left in its mailbox. Send this right before [`ChildEvent::Exited`]. They go to
    /// the child's next instance, or fail as not handled.
    Unhandled {
        /// The messages, oldest first.
        queued: Vec<Queued>,
    },
    /// The instance will handle no further message, and will exit by itself. If that exit stops the child for good, a
    /// get-or-start no longer finds the child. Send this before the instance's last reply.
    Ending {
        /// The reason with which it expects to exit.
        reason: ExitReason,
    },
    /// The answer to [`crate::driver::Effect::BeforeMove`]: the handlers have run, so the instance may move.
    MayMove,
    /// The instance has had no message for its kind's idle time, and its mailbox is empty. The node removes the child
    /// as a stop does, unless the child is busy, moves or has another active copy. Repeat this event while it is true.
    Idle,
    /// The answer to [`crate::driver::Effect::AwaitRoom`]. Measure the room right before this step.
    Room {
        /// How many messages the mailbox will take for certain; at least one.
        free: u32,
    },
    /// The data that travels with the instance's state. Send this right before [`ChildEvent::State`].
    Belongings {
        /// The attempt number of that event.
        attempt: u32,
        /// The data, which counts towards the state's limit.
        belongings: Box<Belongings>,
    },
    /// The answer to [`crate::driver::Effect::TakeState`] takes a while. A driver need not send this event. One that
    /// does must report room, and must take messages into the mailbox until it sends [`ChildEvent::State`].
    SnapshotPending {
        /// The attempt number, copied from the effect.
        attempt: u32,
        /// Whether the instance still finishes earlier work. The move then waits without a timeout. Repeat the event
        /// with `false` when the snapshot begins: the effect's `deadline` counts from then.
        is_busy: bool,
    },
    /// The answer to [`crate::driver::Effect::BeginServing`].
    ServingBegun {
        /// After an error the instance must go on handling nothing. The core then stops it, or asks for its state.
        result: Result<(), SmolStr>,
    },
    /// The instance handles a message that may change its state, and that it has not sent itself. Send this before the
    /// reply; [`Hub::change_round`](crate::Hub::change_round) says how seldom. Without this event, a copy that has
    /// taken over during a partition always loses to the older copy.
    Changed,
    /// The instance's background work has begun or ended. A move waits for a moment without such work, for less than
    /// 30 s, and in a leave for less than half of the timeout. The instance serves meanwhile.
    Working {
        /// Whether any work is under way now.
        has_work: bool,
    },
    /// The instance will not answer a call, because its caller has stopped waiting. It may have handled the call.
    Expired {
        /// The call's key, copied from the effect.
        call: CallKey,
    },
}

/// A message that an instance has not handled.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Queued {
    /// The key that identifies the call in its reply; `None` for a cast (a message that expects no reply).
    pub call: Option<CallKey>,
    /// The message.
    #[serde(deserialize_with = "bounded::any")]
    pub payload: Bytes,
    /// The trace of [`Effect::Trace`](super::Effect::Trace), if the message came with one.
    pub trace: Option<Trace>,
    /// When the caller gives up. The node keeps this for the calls in mailboxes, so a driver need not return it.
    #[serde(skip)]
    #[doc(hidden)]
    pub deadline: Option<Time>,
}

impl Queued {
    /// A message with these fields.
    #[must_use]
    pub fn new(call: Option<CallKey>, payload: Bytes, trace: Option<Trace>) -> Self {
        Self { call, payload, trace, deadline: None }
    }
}

/// How an instance ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ExitReason {
    /// The instance finished its work.
    Normal,
    /// The node stopped it.
    Shutdown,
    /// The instance failed or panicked. The text has the error.
    Error(SmolStr),
    /// It did not end within the stop time limit and was abandoned or killed.
    Killed,
}

/// Identifies a call by its caller and number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CallKey {
    /// The node where the caller is.
    pub caller: Member,
    /// The call's number on that node; never reused within an incarnation.
    pub number: u64,
}
