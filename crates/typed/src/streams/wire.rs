//! The datagrams of subscriptions and streamed replies. They are encoded with their field names, so a later release may
//! add fields that have defaults. A node drops a datagram that it cannot read.

use std::fmt;

use bytes::{Buf, Bytes};
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::{ChildId, NodeId, Pid};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// The maximum size in bytes of one encoded event or stream item. It also limits the total size of a batch of events.
pub const MAX_EVENT: usize = 256 << 10;

/// The same for an event for one subscriber, which also names the published event that it follows.
pub(super) const MAX_PRIVATE_EVENT: usize = MAX_EVENT - size_of::<u64>();
/// An upper bound for the encoded size of an item of a frame, without its names and payloads.
const ITEM_OVERHEAD: usize = 192;

/// Identifies one subscription of [`ChildRef::subscribe_as`](crate::ChildRef::subscribe_as). It stays the same through
/// the child's moves and crashes, so a child may keep it in its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SubscriberId(pub(crate) u64);

impl fmt::Display for SubscriberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A place among a child's events: right after the event `number`, or before the first if that is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Identifies the sequence that `number` counts in: each instance, and each stored record of a durable child,
    /// has its own, even if a handover continues the numbers. 0 for a record that has no events.
    pub epoch: u64,
    /// The number of the last event.
    pub number: u64,
}

impl Position {
    /// The position before the first event of an instance.
    #[must_use]
    pub fn start_of(pid: &Pid) -> Self {
        let name = [pid.node.as_str().as_bytes(), &pid.boot.0.to_le_bytes(), &pid.sequence.to_le_bytes()].concat();
        Self { epoch: stable_hash(&name), number: 0 }
    }

    /// The position that lies `events` events after this one.
    #[must_use]
    pub fn plus(self, events: usize) -> Self {
        Self { number: self.number.saturating_add(events as u64), ..self }
    }
}

/// Identifies a publisher of events among those on one node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Topic {
    /// An instance of an ordinary child, identified by the `epoch` of its event positions.
    Instance(u64),
    /// A child whose events are numbered in a store.
    Stored { kind: SmolStr, id: ChildId },
    /// The events of the instance with this epoch for one subscriber.
    Subscriber { epoch: u64, id: SubscriberId },
}

impl Topic {
    pub(super) fn is_private(&self) -> bool {
        matches!(self, Self::Subscriber { .. })
    }
}

/// The form in which a log keeps an event for one subscriber. `follows` is the number of the last published event.
pub(super) fn join_private(follows: u64, event: &[u8]) -> Bytes {
    [&follows.to_le_bytes(), event].concat().into()
}

/// The reverse of [`join_private`]. Too few bytes give an event that no subscriber can decode.
pub(super) fn split_private(mut joined: Bytes) -> (u64, Bytes) {
    match joined.try_get_u64_le() {
        Ok(follows) => (follows, joined),
        Err(_) => (0, Bytes::new()),
    }
}

/// The address of a task that receives datagrams: its node, and its port number on that node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Address {
    pub(super) node: NodeId,
    pub(super) port: u64,
}

impl Address {
    /// A datagram from this node's pump.
    pub(super) fn datagram(self, body: Body) -> (NodeId, Datagram) {
        (self.node, Datagram { from: LOGS_PORT, to: self.port, body })
    }
}

