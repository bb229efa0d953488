//! All messages between nodes. No type here is recursive, and every list is bounded while it is decoded.
//!
//! These types are private, so that they can grow: drivers see a [`Packet`](crate::driver::Packet). `docs/wire.md` explains
//! how to change one.

#![cfg_attr(not(feature = "internals"), allow(unreachable_pub, reason = "the feature `internals` exports these types"))]

mod batch;
mod grant;
mod quorum;
mod seen;
mod start;
mod terms;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::driver::LoadSample;
use crate::id::{Boot, ChildId, HubId, Member, NodeId, Token};
use crate::request::CallError;
use crate::spec::{ChildSpec, Labels, Role};
use crate::wire::bounded;

pub use batch::{Batch, Snapshot};
pub use grant::{Act, Stamp, WireGrant};
pub use quorum::{Known, Mark, Standing, WireLoss, WireMemory};
pub use seen::{WireContext, WireLife, WireSeen};
pub(crate) use start::Decision;
pub use terms::WireTerms;

/// A message from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Nothing, so that the link is not idle.
    Keepalive,
    /// A datagram of the membership protocol.
    Swim(#[serde(deserialize_with = "bounded::bytes")] Bytes),
    /// "My link to this member closed and its host refuses a new one."
    Refused {
        /// Who refuses.
        member: Member,
    },
    /// For a hub of the receiver.
    Hub {
        /// Which hub.
        hub: HubId,
        /// The message.
        body: HubMessage,
    },
    /// Please pass this on: the sender has no link to `to`.
    Relay {
        /// For whom it is.
        to: Member,
        /// For which hub there.
        hub: HubId,
        /// The message.
        body: HubMessage,
    },
    /// Passed on for a member that has no link to the receiver.
    Relayed {
        /// The original sender.
        origin: Member,
        /// For which hub.
        hub: HubId,
        /// The message.
        body: HubMessage,
    },
    /// "I have no link to that member either."
    RelayFailed {
        /// Whom it was for.
        to: Member,
    },
}

impl Message {
    /// Whether a receiver may handle it ahead of its backlog, so that a busy node does not look dead. A goodbye keeps
    /// its place, since all messages after it are dropped.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        match self {
            Message::Keepalive | Message::Refused { .. } => true,
            Message::Swim(bytes) => !crate::swim::is_goodbye(bytes),
            _ => false,
        }
    }
}

/// A member's attributes, which all members use for placement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Attributes {
    /// How often they have changed in this incarnation; of two the one with the higher number holds.
    pub version: u64,
    /// Its share relative to the others': 1 is normal, 0 owns nothing by consistent hashing.
    pub weight: u32,
    /// What children can ask for.
    pub labels: Labels,
    /// Whether it is to be given nothing new.
    pub cordoned: bool,
    /// How often it has locked in this incarnation. Each lock so forces a new view.
    pub term: u32,
    /// Whether it gives its children away and is to be given none.
    pub draining: bool,
    /// One more than the highest that it knew when it became ready, or 0 before. Lower is more senior; no clock is
    /// involved.
    pub seniority: u64,
}

impl Default for Attributes {
    fn default() -> Self {
        Self { version: 0, weight: 1, labels: Labels::new(), cordoned: false, term: 0, draining: false, seniority: 0 }
    }
}

/// A member's phase in a hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// It has yet to learn what is declared; it owns nothing.
    Joining,
    /// It takes part.
    Ready,
    /// It hands its children over; it owns nothing.
    Leaving,
}

