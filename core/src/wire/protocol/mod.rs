//! All messages between nodes. No type here is recursive, and every list is bounded while it is decoded.
//!
//! These types are private, so that they can be extended: drivers (the code that does the I/O) see only a
//! [`Packet`](crate::driver::Packet). `docs/internals/wire.md` explains how to change a message.

#![cfg_attr(not(feature = "internals"), allow(unreachable_pub, reason = "the feature `internals` exports these types"))]

mod attached;
mod batch;
mod call;
mod entries;
mod grant;
mod handover;
mod heal;
mod history;
mod lane;
mod mail;
mod member;
mod quorum;
mod refusals;
mod seen;
mod start;
mod terms;
mod weight;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::status::LeaveAccount;
use crate::driver::LoadSample;
use crate::id::{Boot, ChildId, HubId, Member, NodeId};
use crate::monitor::EndReason;
use crate::request::CallError;
use crate::spec::ChildSpec;
use crate::wire::bounded;

pub use crate::api::status::Attributes;
pub use attached::{VersionedKey, VersionedMetadata, WireAttached, WireMetadata};
pub use batch::{Batch, Prompt, Snapshot, WireAck};
pub use call::{CallInquiry, CallReport, CallTerms, Callee, Form, Wait, WireCall, WireTrace};
pub use entries::{
    Assignment, Pause, RowState, WireAssign, WireDot, WireEntry, WireFailure, WireGone, WireRow, WireStop, WireSuspect,
};
pub use grant::{Act, Stamp, WireGrant};
pub use handover::{HandoverStep, WireOffer};
pub use heal::{HealRank, WireAbsence, WirePast};
pub use history::WireHistory;
pub use mail::{MailRequest, WireCast};
pub use member::Phase;
pub use quorum::{Known, Mark, Standing, WireLoss, WireMemory};
pub use refusals::{Keeping, KnownKinds, Refusal, Refusals};
pub use seen::{WireContext, WireLife, WireSeen};
pub(crate) use start::Decision;
pub use terms::WireTerms;

/// A message from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// An empty message that keeps the link from being idle.
    Keepalive,
    /// A datagram of the membership protocol.
    Swim(#[serde(deserialize_with = "bounded::bytes")] Bytes),
    /// Reports that the sender's link to `member` closed, and that the member's machine refuses new connections.
    Refused {
        /// The member whose machine refuses connections.
        member: Member,
    },
    /// A message for one of the receiver's hubs.
    Hub {
        /// The destination hub.
        hub: HubId,
        /// The message.
        body: HubMessage,
    },
    /// Asks the receiver to forward a message, because the sender has no link to `to`.
    Relay {
        /// The final recipient.
        to: Member,
        /// The destination hub on the recipient.
        hub: HubId,
        /// The message.
        body: HubMessage,
    },
    /// A message forwarded for a member that has no link to the receiver.
    Relayed {
        /// The original sender.
        origin: Member,
        /// The destination hub.
        hub: HubId,
        /// The message.
        body: HubMessage,
    },
    /// Reports that a `Relay` failed, because the relaying node has no link to the recipient either.
    RelayFailed {
        /// The recipient that could not be reached.
        to: Member,
    },
    /// Asks the receiver to send one keep-alive now, and no unsolicited ones on this link.
    Ping,
    /// A piece of a large encoded message. Other messages travel between the pieces.
    Part {
        /// Whether the message takes the lane of states. That lane and the mail may each have one message in pieces.
        is_state: bool,
        /// Where the piece begins in the message.
        offset: u32,
        /// The piece.
        #[serde(deserialize_with = "bounded::bytes")]
        bytes: Bytes,
        /// Whether this is the last piece of the message.
        is_last: bool,
    },
}

impl Message {
    /// Whether this message carries a message between hubs, or a piece of one.
    pub(crate) fn is_for_hubs(&self) -> bool {
        matches!(self, Message::Hub { .. } | Message::Relay { .. } | Message::Relayed { .. } | Message::Part { .. })
    }

    /// Whether the sender then waits for a sign of life. All messages of hubs do, except the short answers.
    pub(crate) fn expects_frame(&self) -> bool {
        let is_answer =
            matches!(self, Message::Hub { body: HubMessage::BatchAck { .. } | HubMessage::Same { .. }, .. });
        self.is_for_hubs() && !is_answer
    }