/// The port of a node's pump, which answers fetches from the logs of its children's recent events.
pub(super) const LOGS_PORT: u64 = 0;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Datagram {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Body {
    /// Acknowledges the parts of a reply before `next`, and asks for that part if the receiver has room.
    Pull {
        next: u64,
        has_room: bool,
    },
    Part(Part),
    /// The sender of a reply is alive, and has no part to send.
    Pending,
    /// The receiver of a reply needs no further part.
    Cancel,
    /// The sender of a reply has ended.
    Gone,
    /// A move has cut the reply off.
    Moved,
    /// The instance `by` has inherited the events of the instance with this epoch.
    Continued {
        epoch: u64,
        by: Pid,
    },
    Requests(Frame<Request>),
    Pushes(Frame<Push>),
    /// The publishers' node does not know this session, or has missed a frame of it.
    Reset {
        session: u64,
    },
}

/// One message of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Frame<T> {
    pub(super) session: u64,
    /// How many frames with items the sender has sent before this one.
    pub(super) number: u64,
    /// How many frames with items the sender has received. This gives the other end credit.
    pub(super) received: u64,
    pub(super) items: Vec<T>,
}

/// From the subscribers' node to the publishers'. A port names a feed, and an epoch an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// Asks for the events after a position, as soon as there are any. Without a position, asks for the current one.
    Fetch {
        port: u64,
        topic: Topic,
        after: Option<Position>,
    },
    Forget {
        port: u64,
        topic: Topic,
    },
    /// Asks for a seat, or confirms one.
    Arrive {
        port: u64,
        epoch: u64,
        id: SubscriberId,
        value: Bytes,
    },
    Depart {
        epoch: u64,
        id: SubscriberId,
    },
}

impl Request {
    pub(super) fn size(&self) -> usize {
        let payload = match self {
            Self::Fetch { topic, .. } | Self::Forget { topic, .. } => match topic {
                Topic::Stored { kind, id } => kind.len() + id.as_str().len(),
                Topic::Instance(_) | Topic::Subscriber { .. } => 0,
            },
            Self::Arrive { value, .. } => value.len(),
            Self::Depart { .. } => 0,
        };
        ITEM_OVERHEAD + payload
    }
}

/// From the publishers' node to the subscribers'.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Push {
    Batch {
        port: u64,
        batch: Batch,
    },
    Private {
        port: u64,
        epoch: u64,
        id: SubscriberId,
        batch: Batch,
    },
    /// The instance gives this subscriber no seat.
    Refusal {
        port: u64,
        epoch: u64,
        id: SubscriberId,
        reason: String,
    },
}

impl Push {
    pub(super) fn of(port: u64, topic: &Topic, batch: Batch) -> Self {
        match *topic {
            Topic::Subscriber { epoch, id } => Self::Private { port, epoch, id, batch },
            Topic::Instance(_) | Topic::Stored { .. } => Self::Batch { port, batch },
        }
    }

    pub(super) fn size(&self) -> usize {
        let payload = match self {
            Self::Batch { batch, .. } | Self::Private { batch, .. } => {
                let successor = batch.successor.as_ref().map_or(0, |pid| pid.node.as_str().len());
                successor + batch.events.iter().map(|event| size_of::<u64>() + event.len()).sum::<usize>()
            }
            Self::Refusal { reason, .. } => reason.len(),
        };
        ITEM_OVERHEAD + payload
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Batch {
    pub(super) before: Position,
    pub(super) events: Vec<Bytes>,
    /// The instance has ended, and these are its last events.
    pub(super) is_last: bool,
    /// The fetch has named this position of an earlier instance, and this instance has inherited all events up to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) continues: Option<Position>,
    /// In a last batch, the instance that has inherited the events. The registry may have forgotten that one too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) successor: Option<Box<Pid>>,
}

impl Batch {
    /// The position after the batch's last event.
    pub(super) fn after(&self) -> Position {
        self.before.plus(self.events.len())
    }

    /// Whether a fetch that has named `after` goes on behind this answer. Both ends of a session apply this rule.
    pub(super) fn keeps_standing(&self, after: Option<Position>) -> bool {
        !self.is_last && after.is_some_and(|after| after.epoch == self.before.epoch)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) number: u64,
    pub(super) items: Vec<Bytes>,
    /// Set only in the last part of a reply. An `Err` holds the reason why the reply is incomplete.
    pub(super) end: Option<Result<(), String>>,
}