/// A message between two members of a hub.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HubMessage {
    /// Opens or resumes the streams between two members.
    Hello(Hello),
    /// One message of the sender's numbered stream of changes.
    Batch {
        /// Which stream of the sender's to the receiver: a new one begins from nothing.
        epoch: u32,
        /// Its place in the stream, from 0, without gaps.
        number: u64,
        /// The changes.
        batch: Arc<Batch>,
    },
    /// All of the stream up to and including `number` was applied.
    BatchAck {
        /// Which stream.
        epoch: u32,
        /// How far.
        number: u64,
        /// The epoch and next batch number of the sender's own stream to the receiver, or zeros without one. The
        /// acknowledgement counts once the receiver has applied that stream so far.
        told: (u32, u64),
    },
    /// "I cannot follow your stream: begin a new one, above `epoch`."
    Resync {
        /// The newest stream of the receiver's that the sender has seen.
        epoch: u32,
    },
    /// "What is declared, in brief?" The receiver answers with [`HubMessage::Digests`], or with
    /// [`HubMessage::Same`] when `root` is its own.
    Pull {
        /// The asker's round.
        round: u32,
        /// The digest over all that the asker has declared.
        root: u64,
        /// A digest of the incarnations of all names that the asker knows of.
        lives: u64,
    },
    /// "The same as you have." With what the answerer has seen.
    Same {
        /// The asker's round.
        round: u32,
        /// The answerer's causal context.
        context: WireContext,
    },
    /// What is declared, in brief.
    Digests {
        /// The asker's round.
        round: u32,
        /// The answerer's causal context at this moment.
        context: WireContext,
        /// One digest a bucket.
        #[serde(with = "bounded::list")]
        buckets: Vec<u64>,
    },
    /// "What is declared there, in full, as far as I have not seen it?"
    PullRange {
        /// The asker's round.
        round: u32,
        /// The first hash of the range.
        from: u64,
        /// The last hash of the range.
        to: u64,
        /// The asker's causal context.
        context: WireContext,
    },
    /// All that is declared from `from` to `to`, which may lie before the end that was asked for.
    Listing {
        /// The asker's round.
        round: u32,
        /// The first hash of the range.
        from: u64,
        /// The last hash of the range that this listing is complete for.
        to: u64,
        /// The answerer's causal context at this moment.
        context: WireContext,
        /// The members that `dots` and `entries` refer to.
        #[serde(with = "bounded::list")]
        origins: Vec<Member>,
        /// What the asker has seen already.
        #[serde(with = "bounded::list")]
        dots: Vec<WireDot>,
        /// What it has not.
        #[serde(with = "bounded::list")]
        entries: Vec<WireEntry>,
        /// The assignments of both.
        #[serde(with = "bounded::list")]
        assigns: Vec<WireAssign>,
    },
    /// A message to a child there.
    Call {
        /// The caller's number for it; never used twice.
        number: u64,
        /// The child.
        id: ChildId,
        /// The instance's sequence there.
        sequence: u64,
        /// Whether an answer is wanted.
        reply: bool,
        /// The message.
        #[serde(with = "bounded::payload")]
        payload: Bytes,
    },
    /// The answer to a [`HubMessage::Call`].
    CallReply {
        /// The caller's number.
        number: u64,
        /// The answer.
        #[serde(deserialize_with = "bounded::reply")]
        reply: Result<Bytes, CallError>,
    },
    /// One batch of `origin`'s stream, forwarded by gossip.
    Rumor {
        /// Whose changes. Only its own rows are in them.
        origin: Member,
        /// The hash of the view that `told` refers to.
        view: u64,
        /// One bit for each member of that view, by name: whether the rumor was sent to it.
        #[serde(deserialize_with = "bounded::bytes")]
        told: Bytes,
        /// The changes, with their place among the origin's.
        batch: Arc<Batch>,
    },
    /// Asks for a lease. Sent to every member of the view, in numbered rounds.
    LeaseAsk {
        /// The asker's number for the round, in ascending order.
        round: u64,
        /// The ballot whose tokens the asker is about to hand out, to be recorded.
        ballot: u64,
        /// What the asker knows.
        known: Known,
    },
    /// The answer to a [`HubMessage::LeaseAsk`].
    LeaseGrant {
        /// The asker's number.
        round: u64,
        /// Whether it may, as far as the answerer is concerned.
        granted: bool,
        /// The epoch of the view that the answerer is at and has marked; zero if it has not.
        mark: u64,
        /// Whether the answerer counts towards a quorum.
        standing: Standing,
        /// What the answerer knows.
        known: Known,
    },
    /// Releases the leases and promised places of all rounds up to `round`.
    LeaseRelease {
        /// The sender's last round.
        round: u64,
    },
    /// What the sender remembers has changed: names became members.
    Memory(WireMemory),
    /// How busy the sender is.
    Load(LoadSample),
    /// The sender has left the hub for the rest of this incarnation.
    Bye,
    /// A step in the move of a child's state from one instance to another.
    Handover {
        /// The child.
        id: ChildId,
        /// The sequence of the instance whose state it is, at its node.
        source: u64,
        /// The sequence of the instance that it is for, at its node.
        to: u64,
        /// The number of the attempt, which tells its messages from those of earlier ones.
        attempt: u32,
        /// Which step.
        step: HandoverStep,
    },
    /// An operator has reset the cluster's size at the sender: receivers may recover without reading from a quorum. It
    /// is sent once, so that it does not apply to later incarnations.
    Reset(WireMemory),
    /// Asks the child's starter to declare it, unless it is declared. A [`HubMessage::CallReply`] brings the decision.
    StartOnce {
        /// The sender's number for it, from the same sequence as its calls.
        number: u64,
        /// The child.
        spec: Arc<ChildSpec>,
        /// How long the sender waits.
        timeout: Duration,
    },
}