    /// Whether a receiver may handle this message ahead of its backlog, so that a busy node neither looks dead nor
    /// loses its lease. An announcement that a member leaves is not urgent: any of its messages that it overtook would
    /// be dropped.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        match self {
            Message::Keepalive | Message::Ping | Message::Refused { .. } => true,
            Message::Swim(bytes) => !crate::membership::swim::is_goodbye(bytes),
            Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. } => {
                // The list of leavers must not overtake the hello that admits its sender.
                body.is_about_quorum() && !matches!(body, HubMessage::Leavers { .. })
            }
            _ => false,
        }
    }
}

/// A message between two members of a hub.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HubMessage {
    /// Opens or resumes the streams of changes between two members.
    Hello(Box<Hello>),
    /// One message of the sender's numbered stream of changes.
    Batch {
        /// Identifies the sender's stream to the receiver. A new epoch starts the stream from scratch.
        epoch: u32,
        /// The batch's position in the stream, from 0, without gaps.
        number: u64,
        /// The changes.
        #[serde(deserialize_with = "bounded::shared")]
        batch: Arc<Batch>,
    },
    /// Acknowledges that all batches of a stream up to and including `number` were applied.
    BatchAck {
        /// The epoch of the acknowledged stream.
        epoch: u32,
        /// The number of the last applied batch.
        number: u64,
        /// The epoch and next batch number of the sender's own stream to the receiver, or zeros if there is none. The
        /// acknowledgement counts only once the receiver has applied that stream up to this position.
        told: (u32, u64),
    },
    /// Asks for a new stream with an epoch above `epoch`, because the sender cannot follow the current one.
    Resync {
        /// The highest epoch of the receiver's stream that the sender has seen.
        epoch: u32,
    },
    /// Starts an anti-entropy round by asking for a summary of the declared children. The receiver answers with
    /// [`HubMessage::Same`] if its own digest equals `root`, and otherwise with [`HubMessage::Digests`].
    Pull {
        /// The requester's round number.
        round: u32,
        /// A digest of all declared children that the requester knows.
        root: u64,
        /// A digest of the incarnations of all node names that the requester knows.
        lives: u64,
    },
    /// Answers a `Pull`: both members know the same declared children.
    Same {
        /// The requester's round number.
        round: u32,
        /// The starts that the responder has seen.
        context: WireContext,
    },
    /// Answers a `Pull` with a summary of the responder's declared children.
    Digests {
        /// The requester's round number.
        round: u32,
        /// The starts that the responder has seen so far.
        context: WireContext,
        /// One digest for each bucket of child hashes.
        #[serde(with = "bounded::list")]
        buckets: Vec<u64>,
    },
    /// Asks for the declared children in a hash range, with full specs for the starts that the requester has not seen.
    PullRange {
        /// The requester's round number.
        round: u32,
        /// The first hash of the range.
        from: u64,
        /// The last hash of the range.
        to: u64,
        /// The starts that the requester has seen.
        context: WireContext,
    },
    /// Answers a `PullRange` with all declared children from `from` to `to`. The range may end earlier than requested.
    Listing {
        /// The requester's round number.
        round: u32,
        /// The first hash of the range.
        from: u64,
        /// The last hash that this listing covers.
        to: u64,
        /// The starts that the responder has seen so far.
        context: WireContext,
        /// The members that issued the starts in `dots` and `entries`, which refer to them by index.
        #[serde(with = "bounded::list")]
        origins: Vec<Member>,
        /// The starts that the requester has already seen, by id only.
        #[serde(with = "bounded::list")]
        dots: Vec<WireDot>,
        /// The starts that the requester has not seen, with their specs.
        #[serde(with = "bounded::list")]
        entries: Vec<WireEntry>,
        /// The pins and the changed metadata of the starts in `dots` and `entries`.
        assigns: WireAttached,
    },
    /// A call or a cast.
    Call(WireCall),
    /// The answer to a [`HubMessage::Call`].
    CallReply {
        /// The caller's number for the call.
        number: u64,
        /// The answer.
        #[serde(deserialize_with = "bounded::reply")]
        reply: Result<Bytes, CallError>,
    },
    /// One batch of `origin`'s stream, forwarded by gossip.
    Rumor {
        /// The member that made the changes. The only instances that the batch reports are that member's own.
        origin: Member,
        /// The hash of the view that `told` refers to.
        view: u64,
        /// One bit for each member of that view, in order of name: whether this batch was already sent to it.
        #[serde(deserialize_with = "bounded::bytes")]
        told: Bytes,
        /// The changes, with their position in the origin's change log.
        batch: Arc<Batch>,
    },
    /// Asks for a lease. Sent to every member of the view, in numbered rounds.
    LeaseAsk {
        /// The requester's round number, which increases with each round.
        round: u64,
        /// The ballot ([`Mark::ballot`], a part of each fencing token) that the requester is about to use in the tokens
        /// that it issues. The receiver records it.
        ballot: u64,
        /// The requester's quorum state.
        known: Known,
    },
    /// The answer to a [`HubMessage::LeaseAsk`].
    LeaseGrant {
        /// The round number of the request.
        round: u64,
        /// Whether the responder grants the lease.
        granted: bool,
        /// The epoch of the responder's current view, or zero if it has not yet announced that view with a [`Mark`].
        mark: u64,
        /// Whether the responder counts towards a quorum.
        standing: Standing,
        /// The responder's quorum state.
        known: Known,
    },
    /// Releases everything that the receiver granted to the sender in all rounds up to `round`: leases, and any promise
    /// to admit the sender as a new member.
    LeaseRelease {
        /// The sender's last round.
        round: u64,
    },
    /// The sender's updated record of the cluster's size, names and losses, sent when new names have become members.
    Memory(WireMemory),
    /// How busy the sender is.
    Load(LoadSample),
    /// The sender has left the hub for the rest of this incarnation.
    Bye,
    /// A step in the move of a child's state from one instance to another.
    Handover {
        /// The child.
        id: ChildId,
        /// The sequence number of the source instance, on its node.
        source: u64,
        /// The sequence number of the target instance, on its node.
        to: u64,
        /// The attempt number, which distinguishes this attempt's messages from those of earlier ones.
        attempt: u32,
        /// The step of the transfer.
        step: HandoverStep,
    },
    /// Reports that an operator has reset the cluster's size at the sender. A restarted receiver may then count towards
    /// the quorum again without first recovering its lost state from a quorum of members. It is not sent to later
    /// incarnations of the receiver, since it must not apply to them.
    Reset(WireMemory),
    /// Asks the receiver to declare a child, unless it is already declared. All get-or-starts of one child go to the
    /// same member, called its starter. The starter's decision comes back in a [`HubMessage::CallReply`].
    StartOnce {
        /// The sender's number for this request, from the same sequence as its calls.
        number: u64,
        /// The spec of the child to declare.
        spec: Arc<ChildSpec>,
        /// How long the sender waits for the decision.
        timeout: Duration,
    },
    /// Asks for the outcome of calls that have no answer. A leaver's goodbye is one too.
    CallInquiry(CallInquiry),
    /// The answer to a [`HubMessage::CallInquiry`].
    CallReport(CallReport),
    /// Announces instances on the sender that will handle no more messages, and whose exit ends their child for good.
    Finishing {
        /// The instances.
        #[serde(with = "bounded::list")]
        instances: Vec<WireGone>,
    },
    /// Announces whether the sender wishes to leave. Members take turns to leave, so that a quorum stays.
    Departure {
        /// The sender's place in the queue to leave, lowest first. 0 if it is already leaving; `None` if it stays.
        ticket: Option<u64>,
        /// The highest ticket that the sender has seen. Its next one will be higher.
        clock: u64,
        /// Whether the sender wants a `Departure` in return.
        answer: bool,
    },
    /// Asks to remove a node's name from the quorum, because an operator has run `forget` for that node at the sender.
    /// Repeated in each lease round until the name is removed.
    Retire {
        /// The epoch of the sender's quorum state (`Known::epoch`).
        epoch: u32,
        /// The name to remove.
        node: NodeId,
    },
    /// Asks which children were started elsewhere while the sender's hub was locked (had no quorum) and kept their
    /// states. Answered by [`HubMessage::History`] once all members have announced the view to the receiver.
    HistoryAsk {
        /// The hash and the epoch of the sender's view, which all members have installed.
        view: (u64, u64),
        /// The ballot (see `Mark::ballot`) of the last view that was confirmed at the sender before its hub locked.
        since: u64,
    },
    /// The answer to a [`HubMessage::HistoryAsk`].
    History {
        /// The view of the request.
        view: (u64, u64),
        /// The responder's report.
        history: WireHistory,
    },
    /// Opaque data for a layer built on top of the receiver's hub, such as subscriptions.
    Datagram {
        /// The bytes.
        #[serde(with = "bounded::payload")]
        payload: Bytes,
    },
    /// Asks a joining node that has crashed repeatedly to stay out of the view for a while.
    BackOff {
        /// How long.
        span: Duration,
    },
    /// Names the nodes that have left in order but still count in the quorum's size.
    Leavers {
        /// The incarnations that have left.
        #[serde(with = "bounded::list")]
        members: Vec<Member>,
        /// The epoch of the sender's quorum state (`Known::epoch`).
        epoch: u32,
        /// The size to which the cluster has yet to shrink, if any.
        size: Option<u32>,
    },
    /// Asks for a [`HubMessage::Ended`] when these instances of the receiver have ended.
    Watch {
        /// The boot in their pids.
        boot: Boot,
        /// Their sequence numbers.
        #[serde(with = "bounded::list")]
        sequences: Vec<u64>,
    },
    /// Reports why instances of the sender have ended.
    Ended {
        /// The boot in their pids.
        boot: Boot,
        /// Their sequence numbers and reasons.
        #[serde(with = "bounded::list")]
        ends: Vec<(u64, EndReason)>,
    },
    /// Announces that the sender keeps casts for a child that moves to the receiver. Newer messages must wait for them.
    MailKept {
        /// The child.
        id: ChildId,
    },
    /// A request about a child's casts.
    Mail {
        /// The sender's number for this request, from the same sequence as its calls.
        number: u64,
        /// The child.
        id: ChildId,
        /// The request.
        request: MailRequest,
    },
    /// The losses of the sender's leave. Sent just before the sender goes, if there are any.
    LeaveAccount(LeaveAccount),
    /// The sender leaves, and waits no longer for successors that serve: the homes are to find keepers for its states.
    /// Repeated until the sender has no state left.
    Depositing,
    /// The children that were starting on nodes when those were lost, and that have not served since.
    Suspects(#[serde(with = "bounded::list")] Vec<WireSuspect>),
}

