//! The actions that a node asks of its driver (the event loop that does the node's I/O). The driver carries them out in
//! order.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::{self, Vec};
use core::fmt;
use core::hash::Hash;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use xxhash_rust::xxh3::Xxh3;

use super::Packet;
use crate::api::status::LeaveAccount;
use crate::driver::{Belongings, CallKey, DropCause, Reply, Trace};
use crate::hook::{HookEvent, TopologyChange};
use crate::id::{Addr, ChildId, HubId, Member, NodeId, Pid, RequestId, Token};
use crate::saved::SavedState;
use crate::spec::{ChildSpec, Role};

/// An action for the driver.
///
/// A driver may ignore a variant that it does not know. A new effect that needs an answer is emitted only after an
/// input has asked for it, as [`Effect::Alter`] is.
#[derive(Clone, Debug, PartialEq, Hash)]
#[non_exhaustive]
pub enum Effect {
    /// Send a message on the link to `to`. Drop it if no link is open.
    Send {
        /// The recipient.
        to: Member,
        /// Which of the link's queues the message goes to.
        lane: Lane,
        /// The message.
        message: Packet,
    },
    /// Try once to open a link. Answered by [`crate::driver::LinkEvent::Up`], [`crate::driver::LinkEvent::Failed`] or
    /// [`crate::driver::LinkEvent::Unanswered`].
    Dial {
        /// The address.
        addr: Addr,
    },
    /// Close the link to `member`, if one is open. Answered by [`crate::driver::LinkEvent::Down`] if it was.
    Hangup {
        /// The peer.
        member: Member,
        /// The reason, for the logs of both ends.
        reason: SmolStr,
    },
    /// Run an instance. Answered by [`crate::driver::ChildEvent::Started`] or
    /// [`crate::driver::ChildEvent::StartFailed`].
    Start {
        /// Its hub.
        hub: HubId,
        /// Its spec.
        spec: Arc<ChildSpec>,
        /// Its identity. Later effects and events refer to it by `pid.sequence`.
        pid: Pid,
        /// Its fencing token, by which an external resource can reject earlier owners of the child.
        token: Token,
        /// Its role: active or passive.
        role: Role,
        /// If true, the instance starts but handles neither messages nor timers until [`Effect::Serve`]. It may receive
        /// a state before that ([`Effect::GiveState`]).
        standby: bool,
    },
    /// Freeze an instance and take a snapshot of its state. The instance finishes its current message, then handles
    /// nothing until [`Effect::Serve`]. Answered by [`crate::driver::ChildEvent::State`], which includes its mailbox.
    ///
    /// The instance stays frozen even if the snapshot fails, and [`Effect::Stop`] can still end it.
    /// [`Effect::BeginServing`] cancels a pending snapshot, and the core accepts a late answer. In a locked hub, a
    /// snapshot counts until the instance's exit is reported, even after `Effect::Stop`.
    TakeState {
        /// Its hub.
        hub: HubId,
        /// Its child.
        id: ChildId,
        /// The instance's `pid.sequence`.
        sequence: u64,
        /// The attempt number, which the driver echoes in its answer.
        attempt: u32,
        /// How long the core waits for the answer before it resumes the instance. A busy instance can get more time
        /// through [`crate::driver::ChildEvent::SnapshotPending`].
        deadline: Duration,
    },
    /// Pass another copy's state to an instance. A standby (the new instance in a move) receives its predecessor's
    /// state; a serving instance receives the state of a duplicate copy that it supersedes. Answered by
    /// [`crate::driver::ChildEvent::StateTaken`]. An instance receives one state at a time.
    GiveState {
        /// Its hub.
        hub: HubId,
        /// Its child.
        id: ChildId,
        /// The instance's `pid.sequence`.
        sequence: u64,
        /// The state from the other copy's [`crate::driver::ChildEvent::State`].
        state: Bytes,
        /// Whether the instance should adopt the state, or merge it into its own.
        why: StateUse,
        /// How long the core waits for the answer; then the state counts as refused.
        deadline: Duration,
    },
    /// Let an instance handle messages, after it has answered [`Effect::BeginServing`] with a success.
    Serve {
        /// Its hub.
        hub: HubId,
        /// Its child.
        id: ChildId,
        /// The instance's `pid.sequence`.
        sequence: u64,
        /// Its fencing token, which may have changed.
        token: Token,
    },
    /// Run the user's alter handlers, which may modify the spec of a new instance before it starts. Emitted only while
    /// such handlers exist ([`crate::driver::Input::Altering`]). Answered by [`crate::driver::ChildEvent::Altered`].
    /// After a timeout the instance starts with the unmodified spec, and a late answer is ignored.
    Alter {
        /// Its hub.
        hub: HubId,
        /// The future instance. The answer refers to it by `pid.sequence`.
        pid: Pid,
        /// The spec as it was declared.
        spec: Arc<ChildSpec>,
    },
    /// Stop an instance, even one that is still starting. Answer within `deadline` with
    /// [`crate::driver::ChildEvent::Exited`], or with `StartFailed` if it never came up. Abandon an instance that
    /// misses the deadline and report it as `Killed`.
    ///
    /// A further `Stop` for the same instance only shortens its deadline. A leave needs that to get past a successor that
    /// hangs.
    Stop {
        /// Its hub.
        hub: HubId,
        /// Its child.
        id: ChildId,
        /// The instance's `pid.sequence`.
        sequence: u64,
        /// The reason, which is passed to the child and logged.
        why: StopReason,
        /// How long the instance may take to stop.
        deadline: Duration,
    },
    /// Notify an instance of its role (active or passive), either at its start or when the role changes.
    SetRole {
        /// Its hub.
        hub: HubId,
        /// Its child.
        id: ChildId,
        /// The instance's `pid.sequence`.
        sequence: u64,
        /// Its role.
        role: Role,
        /// Its fencing token. An instance that is promoted from passive to active gets a new token.
        token: Token,
    },
    /// Hand a message to a running instance. When `call` is given, answered by [`crate::driver::ChildEvent::Replied`].
    Deliver {
        /// Its hub.
        hub: HubId,
        /// Its child.
        id: ChildId,
        /// The instance's `pid.sequence`.
        sequence: u64,
        /// The key that identifies the call in the reply; `None` for a cast (a message that expects no reply).
        call: Option<CallKey>,
        /// The message.
        payload: Bytes,
    },
    /// Answer a caller on this node.
    Reply {
        /// The request's id.
        id: RequestId,
        /// The answer.
        reply: Reply,
    },
    /// Report an event to the user's hooks.
    Hook {
        /// The hub.
        hub: HubId,
        /// The event.
        event: HookEvent,
    },
    /// The result of `hub(hub).lookup(id)` may have changed: update any mirror of the registry.
    RegistryChanged {
        /// The hub.
        hub: HubId,
        /// The child.
        id: ChildId,
    },
    /// This node has left the hub. Abandon its remaining instances without reporting them.
    HubClosed {
        /// The hub.
        hub: HubId,
    },
    /// Measure this node's load. Answered by [`crate::driver::Input::Load`]. Without an answer the load balancer
    /// assumes half load.
    SampleLoad {
        /// The requesting hub.
        hub: HubId,
    },
    /// The node's `members()` have changed, or a hub's view (its list of members) or `steering()` has. A driver that
    /// mirrors the registry must stop returning the instances of members that have left the view.
    ViewChanged {
        /// The hub whose view changed; `None` for the node's own list of members.
        hub: Option<HubId>,
    },
    /// Replace a hub's stored state now, atomically. Emitted only after [`crate::driver::Input::Disk`]. Answered by
    /// [`crate::driver::Input::Persisted`] once the write succeeds; the driver retries a failed write. The driver may
    /// skip a state once it has a newer one. It must finish the last write before it exits, even if the hub has closed.
    Persist {
        /// Counts the hub's writes in this process, from 1.
        number: u64,
        /// The state to store, which includes the name of its hub.
        state: Box<SavedState>,
    },
    /// The next effect is an [`Effect::Deliver`] whose message was sent as part of this trace. The trace is a separate
    /// effect so that a driver that ignores it still delivers the message.
    Trace(Trace),
    /// Another member has sent an [`Input::Datagram`](crate::driver::Input::Datagram). Needs no answer.
    Datagram {
        /// The hub.
        hub: HubId,
        /// The sender.
        from: NodeId,
        /// The bytes.
        payload: Bytes,
    },
    /// Run the user's handlers before these instances move away. Emitted only after
    /// [`Input::HandlerLimits`](crate::driver::Input::HandlerLimits). The instances keep serving until
    /// [`ChildEvent::MayMove`](crate::driver::ChildEvent::MayMove) answers for each, or until the timeout.
    BeforeMove {
        /// Their hub.
        hub: HubId,
        /// Whether a member joined or left; `None` if the move has another cause.
        cause: Option<TopologyChange>,
        /// The new owner.
        node: NodeId,
        /// Each child, with its instance's `pid.sequence`.
        instances: Vec<(ChildId, u64)>,
    },
    /// Messages wait in the node for an instance's mailbox. Answer with
    /// [`ChildEvent::Room`](crate::driver::ChildEvent::Room) once the mailbox has room. Replaces an earlier such effect.
    /// Emitted only under [`HubOptions::reports_room`](crate::config::HubOptions::reports_room).
    AwaitRoom {
        /// Its hub.
        hub: HubId,
        /// The instance's `pid.sequence`.
        sequence: u64,
        /// Whether these messages may fill only half of the mailbox, which leaves room for messages that cannot wait.
        is_half: bool,
    },
    /// The next effect is an [`Effect::GiveState`] whose state has travelled with this data.
    Belongings(Box<Belongings>),
    /// Messages were dropped, and their senders do not know. [`Hub::dropped`](crate::Hub::dropped) has the totals.
    /// Needs no answer.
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
    /// Another member has left the hub with a loss. Needs no answer.
    PeerLoss {
        /// The hub.
        hub: HubId,
        /// The member.
        node: NodeId,
        /// The losses of its leave.
        account: LeaveAccount,
    },
    /// The deadline of a leave has passed. Kill the hub's instances, return their mailboxes, report their unfinished
    /// work, and then answer with `Input::Abandoned`. Emitted only under `Accounting::answers_abandon`.
    #[doc(hidden)]
    Abandon { hub: HubId },
    /// Let a standby or a frozen instance prepare to serve, for example by claiming a row of a database. The instance
    /// handles neither messages nor timers until [`Effect::Serve`], which follows a success. Cancels a pending snapshot;
    /// the core keeps one that arrives ahead of the answer, in case the instance fails.
    ///
    /// Answered by [`ChildEvent::ServingBegun`](crate::driver::ChildEvent::ServingBegun), or by the instance's exit,
    /// without a deadline. The move does not end without that answer.
    BeginServing {
        /// Its hub.
        hub: HubId,
        /// Its child.
        id: ChildId,
        /// The instance's `pid.sequence`.
        sequence: u64,
        /// The fencing token with which it will serve.
        token: Token,
    },
}