impl HubMessage {
    /// Whether it means something only under its sender's partition strategy.
    pub(crate) fn is_about_quorum(&self) -> bool {
        matches!(self, Self::LeaseAsk { .. } | Self::LeaseGrant { .. } | Self::Memory(_) | Self::Reset(_))
    }

    /// Whether it announces that its sender leaves, or has left.
    pub(crate) fn is_farewell(&self) -> bool {
        match self {
            HubMessage::Bye => true,
            HubMessage::Hello(hello) => hello.phase == Phase::Leaving,
            HubMessage::Batch { batch, .. } => batch.phase == Some(Phase::Leaving),
            _ => false,
        }
    }
}

/// A step in the move of a child's state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HandoverStep {
    /// "I have its state for your instance." Answered by `Ack`, or by `Taken` where all of it has come before.
    Offer {
        /// How large it is, in bytes.
        len: u64,
        /// Its checksum (XXH3, 64 bits).
        checksum: u64,
        /// What it is for.
        why: StateUse,
    },
    /// A part of it.
    Chunk {
        /// Where it begins, in bytes.
        offset: u64,
        /// What it is, at most [`crate::config::limits::CHUNK`].
        #[serde(with = "bounded::payload")]
        bytes: Bytes,
    },
    /// "I have all up to there, and room as far as granted."
    Ack {
        /// Up to where, in bytes.
        upto: u64,
        /// Up to where more may be sent.
        granted: u64,
    },
    /// "My instance has taken it over", or why not.
    Taken(Result<(), SmolStr>),
    /// "Mine will not serve any more unless yours is lost: let it serve." Answered by the row of that instance.
    Commit,
    /// "Mine serves on: end yours."
    Abort,
}

/// A member's first message about a hub.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Hello {
    /// The digest of its configuration of the hub.
    pub config: u64,
    /// Its settings, and its highest protocol version.
    pub terms: WireTerms,
    /// Its phase.
    pub phase: Phase,
    /// The boot that its incarnation began with: the one in its pids and starts. (Its member's boot may have been
    /// raised.)
    pub minted: Boot,
    /// What it has of the receiver's stream: the epoch, and the number it expects next.
    pub position: Option<(u32, u64)>,
    /// How far the sender's stream to the receiver was by then: its epoch, and the number of its next batch. Nothing
    /// where there is none.
    pub told: (u32, u64),
    /// Whether it wants a hello back.
    pub answer: bool,
    /// Its attributes.
    pub attributes: Attributes,
    /// What it remembers for the quorum.
    pub memory: WireMemory,
    /// Set if the receiver is superseded or forgotten, and so ignored: the sender's record of the receiver's name.
    pub known: Option<WireLife>,
}