impl HubMessage {
    /// `None` unless this message is a call or a cast.
    #[must_use]
    pub fn as_call(&self) -> Option<&WireCall> {
        match self {
            Self::Call(call) => Some(call),
            _ => None,
        }
    }

    /// Whether the message is about the quorum, and so applies only if both nodes use the same partition strategy.
    pub(crate) fn is_about_quorum(&self) -> bool {
        matches!(
            self,
            Self::LeaseAsk { .. } | Self::LeaseGrant { .. } | Self::Memory(_) | Self::Reset(_) | Self::Leavers { .. }
        )
    }

    /// Whether this message announces that its sender is leaving, or has left.
    pub(crate) fn is_farewell(&self) -> bool {
        match self {
            HubMessage::Bye => true,
            HubMessage::Hello(hello) => hello.phase == Phase::Leaving,
            HubMessage::Batch { batch, .. } => batch.phase == Some(Phase::Leaving),
            _ => false,
        }
    }
}

/// A member's first message about a hub.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Hello {
    /// A digest of the sender's hub configuration.
    pub config: u64,
    /// The sender's settings and highest protocol version.
    pub terms: WireTerms,
    /// The sender's phase.
    pub phase: Phase,
    /// The boot in the sender's pids and in the ids of its starts. Its current boot can be higher: a running node
    /// raises its boot, for example on learning that an earlier process of its name had a higher one.
    pub minted: Boot,
    /// The sender's position in the receiver's stream: the epoch, and the next batch number that it expects.
    pub position: Option<(u32, u64)>,
    /// The epoch and next batch number of the sender's own stream to the receiver, or zeros if there is no such stream.
    pub told: (u32, u64),
    /// Whether the sender wants a hello in return.
    pub answer: bool,
    /// The sender's attributes.
    pub attributes: Attributes,
    /// The sender's record of the cluster's size, names and losses.
    pub memory: WireMemory,
    /// The newest incarnation of the receiver's name that the sender knows. Set only if the sender ignores the
    /// receiver, because a newer incarnation has replaced it or an operator has declared it gone for good.
    pub known: Option<WireLife>,
}