/// Which queue of a link a message goes to. A [`SendQueue`](crate::links::SendQueue) lets each lane overtake the later
/// ones. A driver may also keep all lanes but the first in one order, but then a backlog of mail delays every move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Probes, keep-alives and leases. These are small and wait behind nothing.
    Probe,
    /// The hub's own messages: the registry's changes, the marks of views, and the orders and answers of moves.
    Hub,
    /// The states of moving children.
    State,
    /// Users' calls, casts, replies and events, and the messages that must follow them.
    Mail,
}

/// Why an instance is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum StopReason {
    /// A user stopped the child, or the child has finished and its restart rule (`Temporary` or `Transient`) does not
    /// restart it.
    Stopped,
    /// The child belongs to another node now.
    Moved,
    /// Another copy of the child replaces it.
    Superseded,
    /// Its start was rolled back.
    RolledBack,
    /// The hub has lost its quorum.
    Locked,
    /// The node is leaving, and no other node can take the child.
    Leaving,
    /// The instance was started to replace another copy in a move, but that copy keeps serving.
    NotNeeded,
}

/// The effects of one step, in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Effects(Vec<Effect>);

impl Effects {
    /// An empty list.
    #[must_use]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Appends an effect.
    pub fn push(&mut self, effect: Effect) {
        self.0.push(effect);
    }