/// One start: the index of its origin in the message's table, and its number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WireDot {
    /// Index into the table of origins.
    pub origin: u16,
    /// Its number.
    pub counter: u64,
}

/// One start with what it declared.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireEntry {
    /// Which start.
    pub dot: WireDot,
    /// What it declared.
    #[serde(with = "bounded::spec")]
    pub spec: Arc<ChildSpec>,
}

/// Whether rebalancing is paused in the whole hub. Of two, the higher in the order of the fields holds, on every node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pause {
    /// A change takes one more than the one it replaces.
    pub version: u64,
    /// Who wrote it.
    pub by: NodeId,
    /// Whether copies stay where they are although they belong elsewhere.
    pub paused: bool,
}

/// Which nodes a start was given to, first owner first: by its caller, by the load balancer, or by an operator.
///
/// Of two, the higher in the order of the fields holds, on every node. It is attached to a start and goes with it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Assignment {
    /// 0 with the start itself; a change takes one more than the one it replaces.
    pub version: u64,
    /// Who wrote it.
    pub by: NodeId,
    /// The nodes. Those that cannot own anything in a view are passed over in it.
    #[serde(with = "bounded::list")]
    pub nodes: Vec<NodeId>,
    /// Has no effect. Data files may have it set, and it is a part of their format.
    pub held: bool,
}

impl Assignment {
    /// About how many bytes it takes in a message.
    pub(crate) fn size(&self) -> usize {
        let names = self.nodes.iter().map(|node| node.as_str().len() + 1);
        names.sum::<usize>() + self.by.as_str().len() + 12
    }
}

/// An assignment, with the start that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireAssign {
    /// Of which child.
    pub id: ChildId,
    /// Which start.
    pub dot: WireDot,
    /// To which nodes.
    pub assignment: Assignment,
}

/// One stop: the starts it observed and removes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireStop {
    /// Of which child.
    pub id: ChildId,
    /// Which starts.
    #[serde(with = "bounded::list")]
    pub dots: Vec<WireDot>,
}

/// What the state of another copy is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StateUse {
    /// The instance is the successor of that copy: it goes on from there.
    Handover,
    /// That copy lost to the instance when two parts of the cluster met: it may take into its own state what it can
    /// use.
    Merge {
        /// The token of the copy that lost. A state is merged at most once for each.
        token: Token,
    },
}

/// What one instance of the sender is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RowState {
    /// It is not up yet. Broadcast only when other members must know of the claim.
    Starting,
    /// It serves.
    Running,
    /// It was asked to stop.
    Stopping,
    /// It is up and handles nothing: it waits for the state of the copy that it succeeds.
    Standby,
    /// It has ended, and its state is kept for its successor.
    Kept,
}

/// One row of the sender's placements.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireRow {
    /// The child.
    pub id: ChildId,
    /// The start that it carries out.
    pub dot: WireDot,
    /// The instance's sequence.
    pub sequence: u64,
    /// Its token's lineage.
    pub lineage: u32,
    /// Its token's counter; 0 while the instance waits for the end of a back-off.
    pub token: u64,
    /// Its role.
    pub role: Role,
    /// What it is doing.
    pub state: RowState,
}

/// A row of the sender's placements that was removed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireGone {
    /// The child.
    pub id: ChildId,
    /// The instance's sequence.
    pub sequence: u64,
}

/// A start that the sender, its owner, could not carry out.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireFailure {
    /// The child.
    pub id: ChildId,
    /// Which start.
    pub dot: WireDot,
    /// Why.
    pub reason: SmolStr,
}