    /// Iterates mutably over the effects from index `begin` on.
    pub(crate) fn iter_mut_from(&mut self, begin: usize) -> impl Iterator<Item = &mut Effect> {
        self.0.iter_mut().skip(begin)
    }

    /// Inserts an effect at index `at`, or at the end if `at` is out of range.
    pub(crate) fn insert(&mut self, at: usize, effect: Effect) {
        self.0.insert(at.min(self.0.len()), effect);
    }

    /// Removes the effects in order and keeps the allocation.
    pub fn drain(&mut self) -> vec::Drain<'_, Effect> {
        self.0.drain(..)
    }

    /// Iterates in order.
    pub fn iter(&self) -> core::slice::Iter<'_, Effect> {
        self.0.iter()
    }

    /// Whether there are no effects.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of effects.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl<'a> IntoIterator for &'a Effects {
    type Item = &'a Effect;
    type IntoIter = core::slice::Iter<'a, Effect>;
    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl IntoIterator for Effects {
    type Item = Effect;
    type IntoIter = vec::IntoIter<Effect>;
    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// A rolling hash over effects, for comparing two runs.
#[derive(Clone, Default)]
pub struct Fingerprint(Xxh3);

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint({:016x})", self.value())
    }
}

impl Fingerprint {
    /// Adds the effects of one step.
    pub fn add(&mut self, effects: &Effects) {
        effects.0.hash(&mut self.0);
    }

    /// The hash so far.
    #[must_use]
    pub fn value(&self) -> u64 {
        self.0.digest()
    }
}

/// How an instance is to use the state of another copy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StateUse {
    /// The instance replaces the other copy, and continues from that copy's state.
    Handover,
    /// When a partition healed, the instance was kept and the other copy had to end. The instance may merge that copy's
    /// state into its own.
    Merge {
        /// The fencing token of the copy that had to end. A state is merged at most once per token.
        token: Token,
    },
}
